/** A gateway's state apart from its fences, as the metrics and the admin API read it. */

import type { Stage } from '../../core/policy/stage.ts';
import type { Readiness } from '../adoption/readiness/readiness.ts';
import type { PeerText } from './peer-text.ts';

export interface GatewayState {
  /** The name of its node. */
  readonly node: string;
  /** The pods on this node that the gateway's selector matches. */
  pods(): readonly LocalPodState[];
  /** The addresses of the pod that the named fence guards. */
  addressesOf(fence: string): readonly string[];
  /** The unfenced gossip ports on which this node's fenced pods listen. Strings are escaped. */
  unfencedPorts(): readonly UnfencedPort[];
  apiServer(): ApiServerState;
  cluster(): ClusterState;
  /** For each ring that may really be several rings, the reason. The keys are escaped. */
  doubts(): ReadonlyMap<string, string>;
  readonly peerText: PeerText;
  /** The pods of the ring with this escaped name, on all nodes, including pods that are not running yet. */
  podsOf(ring: string): readonly { readonly name: string; readonly ready?: true }[];
  /**
   * Returns the pod that has the address now, with its rings, and the reason if gateways skip it. Strings are escaped.
   * Undefined if no pod has the address, or several do.
   */
  podAt(address: string):
    | {
        readonly name: string;
        readonly namespace?: string;
        readonly rings: readonly string[];
        readonly whySkipped?: string;
      }
    | undefined;
}

export interface LocalPodState {
  /** `namespace/name`, escaped. */
  readonly name: string;
  readonly state: PodState;
  /** The labels of the rings that it is known to be a member of, escaped. */
  readonly rings: readonly string[];
  /** Why the pod has no fence, as an escaped clause that follows its name. Undefined if it has one. */
  readonly why: string | undefined;
  /** The errors in its settings, in the same form as `why`. */
  readonly faults: readonly string[];
}

/**
 * Whether a pod has a fence, is waiting for one, or is skipped (`alone`). A pod may be skipped on purpose, or because
 * of an error in its settings.
 */
export const POD_STATES = ['fenced', 'waiting', 'alone'] as const;
export type PodState = (typeof POD_STATES)[number];

export interface UnfencedPort {
  /** The ring in which the pod has its fence. */
  readonly ring: string;
  /** `namespace/name`. */
  readonly pod: string;
  readonly port: number;
  /** Whether this is Consul's WAN gossip port, which connects datacenters. */
  readonly isWan: boolean;
  /** Sentences that explain which setting fences the port. */
  readonly advice: string;
}

export interface ApiServerState {
  /** Whether all pods are known, from the API server or from the previous gateway's file. */
  readonly isKnown: boolean;
  /** When the watches were last known to be up to date, by the wall clock; 0 if they never were. */
  readonly lastAnswerMs: number;
  /** Why the API server cannot be watched, in one line. Undefined while it can. */
  readonly problem: string | undefined;
}

/** The leader's combined report of all rings in the cluster, or the escaped reason why there is no leader. */
export type ClusterState =
  | { readonly leader: string; readonly isLeader: boolean; readonly rings: readonly ClusterRing[] }
  | {
      readonly why: string;
      /** Set if this gateway was not installed by the chart, so no leader is expected. */
      readonly isStandalone?: true;
    };

/** Returns the cluster's rings. Empty at a sidecar, and while there is no leader. */
export function clusterRings(gateway: GatewayState | undefined): readonly ClusterRing[] {
  const cluster = gateway?.cluster();
  return cluster !== undefined && 'rings' in cluster ? cluster.rings : [];
}

/** A ring across all nodes. Its strings are escaped. */
export interface ClusterRing {
  readonly id: string;
  /** Its GossipRing. */
  readonly object?: { readonly namespace: string; readonly name: string } | undefined;
  readonly app: string;
  /**
   * The number of its pods. `fenced` counts those with a fence, and `foreign` counts the alive members of other rings
   * in it.
   */
  readonly members: number;
  readonly fenced: number;
  readonly foreign: number;
  readonly stage: Stage | undefined;
  /** The target stage, with its source. */
  readonly goal?: string | undefined;
  readonly verdict: WordedAnswer & { readonly code?: string | undefined };
  /** The ring's findings, most severe first, without permanent notes. A leader of an earlier release sends none. */
  readonly findings?: readonly ReportedFinding[] | undefined;
  /** The next step up, with a sentence for each objection. */
  readonly next?: ClusterStep | undefined;
  /** A summary of rejected traffic. Undefined if nothing was rejected. */
  readonly knocks: WordedAnswer | undefined;
  readonly silentNodes: readonly string[];
  /** A sentence that explains why the ring is not at its target stage, or why its spec was refused. */
  readonly progress: string | undefined;
  /** Whether the ring will not reach its target stage until a user acts. */
  readonly isStalled: boolean;
  /** Set while a fence of this node has just taken a step that the leader has not reported yet. */
  readonly isOutdated?: boolean;
}

/** The same shape as the overview's `Answer`. */
type WordedAnswer = Readonly<Record<'kind' | 'head' | 'text' | 'short', string>>;

interface ClusterStep {
  readonly stage: Stage;
  readonly readiness: Readiness;
  readonly against: readonly string[];
  /** One entry for each sentence in `against`. A leader of an earlier release sends none. */
  readonly objections?: readonly { readonly key: string; readonly cuts: boolean }[] | undefined;
  readonly againstTotal: number;
}

/** A finding (report/findings/table.ts) in the form that gateways exchange. */
export interface ReportedFinding {
  readonly code: string;
  readonly level: 'problem' | 'warning' | 'note';
  /** Whole sentences, escaped. */
  readonly text: string;
  /** Distinguishes it from other findings with the same code, if its text contains changing numbers. */
  readonly subject?: string | undefined;
}

/** What a gateway knows besides its fences, as the metrics and the admin API read it. */

import type { Stage } from '../../core/policy/stage.ts';
import type { Readiness } from '../adoption/readiness/readiness.ts';
import type { PeerText } from './peer-text.ts';

export interface GatewayState {
  /** The name of its node. */
  readonly node: string;
  /** The selected pods of this node. */
  pods(): readonly LocalPodState[];
  /** The addresses of the pod that the fence of that name guards. */
  addressesOf(fence: string): readonly string[];
  /** The gossip ports without a fence on which fenced pods of this node listen, escaped. */
  unfencedPorts(): readonly UnfencedPort[];
  apiServer(): ApiServerState;
  cluster(): ClusterState;
  /** For each ring that may really be several, the reason. The keys are escaped. */
  doubts(): ReadonlyMap<string, string>;
  readonly peerText: PeerText;
  /** The pods of the ring with this escaped name, on all nodes, also those that do not run yet. */
  podsOf(ring: string): readonly { readonly name: string; readonly ready?: true }[];
  /** The pod that has the address now, its rings, and why gateways skip it if they do, escaped. Undefined where none has it, or several. */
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
  /** Why it has no fence, as escaped words that follow its name; undefined where it has. */
  readonly why: string | undefined;
  /** What is wrong with its settings, in the same form. */
  readonly faults: readonly string[];
}

/** Whether a pod has a fence, is waiting for one, or is skipped (`alone`), be it for a good reason or for a mistake in its settings. */
export const POD_STATES = ['fenced', 'waiting', 'alone'] as const;
export type PodState = (typeof POD_STATES)[number];

export interface UnfencedPort {
  /** The ring in which the pod has its fence. */
  readonly ring: string;
  /** `namespace/name`. */
  readonly pod: string;
  readonly port: number;
  /** Consul's ring between datacenters. */
  readonly isWan: boolean;
  /** Sentences with the setting that fences the port. */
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

/** All rings of the cluster as the elected gateway has joined them, or why no gateway does that, escaped. */
export type ClusterState =
  | { readonly leader: string; readonly isLeader: boolean; readonly rings: readonly ClusterRing[] }
  | {
      readonly why: string;
      /** The chart has not installed this gateway, so no leader is expected. */
      readonly isStandalone?: true;
    };

/** None at a sidecar, and while no gateway leads. */
export function clusterRings(gateway: GatewayState | undefined): readonly ClusterRing[] {
  const cluster = gateway?.cluster();
  return cluster !== undefined && 'rings' in cluster ? cluster.rings : [];
}

/** A ring over all nodes. Its texts are escaped. */
export interface ClusterRing {
  readonly id: string;
  /** Its GossipRing. */
  readonly object?: { readonly namespace: string; readonly name: string } | undefined;
  readonly app: string;
  /** Its pods, those of them with a fence, and the members of other rings that are alive in it. */
  readonly members: number;
  readonly fenced: number;
  readonly foreign: number;
  readonly stage: Stage | undefined;
  /** The stage that it should have, with its source. */
  readonly goal?: string | undefined;
  readonly verdict: WordedAnswer & { readonly code?: string | undefined };
  /** The worst first, without standing notes. A leader of an earlier release tells none. */
  readonly findings?: readonly ToldFinding[] | undefined;
  /** The next step up, and the sentences of those who stand against it. */
  readonly next?: ClusterStep | undefined;
  /** Undefined where nobody was denied. */
  readonly knocks: WordedAnswer | undefined;
  readonly silentNodes: readonly string[];
  /** Why it is not at the stage that it should go to, or why its spec is refused, as a sentence. */
  readonly progress: string | undefined;
  /** Whether that lasts until an operator acts. */
  readonly isStalled: boolean;
  /** Set while a fence of this node has just taken a step that the leader has not reported yet. */
  readonly isOutdated?: boolean;
}

/** As `Answer` of the overview. */
type WordedAnswer = Readonly<Record<'kind' | 'head' | 'text' | 'short', string>>;

interface ClusterStep {
  readonly stage: Stage;
  readonly readiness: Readiness;
  readonly against: readonly string[];
  /** One for each sentence of `against`. A leader of an earlier release tells none. */
  readonly objections?: readonly { readonly key: string; readonly cuts: boolean }[] | undefined;
  readonly againstTotal: number;
}

/** A finding (report/findings/table.ts) as gateways tell it to each other. */
export interface ToldFinding {
  readonly code: string;
  readonly level: 'problem' | 'warning' | 'note';
  /** Whole sentences, escaped. */
  readonly text: string;
  /** What tells it from other findings of its code, if its text has figures that change. */
  readonly subject?: string | undefined;
}

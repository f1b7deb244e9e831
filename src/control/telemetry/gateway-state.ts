/** The state of a gateway, excluding the state of its fences. The metrics and the admin API read it. */

import type { Stage } from '../../core/policy/stage.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Readiness } from '../adoption/readiness/readiness.ts';
import type {
  LabelHandover,
  ReportedFinding,
  ReportedSignal,
  ReportedVerdict,
  WordedAnswer,
} from '../api/summaries.ts';
import type { PeerText } from './peer-text.ts';

export interface GatewayState {
  readonly node: string;
  /** The namespace of the gateways' pods, if the chart has installed them. */
  readonly namespace?: string | undefined;
  /** Why the gateway runs without its seccomp filter. Undefined if it has the filter. */
  readonly whyUnconfined?: string | undefined;
  /** The pods on this node that the gateway's selector matches. */
  pods(): readonly LocalPodState[];
  /** The addresses of the pod that the named fence guards. */
  addressesOf(fence: string): readonly string[];
  /** The gossip ports without a fence on which this node's fenced pods listen. Strings are escaped. */
  unfencedPorts(): readonly UnfencedPort[];
  apiServer(): ApiServerState;
  /** Whether the gateway has removed its nftables rules for good, as during an uninstall. */
  isRetired(): boolean;
  /** Whether `kubectl ringfence off` is in effect. The fences stop some seconds after this becomes true. */
  isOff(): boolean;
  cluster(): ClusterState;
  /**
   * When the leader last requested this gateway's report, or 0 if never. Undefined if the gateway was not installed by
   * the chart, so that no leader is expected.
   */
  leaderContactMs(): number | undefined;
  /**
   * The gateway may have mistakenly grouped the pods of several rings into one ring. Returns the rings for which it
   * suspects this, as a map from the ring's escaped name to the reason for the suspicion.
   */
  doubts(): ReadonlyMap<string, string>;
  readonly peerText: PeerText;
  /** Returns the pods that have these addresses, and belong to the Helm release of the ring with this escaped name. */
  releasePodsAt?(
    ring: string,
    addresses: ReadonlySet<string>,
  ): readonly { readonly namespace: string; readonly name: string }[];
  /** Whether `gateway.selector` is configured. */
  readonly hasSelector?: boolean;
  /** The pods of the ring with this escaped name, on all nodes, including pods that are not running yet. */
  podsOf(ring: string): readonly PlacedPod[];
  /**
   * Returns the pod that currently has the address, and the pod's rings. If gateways skip the pod, the result includes
   * the reason. Strings are escaped. Returns undefined if no pod has the address, or if several pods have it.
   */
  podAt(address: string):
    | {
        readonly name: string;
        readonly namespace?: string;
        /** The same for all pods of one app in one Helm release. Unset if the pod's labels name no release. */
        readonly workload?: string;
        readonly rings: readonly string[];
        readonly whySkipped?: string;
        readonly isReady?: true;
        readonly isNodeSilent?: true;
        readonly isTerminating?: true;
      }
    | undefined;
}

export type PlacedPod = Pick<Pod, 'name'> &
  Partial<Pick<Pod, 'namespace' | 'node' | 'running' | 'ready' | 'isNodeSilent' | 'fenceWait'>>;

export interface LocalPodState {
  /** `namespace/name`, escaped. */
  readonly name: string;
  readonly state: PodState;
  /** The cluster labels of the rings that the pod is known to belong to. Each label is escaped for display. */
  readonly rings: readonly string[];
  /** Why the pod has no fence, or undefined if it has one. The text is escaped, and follows the pod's name. */
  readonly why: string | undefined;
  /** The errors in the pod's settings, in the same form as `why`. */
  readonly faults: readonly string[];
  /** Set if nothing listens on the gossip port of one of the pod's rings, but the pod listens on other ports. */
  readonly otherPorts?: OpenPodPorts;
}

export interface OpenPodPorts {
  /** The ring whose gossip port is closed. */
  readonly ring: string;
  /** The TCP ports on which the pod listens without declaring them. */
  readonly undeclared: readonly number[];
  /** Set if one of the pod's ports appears to carry the ring's gossip. */
  readonly moved: MovedPort | undefined;
}

/** An app gossips on the port `actual`, but its pod's spec or annotation gives the port `expected`. */
export interface MovedPort {
  readonly expected: number;
  readonly actual: number;
  /** The value of the annotation `port` that fixes this. */
  readonly annotation: string;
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
  /** Sentences that tell the user what to configure so that the port gets a fence. */
  readonly advice: string;
}

export interface ApiServerState {
  /** Whether the gateway knows all pods, either from the API server or from the pod file. */
  readonly isKnown: boolean;
  /** When the watches were last known to be up to date, by the wall clock; 0 if they never were. */
  readonly lastAnswerMs: number;
  /** Why the API server cannot be watched, in one line. Undefined while it can. */
  readonly problem: string | undefined;
}

/** The leader's report on all rings. If no gateway is the leader, `why` gives the reason, escaped. */
export type ClusterState =
  | {
      readonly leader: string;
      readonly isLeader: boolean;
      readonly rings: readonly ClusterRing[];
      /** The nodes whose gateway pods show that the node has stopped reporting. Only the leader watches those pods. */
      readonly downNodes?: readonly string[] | undefined;
    }
  | {
      readonly why: string;
      /** Set if this gateway was not installed by the chart, so no leader is expected. */
      readonly isStandalone?: true;
    };

/** Empty if this process is a sidecar, or if no gateway is the leader. */
export function clusterRings(gateway: GatewayState | undefined): readonly ClusterRing[] {
  const cluster = gateway?.cluster();
  return cluster !== undefined && 'rings' in cluster ? cluster.rings : [];
}

/** Returns the cluster's rings if this gateway is the leader. */
export function ringsLedBy(gateway: GatewayState | undefined): readonly ClusterRing[] {
  const cluster = gateway?.cluster();
  return cluster !== undefined && 'rings' in cluster && cluster.isLeader ? cluster.rings : [];
}

/** A ring across all nodes. Its strings are escaped. */
export interface ClusterRing {
  readonly id: string;
  /** Its GossipRing. */
  readonly object?: { readonly namespace: string; readonly name: string } | undefined;
  readonly app: string;
  /**
   * `members` counts the ring's pods, and `fenced` counts the pods that have a fence. `foreign` counts the alive
   * members of other rings that appear in this ring.
   */
  readonly members: number;
  readonly fenced: number;
  readonly foreign: number;
  readonly stage: Stage | undefined;
  /** The target stage, and where that target was set. */
  readonly goal?: string | undefined;
  readonly verdict: ReportedVerdict;
  /**
   * The ring's findings, most severe first. A finding at level `note` is included only if it can determine the ring's
   * overall verdict.
   */
  readonly findings?: readonly ReportedFinding[] | undefined;
  readonly signals?: readonly ReportedSignal[] | undefined;
  /** The change to the next higher stage, with a sentence for each reason that blocks it. */
  readonly next?: ClusterStep | undefined;
  /** Set if the ring's new pods would not wait for their fences. The sentences give the cause, the cost and the fix. */
  readonly newPodsProblem?: string | undefined;
  /** A summary of rejected traffic. Undefined if nothing was rejected. */
  readonly knocks: WordedAnswer | undefined;
  readonly silentNodes: readonly string[];
  /** A sentence that explains why the ring is not at its target stage, or why its spec was refused. */
  readonly progress: string | undefined;
  /** Whether the ring will not reach its target stage until a user acts. */
  readonly isStalled: boolean;
  /** Set if a fence on this node has just changed its stage, and the leader's report does not show the change yet. */
  readonly isOutdated?: boolean;
  readonly labelHandover?: LabelHandover | undefined;
}

interface ClusterStep {
  readonly stage: Stage;
  readonly readiness: Readiness;
  readonly against: readonly string[];
  /** The same reasons as `against`, in machine-readable form. */
  readonly objections?: readonly { readonly key: string; readonly cuts: boolean }[] | undefined;
  readonly againstTotal: number;
}

import type { Settling } from '../../../control/adoption/settling.ts';
import type { PastMerge } from '../../../control/api/summaries.ts';
import type { RingSpec } from '../../../inputs/config/ring-spec.ts';
import type { Finding } from '../../../report/findings/finding.ts';
import type { ReportedRing } from '../messages.ts';
import type { LabelFacts } from '../ring-label.ts';
import type { TargetStageFacts } from '../stage/target-stage.ts';
import type { UnfencedStarts } from '../wait/unfenced-starts.ts';
import type { FleetStepFields, RingStatus, WaitingPod } from './status.ts';

export interface NodeFacts extends FleetStepFields {
  /** The node's name, escaped. */
  readonly node: string;
  /** Undefined if the node has no fence in the ring, or is unresponsive. */
  readonly report: ReportedRing | undefined;
  /**
   * One message for each pod of the ring that is waiting for its fence on this node. Nothing has checked yet whether
   * the next stage is safe for these pods.
   */
  readonly waiting: readonly string[];
  /** The number of pods in `waiting` that have no fence because another program intercepts their gossip port. */
  readonly interceptedPods?: number;
  /**
   * The entries of `waiting` for pods that already have a fence. Each of these pods is waiting only because its
   * annotation asks for a stage that is not safe yet.
   */
  readonly waitingForStage?: readonly string[];
  /**
   * Set if the pods in `waiting` cannot get their nftables rules because the node's kernel lacks a feature. The text is
   * escaped. It names the feature and says how to fix the problem.
   */
  readonly kernelProblem?: string | undefined;
  /** Whether none of the ring's pods on this node listens on the gossip port. */
  readonly isIdle?: boolean | undefined;
  /** Whether the node's gateway responded to the leader's latest poll. If not, `report` is from an earlier poll. */
  readonly isFresh: boolean;
  /** How old `report` is, if it is not fresh. */
  readonly ageMs?: number;
  /**
   * Why the node does not respond, as escaped text. Set only if the node has been unresponsive for
   * UNRESPONSIVE_AFTER_MS, or has never responded.
   */
  readonly whyUnresponsive: string | undefined;
}

export interface RingFacts {
  readonly nowMs: number;
  /** The current wall-clock time, for the timestamps in the GossipRing. */
  readonly wallMs: number;
  readonly installation: string;
  readonly generation: number;
  /** The ring's name, escaped. */
  readonly ring: string;
  readonly labelFacts: Pick<LabelFacts, 'ring' | 'hasExplicitName' | 'before' | 'othersWith'>;
  /** The addresses of all pods that were explicitly selected for any ring. */
  readonly selectedAddresses?: ReadonlySet<string>;
  readonly app: string;
  readonly pods: number;
  readonly podDigests?: string[];
  readonly nodes: readonly NodeFacts[];
  /** The last `--fleet` commands of the nodes that the ring's pods have recently left. */
  readonly stepsOfFormerNodes?: readonly FleetStepFields[];
  readonly podStages: TargetStageFacts['podStages'];
  /** The pods whose apps have not started because of the init container. */
  readonly waitingPods?: readonly WaitingPod[];
  readonly unfencedStarts?: UnfencedStarts;
  /** The merges with this ring that the fences of other rings have seen. */
  readonly mirroredMerges?: readonly PastMerge[] | undefined;
  /** Findings about the gateways themselves. */
  readonly gatewayProblems?: readonly Finding[];
  /**
   * Whether every pod of the ring has opted out of getting a fence from a gateway, by an annotation or by having a
   * sidecar.
   */
  readonly hasOptedOut?: boolean;
  /** Whether the ring is among `ringsWithCopies` (gossip-rings.ts). */
  readonly hasCopies?: boolean;
  /**
   * Set if one of the ring's pods may already belong to another ring. The escaped text starts with the pod's name and
   * gives the reason.
   */
  readonly doubt?: string | undefined;
  /** The accepted spec in its raw form (`rawSpec`) and in its parsed form (`spec`). */
  readonly rawSpec: RingStatus['settings'];
  readonly spec: RingSpec;
  /** Why the current spec was rejected, escaped. */
  readonly specError: string | undefined;
  /** The last status that this installation wrote. */
  readonly before: RingStatus | undefined;
  readonly settling: Settling | undefined;
}

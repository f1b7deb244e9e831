import type { Settling } from '../../control/adoption/settling.ts';
import type { RingSpec } from '../../inputs/config/ring-spec.ts';
import type { Finding } from '../../report/findings/finding.ts';
import type { FleetStepFields } from './fleet-steps.ts';
import type { ReportedRing } from './messages.ts';
import type { LabelFacts } from './ring-label.ts';
import type { RingStatus } from './status.ts';
import type { TargetStageFacts } from './target-stage.ts';

/** The leader's facts about one node that has pods of the ring. */
export interface NodeFacts extends FleetStepFields {
  /** The node's name, escaped. */
  readonly node: string;
  /** Undefined if the node has no fence in the ring, or is unresponsive. */
  readonly report: ReportedRing | undefined;
  /**
   * A message for each of the ring's pods on this node that is waiting for its fence. The next stage change has not
   * been checked for these pods.
   */
  readonly waiting: readonly string[];
  /** The number of pods in `waiting` that have no fence because another program intercepts their gossip port. */
  readonly interceptedPods?: number;
  /**
   * The entries of `waiting` for pods that already have a fence, and are waiting only for a stage from an annotation.
   */
  readonly waitingForStage?: readonly string[];
  /** What the node's kernel lacks for the rules of the waiting pods, and how to fix it. Escaped. */
  readonly kernelProblem?: string | undefined;
  /** Whether none of the ring's pods on this node listens on the gossip port. */
  readonly isIdle?: boolean | undefined;
  /** Whether the node's gateway responded in this round. If not, `report` is from an earlier round. */
  readonly isFresh: boolean;
  /** The reason, escaped, if the node has been unresponsive for UNRESPONSIVE_AFTER_MS or has never responded. */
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
  readonly labelFacts: Pick<LabelFacts, 'ring' | 'hasExplicitName' | 'configuredStages' | 'before' | 'othersWith'>;
  /** The addresses of all pods that were explicitly selected for any ring. */
  readonly selectedAddresses?: ReadonlySet<string>;
  readonly app: string;
  readonly pods: number;
  readonly nodes: readonly NodeFacts[];
  readonly podStages: TargetStageFacts['podStages'];
  /** Findings about the gateways themselves. */
  readonly gatewayProblems?: readonly Finding[];
  /** Whether all the ring's pods have opted out of a gateway's fence. */
  readonly hasOptedOut?: boolean;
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

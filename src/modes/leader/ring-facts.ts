import type { Settling } from '../../control/adoption/settling.ts';
import type { RingSpec } from '../../inputs/config/ring-spec.ts';
import type { Finding } from '../../report/findings/finding.ts';
import type { PassedStep } from './fleet-steps.ts';
import type { GoalFacts } from './goal.ts';
import type { ReportedRing } from './messages.ts';
import type { LabelFacts } from './ring-label.ts';
import type { RingStatus } from './status.ts';

/** What is known of one node that has pods of the ring. */
export interface NodeFacts extends PassedStep {
  /** Escaped. */
  readonly node: string;
  /** Undefined while the node has no fence in the ring, or is silent. */
  readonly report: ReportedRing | undefined;
  /** Its pods of the ring that wait for their fence, and why. Nobody has judged the next step for them. */
  readonly waiting: readonly string[];
  /** In how many of those another program takes the gossip port. */
  readonly portsTaken?: number;
  /** Those of them that have a fence with all its settings, except for their annotated stage. */
  readonly waitingForStage?: readonly string[];
  /** What its kernel lacks for the rules of those pods, and the remedy. Escaped. */
  readonly kernelProblem?: string | undefined;
  /** Whether none of its pods of the ring listens on the gossip port. */
  readonly isIdle?: boolean | undefined;
  /** Whether its gateway answered the last question. Otherwise `report` is an older one. */
  readonly isFresh: boolean;
  /** Why it has not answered for a while, escaped. */
  readonly silence: string | undefined;
}

export interface RingFacts {
  readonly nowMs: number;
  /** The same time by the wall clock, for the times in the object. */
  readonly wallMs: number;
  readonly installation: string;
  readonly generation: number;
  /** The ring's name, escaped. */
  readonly ring: string;
  readonly labelFacts: Pick<LabelFacts, 'ring' | 'isWritten' | 'configuredStages' | 'before' | 'othersWith'>;
  /** The addresses of the pods that people have put into a ring, whichever that is. */
  readonly selectedAddresses?: ReadonlySet<string>;
  readonly app: string;
  readonly pods: number;
  readonly nodes: readonly NodeFacts[];
  readonly ofPods: GoalFacts['ofPods'];
  /** What is wrong with the gateways themselves. */
  readonly gatewayProblems?: readonly Finding[];
  /** Whether none of its pods wants a gateway's fence. */
  readonly hasOptedOut?: boolean;
  /** As in Origin, with the pod's name, escaped. */
  readonly doubt?: string | undefined;
  /** The accepted spec, as it was written and as it was read. */
  readonly written: RingStatus['settings'];
  readonly spec: RingSpec;
  /** Why the present spec is refused, escaped. */
  readonly refusal: string | undefined;
  /** The status that this installation wrote last. */
  readonly before: RingStatus | undefined;
  readonly settling: Settling | undefined;
}

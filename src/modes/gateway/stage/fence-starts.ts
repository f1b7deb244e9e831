/**
 * Collects the facts that a pod's fences need at startup. control/adoption/start/first-stage.ts uses them to choose the
 * initial stages.
 */

import {
  type FenceStart,
  type PodStart,
  predecessorOf,
  type RingAge,
} from '../../../control/adoption/start/first-stage.ts';
import type { Fence } from '../../../control/fence/fence.ts';
import { type LearnedLabel, learnedAt } from '../../../core/policy/learned-label.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import type { FenceConfig } from '../../../inputs/config/resolve.ts';
import type { JoinsByRing } from '../guard/inherited-joins.ts';
import { isExtraFence } from '../ports/extra-ports.ts';

export interface PodStartFacts extends Omit<PodStart, 'isExtraPort' | 'ringAge' | 'annotatedStage'> {
  /** The pod's previous fences. */
  readonly previousFences: readonly Fence[];
  readonly openJoins?: JoinsByRing | undefined;
  readonly isStageAnnotated: boolean;
  ringAge(ring: string): RingAge;
}

export interface FenceStarts {
  readonly configs: readonly FenceConfig[];
  /** Keyed by ring name. */
  readonly starts: ReadonlyMap<string, FenceStart>;
}

/**
 * Returns the configuration and the startup facts of each planned fence.
 *
 * The configuration omits any stage that comes from an annotation. The ring's running fences may have refused to move
 * to that stage, and a new fence that started there alone would cut its member off. `applyLiveSettings` requests the
 * stage after startup instead.
 *
 * If a new fence replaces an old one, it inherits what the old fence learned about the app's cluster label.
 */
export function fenceStarts(planned: readonly FenceConfig[], facts: PodStartFacts): FenceStarts {
  const { previousFences, openJoins, isStageAnnotated, ringAge, ...pod } = facts;
  const starts = new Map<string, FenceStart>();
  const configs = planned.map((plan) => {
    const replaced = previousFences.find(({ config }) => config.cluster === plan.cluster);
    const annotatedStage = isStageAnnotated && plan.stage !== plan.floor ? plan.stage : undefined;
    starts.set(plan.cluster, {
      predecessor: replaced && predecessorOf(replaced.adoption.machine, replaced.config),
      openJoins: openJoins?.get(plan.cluster),
      pod: { ...pod, isExtraPort: isExtraFence(plan), ringAge: ringAge(plan.cluster), annotatedStage },
    });
    const learned = pod.ranWithoutRules ? undefined : replaced && inheritedLabel(replaced, plan);
    const config = learned === undefined ? plan : { ...plan, learned };
    return annotatedStage === undefined ? config : { ...config, stage: undefined };
  });
  return { configs, starts };
}

/**
 * Returns what the old fence has learned about the app's cluster label, so that the new fence can start with it.
 *
 * The result includes `wire`, which says whether frames to peers carry a label at `accept`. Members without a fence
 * depend on that behaviour. So a fence normally keeps `wire`, even if its app's label changes.
 *
 * If the ring's label has changed, this function resets `wire`, so that frames carry a label only if the app uses one.
 * The reset is safe, because a ring adopts its apps' label only if all members have a fence. The reset is necessary
 * because a peer's fence may be at `observe`, where it forwards frames unchanged. Our frames must then already be in
 * the form that the peer's app expects.
 */
function inheritedLabel({ app: { learned }, config }: Fence, plan: FenceConfig): LearnedLabel | undefined {
  if (learned === undefined || sameBytes(config.label, plan.label)) return learned;
  return { ...learned, ...learnedAt('observe', learned.label, undefined) };
}

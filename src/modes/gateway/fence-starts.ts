/** Gathers what the fences of a pod need to start. control/adoption/first-stage.ts decides their stages from it. */

import { type FenceStart, type PodStart, predecessorOf } from '../../control/adoption/first-stage.ts';
import type { Fence } from '../../control/fence/fence.ts';
import { type LearnedLabel, learnedAt } from '../../core/policy/learned-label.ts';
import { sameBytes } from '../../core/protocol/label.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { isExtraFence } from './extra-ports.ts';

export interface PodFacts extends Omit<PodStart, 'isExtraPort' | 'isRingNew' | 'annotatedStage'> {
  /** The fences that the pod had last. */
  readonly former: readonly Fence[];
  readonly isStageAnnotated: boolean;
  isRingNew(ring: string): boolean;
}

export interface FenceStarts {
  readonly configs: readonly FenceConfig[];
  /** By ring. */
  readonly starts: ReadonlyMap<string, FenceStart>;
}

/**
 * The ring's running fences may have refused an annotated stage, and a fence that started there would be cut off. So a
 * fence starts without that stage, and `takeLiveSettings` requests it afterwards. A fence also keeps what the one that
 * it replaces has learned of the app's label.
 */
export function fenceStarts(planned: readonly FenceConfig[], facts: PodFacts): FenceStarts {
  const { former, isStageAnnotated, isRingNew, ...pod } = facts;
  const starts = new Map<string, FenceStart>();
  const configs = planned.map((plan) => {
    const replaced = former.find(({ config }) => config.cluster === plan.cluster);
    const annotatedStage = isStageAnnotated && plan.stage !== plan.floor ? plan.stage : undefined;
    starts.set(plan.cluster, {
      predecessor: replaced && predecessorOf(replaced.adoption.machine, replaced.config),
      openJoins: replaced?.inspection.gossip?.openJoins.all(replaced.context.now()),
      pod: { ...pod, isExtraPort: isExtraFence(plan), isRingNew: isRingNew(plan.cluster), annotatedStage },
    });
    const learned = pod.ranWithoutRules ? undefined : replaced && learnedBy(replaced, plan);
    const config = learned === undefined ? plan : { ...plan, learned };
    return annotatedStage === undefined ? config : { ...config, stage: undefined };
  });
  return { configs, starts };
}

/**
 * At `accept` a fence keeps sending as its app did before, for members without a fence. A ring takes its apps' label
 * only if it has no such members, and its fences at `observe` need the frames as the apps now send them.
 */
function learnedBy({ app: { learned }, config }: Fence, plan: FenceConfig): LearnedLabel | undefined {
  if (learned === undefined || sameBytes(config.label, plan.label)) return learned;
  return { ...learned, ...learnedAt('observe', learned.label, undefined) };
}

/** Gathers what the fences of a pod need to start. control/adoption/first-stage.ts decides their stages from it. */

import { type FenceStart, type PodStart, predecessorOf } from '../../control/adoption/first-stage.ts';
import type { Fence } from '../../control/fence/fence.ts';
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
      pod: { ...pod, isExtraPort: isExtraFence(plan), isRingNew: isRingNew(plan.cluster), annotatedStage },
    });
    const learned = pod.ranWithoutRules ? undefined : replaced?.app.learned;
    const config = learned === undefined ? plan : { ...plan, learned };
    return annotatedStage === undefined ? config : { ...config, stage: undefined };
  });
  return { configs, starts };
}

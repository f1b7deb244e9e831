/** Brings changed settings of a pod to its running fences, the way a reload does: the fences keep what they know, and the guard judges a step up. */
import { nearestPossible } from '../adoption/stage-guard.ts';
import type { FenceConfig } from '../config/resolve.ts';
import type { Fence } from '../fence/fence.ts';
import { reconfigureAll } from '../fence/reconfigure.ts';
import { STAGE_INDEX } from '../policy/stage.ts';

/** Puts `planned` in force, which has one entry for each fence. Returns why that has to wait; undefined when it is done. */
export async function takeLiveSettings(
  fences: readonly Fence[],
  planned: readonly FenceConfig[],
): Promise<string | undefined> {
  const changes = fences.map((fence, i) => ({ fence, to: planned[i] as FenceConfig, from: fence.config }));
  for (const { fence, to, from } of changes) {
    const { machine } = fence.adoption;
    // A step down applies at once, because it is how people open a ring whose gossip is cut.
    if (to.stage === undefined || to.stage === from.stage || STAGE_INDEX[to.stage] >= STAGE_INDEX[machine.stage()])
      continue;
    await machine.request({
      stage: nearestPossible(to.stage, from),
      force: true,
      origin: 'config',
      by: 'the configuration',
    });
  }
  return reconfigureAll(changes);
}

/**
 * The settings for fences that replace `former`, because a setting has changed that takes a new fence. They start no higher than the stage that their ring
 * had here, and `takeLiveSettings` has the rest of the way judged.
 */
export function withoutStepUp(planned: readonly FenceConfig[], former: readonly Fence[]): readonly FenceConfig[] {
  return planned.map((config) => {
    const before = former.find((fence) => fence.config.cluster === config.cluster);
    if (before === undefined || config.stage === undefined || config.stage === before.config.stage) return config;
    const stage = nearestPossible(before.adoption.machine.stage(), config);
    return STAGE_INDEX[stage] < STAGE_INDEX[config.stage] ? { ...config, stage } : config;
  });
}

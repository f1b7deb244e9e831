/** Applies a pod's changed settings to its running fences, as a reload does: the fences keep what they know, and the stage guard judges a step up. */

import { nearestPossible } from '../../control/adoption/stage-guard.ts';
import type { HeldStage } from '../../control/adoption/starter.ts';
import type { Fence } from '../../control/fence/fence.ts';
import { reconfigureAll } from '../../control/fence/reconfigure.ts';
import { STAGE_INDEX, type Stage } from '../../core/policy/stage.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';

/** Puts `planned` in force, which has one entry for each fence. Returns why that has to wait; undefined when it is done. */
export async function takeLiveSettings(
  fences: readonly Fence[],
  planned: readonly FenceConfig[],
): Promise<string | undefined> {
  const changes = fences.map((fence, i) => ({ fence, to: planned[i] as FenceConfig }));
  for (const { fence, to } of changes) {
    const from = fence.config;
    const { machine } = fence.adoption;
    // A fence's own stage goes down at once, because that is how operators open a ring whose gossip is blocked.
    const [before, stage] = [from, to].map((config) => config.stage ?? config.ownStage);
    if (stage === undefined || stage === before || STAGE_INDEX[stage] >= STAGE_INDEX[machine.stage()]) continue;
    await machine.request({
      stage: nearestPossible(stage, from),
      force: true,
      origin: 'config',
      by: 'the configuration',
    });
  }
  return reconfigureAll(changes);
}

/**
 * The settings with which a pod's fences start. The ring's running fences may have refused an annotated stage, and a fence that started there would be cut
 * off. So it starts at the ring's stage: that of the pod's `former` fences, or else the one from the state file or its peers. `takeLiveSettings` then asks
 * for the annotated stage. Where no stage is named, a fence goes on at that of the fence that it replaces. It also keeps what that fence knew of the app's label.
 * `ringStage` gives the stage for a fence that finds neither a stored stage nor a peer's fence.
 */
export function startSettings(
  planned: readonly FenceConfig[],
  former: readonly Fence[],
  isStageAnnotated: boolean,
  ringStage: (config: FenceConfig) => Stage | undefined,
): readonly FenceConfig[] {
  return planned.map((plan) => {
    const { stage, floor, cluster } = plan;
    const replaced = former.find((fence) => fence.config.cluster === cluster);
    const config = replaced?.app.learned === undefined ? plan : { ...plan, learned: replaced.app.learned };
    const machine = replaced?.adoption.machine;
    const present = machine === undefined || machine.starting() ? undefined : nearestPossible(machine.stage(), config);
    if (stage === undefined) {
      const ofRing = ringStage(config);
      return { ...config, stage: present, ...(ofRing && { defaultStage: nearestPossible(ofRing, config) }) };
    }
    if (!isStageAnnotated || stage === floor) return config;
    if (present === undefined) return { ...config, stage: undefined, defaultStage: stage };
    return STAGE_INDEX[present] < STAGE_INDEX[stage] ? { ...config, stage: present } : config;
  });
}

/** The stages of the fences that an operator took down, by ring. The fences that replace them stay there. */
export function heldStages(fences: readonly Fence[]): ReadonlyMap<string, HeldStage> {
  const held = new Map<string, HeldStage>();
  for (const { config, adoption } of fences) {
    const heldFrom = adoption.machine.heldFrom();
    if (heldFrom !== undefined) held.set(config.cluster, { stage: adoption.machine.stage(), heldFrom });
  }
  return held;
}

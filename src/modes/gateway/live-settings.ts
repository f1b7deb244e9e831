/** Applies a pod's changed settings to its running fences, as a reload does: the fences keep what they know, and the stage guard judges a step up. */

import { isDeepStrictEqual } from 'node:util';
import { nearestPossible } from '../../control/adoption/stage-guard.ts';
import type { Fence } from '../../control/fence/fence.ts';
import { reconfigureAll } from '../../control/fence/reconfigure.ts';
import { STAGE_INDEX } from '../../core/policy/stage.ts';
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
    // The fence must know of the new stage before a command can arrive, or it would take the stage for the later one.
    await fence.reconfigure(to, { onlyCheck: true });
    await machine.request({
      stage: nearestPossible(stage, from),
      force: true,
      origin: 'config',
      by: 'the configuration',
    });
  }
  return reconfigureAll(changes);
}

/** Whether the fences have all of `planned` that does not concern their stage. */
export function lacksOnlyStage(fences: readonly Fence[], planned: readonly FenceConfig[]): boolean {
  const withoutStage = ({ stage, ownStage, goal, birthStage, auto, learned, ...rest }: FenceConfig) => rest;
  // JSON leaves out the keys that are undefined.
  const plain = (configs: readonly FenceConfig[]): unknown => JSON.parse(JSON.stringify(configs.map(withoutStage)));
  return isDeepStrictEqual(plain(fences.map(({ config }) => config)), plain(planned));
}

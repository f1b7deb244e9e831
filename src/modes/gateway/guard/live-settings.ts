/**
 * Applies changed settings to a pod's running fences, in the same way as a configuration reload. The fences keep their
 * state. A higher stage must pass the usual safety checks.
 */

import { isDeepStrictEqual } from 'node:util';
import { nearestPossible } from '../../../control/adoption/stage-guard.ts';
import type { Fence } from '../../../control/fence/fence.ts';
import { reconfigureAll } from '../../../control/fence/reconfigure.ts';
import { STAGE_INDEX } from '../../../core/policy/stage.ts';
import type { FenceConfig } from '../../../inputs/config/resolve.ts';

/** `planned` has one entry per fence. Returns the reason if the settings cannot be applied yet. */
export async function applyLiveSettings(
  fences: readonly Fence[],
  planned: readonly FenceConfig[],
): Promise<string | undefined> {
  const changes = fences.map((fence, i) => ({ fence, to: planned[i] as FenceConfig }));
  for (const { fence, to } of changes) {
    const from = fence.config;
    const { machine } = fence.adoption;
    // If the stage that is configured for this individual fence has been lowered, apply it without safety checks. Users
    // lower that stage to turn off filtering when gossip is blocked.
    const [before, stage] = [from, to].map((config) => config.stage ?? config.ownStage);
    if (stage === undefined || stage === before || STAGE_INDEX[stage] >= STAGE_INDEX[machine.stage()]) continue;
    // When a configured stage conflicts with a manual stage change, the more recent one wins. So tell the fence about
    // the new configured stage right away. Otherwise, a manual change that arrives in the meantime would wrongly count
    // as the older of the two.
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

export function differsOnlyInStage(fences: readonly Fence[], planned: readonly FenceConfig[]): boolean {
  const withoutStage = ({ stage, ownStage, goal, birthStage, auto, learned, ...rest }: FenceConfig) => rest;
  // The JSON round trip drops keys whose value is undefined.
  const plain = (configs: readonly FenceConfig[]): unknown => JSON.parse(JSON.stringify(configs.map(withoutStage)));
  return isDeepStrictEqual(plain(fences.map(({ config }) => config)), plain(planned));
}

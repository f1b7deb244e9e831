/** Without news a fence asks few members, so a step may look safe by old answers. That is enough to show, and not enough to take the step. Pure. */

import { isBelow } from '../../../core/policy/stage.ts';
import { readiness, type Step } from './readiness.ts';
import type { Situation } from './situation.ts';

/** Whether a step would be granted only because answers count that are older than `lifeMs`. */
export function needsFreshAnswers({ to, readiness: verdict }: Step, situation: Situation, lifeMs: number): boolean {
  const isOld = (atMs = situation.nowMs): boolean => situation.nowMs - atMs > lifeMs;
  const { evidence, stage, idle = [] } = situation;
  // Another fence may have advanced since, and would be two stages above ours.
  if (!isBelow(stage, to))
    return (
      to !== stage && to !== 'label' && evidence.some(({ fence }) => fence?.outcome === 'fence' && isOld(fence.atMs))
    );
  if (verdict !== 'safe') return false;
  // An idle pod may have lost its fence since, or have started to gossip.
  if (idle.some(({ fence }) => isOld(fence?.atMs))) return true;
  // The member may drop labelled pings by now, which stands against both label and enforce.
  if (evidence.some(({ probe }) => probe?.stream.silentSinceMs === 0 && isOld(probe.stream.answeredMs || undefined)))
    return true;
  if (!evidence.some(({ fence, probe }) => isOld(fence?.atMs) || isOld(probe?.packet?.answeredMs))) return false;
  const fresh = evidence.map((row) => (isOld(row.fence?.atMs) ? { ...row, fence: undefined } : row));
  return readiness(to, { ...situation, answerLifeMs: lifeMs, evidence: fresh }).readiness !== 'safe';
}

/**
 * Decides whether a stage change needs fresh responses from the other members. While nothing changes, a fence queries
 * only a few members per round, so a stage change may look safe on the basis of stale responses. Stale responses are
 * good enough for showing the status, but not for changing the stage. No I/O.
 */

import { isBelow } from '../../../core/policy/stage.ts';
import { readiness, type Step } from './readiness.ts';
import type { Situation } from './situation.ts';

/** Whether the stage change looks safe only because of responses that are older than `lifeMs`. */
export function needsFreshAnswers({ to, readiness: verdict }: Step, situation: Situation, lifeMs: number): boolean {
  const isOld = (atMs = situation.nowMs): boolean => situation.nowMs - atMs > lifeMs;
  const { evidence, stage, idle = [] } = situation;
  // Another member's fence may have advanced since it last responded. Lowering the local fence could then leave the two
  // fences two stages apart. That cannot happen when lowering to `label`, because only one stage is above `label`.
  if (!isBelow(stage, to))
    return (
      to !== stage && to !== 'label' && evidence.some(({ fence }) => fence?.outcome === 'fence' && isOld(fence.atMs))
    );
  if (verdict !== 'safe') return false;
  // An idle pod does not gossip, so it blocks no stage change. But if its fence's last response is old, the pod may
  // since have lost its fence or started to gossip.
  if (idle.some(({ fence }) => isOld(fence?.atMs))) return true;
  // A member that answered a labelled ping long ago may be dropping such pings by now. If so, advancing to `label` or
  // `enforce` is not safe.
  if (evidence.some(({ probe }) => probe?.stream.silentSinceMs === 0 && isOld(probe.stream.answeredMs || undefined)))
    return true;
  if (!evidence.some(({ fence, probe }) => isOld(fence?.atMs) || isOld(probe?.packet?.answeredMs))) return false;
  const fresh = evidence.map((row) => (isOld(row.fence?.atMs) ? { ...row, fence: undefined } : row));
  return readiness(to, { ...situation, answerLifeMs: lifeMs, evidence: fresh }).readiness !== 'safe';
}

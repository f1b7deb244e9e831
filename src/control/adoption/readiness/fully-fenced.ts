/**
 * A ring is fully fenced if it allows only its own pods, and each of them is a member with a fence. Such a ring
 * advances sooner. No I/O.
 *
 * Before `enforce`, a fence normally monitors traffic for a whole memory.window, to detect an unlabelled sender that
 * rarely sends. A fully fenced ring cannot have such a sender: no other address is allowed, and at `label` or higher
 * every fence labels its app's frames.
 */

import type { Evidence } from './evidence.ts';
import { hasReached, startedStageOf } from './evidence.ts';
import { isForeignMember } from './ownership.ts';
import type { Situation } from './situation.ts';

/**
 * Before a fully fenced ring advances to `enforce`, the fence must see no unlabelled frames for this long, or for
 * memory.window if that is shorter. The value is memberlist's push/pull interval.
 */
export const QUIET_MS = 30_000;

/**
 * How long an unlabelled frame may still be in flight after the sender's fence has reported that it is at the stage
 * `label`.
 */
const IN_FLIGHT_MS = 2_000;

export function isFullyFenced({ admitsOnlyPods = false, inspects, evidence }: Situation): boolean {
  const isDeadForeignMember = (row: Evidence) => isForeignMember(row) && row.state === 'dead';
  return admitsOnlyPods && inspects && evidence.every((row) => isDeadForeignMember(row) || isFencedPod(row));
}

function isFencedPod(row: Evidence): boolean {
  const { state, listed, ambiguous, fence } = row;
  return state === 'alive' && listed && !ambiguous && !isForeignMember(row) && startedStageOf(fence) !== undefined;
}

/**
 * Returns how long a stage change must remain safe before a fence with `auto` applies it. `settleMs` is the setting
 * limits.settle.
 */
export function autoWaitMs(situation: Situation, settleMs: number): number {
  return isFullyFenced(situation) ? Math.round(settleMs / 3) : settleMs;
}

/**
 * Maps each member's address to the time since which the member's fence has continuously reported the stage `label` or
 * `enforce`. An address is omitted if its fence reports neither. `before` is the result of the previous call.
 */
export function labellingSince(
  before: ReadonlyMap<string, number> | undefined,
  evidence: readonly Evidence[],
): ReadonlyMap<string, number> {
  const since = new Map<string, number>();
  for (const { address, fence } of evidence) {
    if (fence !== undefined && hasReached(fence, 'label')) since.set(address, before?.get(address) ?? fence.atMs);
  }
  return since;
}

/**
 * Returns what is known about a member, without the unlabelled frames that no longer block `enforce`. Call it only if
 * `isFullyFenced` is true. An unlabelled frame is left out if all of these are true:
 * - It is older than QUIET_MS.
 * - It arrived before the member's fence reported the stage `label`.
 * - A labelled frame followed it.
 *
 * If an unlabelled frame arrives after the member's fence has reported that stage, some traffic is bypassing that
 * fence. Such a frame blocks `enforce` for the whole memory.window.
 */
export function withoutEarlierFrames(row: Evidence, situation: Situation): Evidence {
  if (row.unlabelled === undefined) return row;
  const { lastMs } = row.unlabelled;
  const isOver = situation.nowMs - lastMs > QUIET_MS && isBeforeLabelling(row, lastMs, situation) && row.ownMs > lastMs;
  return isOver ? { ...row, unlabelled: undefined } : row;
}

/** Whether a frame at `atMs` was sent before the member's fence began to add the label. */
export function isBeforeLabelling({ address }: Evidence, atMs: number, { labellingSinceMs }: Situation): boolean {
  const sinceMs = labellingSinceMs?.get(address);
  return sinceMs !== undefined && atMs <= sinceMs + IN_FLIGHT_MS;
}

/**
 * A fully fenced ring admits only its pods, and each of them is a member with a fence. Such a ring advances sooner. Pure.
 *
 * Before `enforce` a fence watches for a whole memory.window, to notice a sender that seldom speaks and has no label. A fully fenced ring has no such sender:
 * nobody else is admitted, and from `label` on every fence labels what its app sends.
 */
import { STAGE_INDEX } from '../../../core/policy/stage.ts';
import type { Evidence } from './evidence.ts';
import type { Situation } from './situation.ts';
import { isForeigner } from './standing.ts';

/** How long a fully fenced ring must be seen without unlabelled frames, ms, unless memory.window is shorter: memberlist's push/pull interval. */
export const QUIET_MS = 30_000;

/** How long after a fence reported `label` an unlabelled frame may still arrive that it passed before, ms. */
const IN_FLIGHT_MS = 2_000;

export function isFullyFenced({ admitsOnlyPods = false, inspects, evidence }: Situation): boolean {
  const isFormerForeigner = (row: Evidence) => isForeigner(row) && row.state === 'dead';
  return admitsOnlyPods && inspects && evidence.every((row) => isFormerForeigner(row) || isFencedPod(row));
}

function isFencedPod(row: Evidence): boolean {
  const { state, listed, ambiguous, fence } = row;
  return (
    state === 'alive' && listed && !ambiguous && !isForeigner(row) && fence?.outcome === 'fence' && !fence.starting
  );
}

/** How long a step must stay safe before `auto` takes it, ms. `settleMs` is limits.settle. */
export function autoWaitMs(situation: Situation, settleMs: number): number {
  return isFullyFenced(situation) ? Math.round(settleMs / 3) : settleMs;
}

/** Since when the fence at each address has reported `label` or `enforce` without a break. `before` is the previous result. */
export function labellingSince(
  before: ReadonlyMap<string, number> | undefined,
  evidence: readonly Evidence[],
): ReadonlyMap<string, number> {
  const since = new Map<string, number>();
  for (const { address, fence } of evidence) {
    if (fence?.outcome === 'fence' && !fence.starting && STAGE_INDEX[fence.stage] >= STAGE_INDEX.label)
      since.set(address, before?.get(address) ?? fence.atMs);
  }
  return since;
}

/**
 * The row of a member of a fully fenced ring, without unlabelled frames that no longer count: they are older than QUIET_MS, came before its fence reported
 * `label`, and the label has followed. A later unlabelled frame counts for the whole window, because it shows that some traffic bypasses that fence.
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

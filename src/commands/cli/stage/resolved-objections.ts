/**
 * Each fence checks a stage change as if it were the only one to change. If one command changes several fences, it
 * also resolves the objections that were due to their earlier stages. No I/O.
 */

import type { FenceResult } from '../../../control/api/stage-change.ts';
import type { ShownObjection } from '../../../control/api/steps.ts';
import type { Stage } from '../../../core/policy/stage.ts';
import { isBelow } from '../../../core/policy/stage.ts';

/** `rows` are the results from /api/v1/stage of the fences that accepted the change. */
export function withoutResolvedObjections(rows: readonly FenceResult[]): FenceResult[] {
  const byMember = new Map(rows.filter(({ member }) => member !== null).map((row) => [row.member, row]));
  const remains = ({ code, name }: ShownObjection): boolean => {
    const change = byMember.get(name);
    return change === undefined || !resolves(change, code);
  };
  return rows.map((row) => ({ ...row, cuts: row.cuts.filter(remains), unknown: row.unknown.filter(remains) }));
}

/** Whether the stage change of a member's own fence resolves an objection about that member. */
function resolves({ from, stage: to }: FenceResult, code: string): boolean {
  const reaches = (stage: Stage): boolean => isBelow(from, stage) && !isBelow(to, stage);
  switch (code) {
    case 'fence_behind':
    case 'fence_ahead':
      return from !== to;
    // A fence strips the cluster label for its app at `accept` or higher, and adds it at `label` or higher.
    case 'drops_labelled':
    case 'not_asked_yet':
      return reaches('accept');
    case 'sends_unlabelled':
    case 'not_heard':
      return reaches('label');
    default:
      return false;
  }
}

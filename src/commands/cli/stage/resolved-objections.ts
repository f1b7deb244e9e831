/**
 * Each fence checks a stage change as if it were the only one to change. If one command changes several fences, it
 * also resolves the objections that were due to their earlier stages. No I/O.
 */
import { STAGES, type Stage } from '../../../core/policy/stage.ts';
import { type Fields, fieldsOf, listOf } from '../client/admin.ts';

/** `rows` are the results from /api/v1/stage of the fences that accepted the change. */
export function withoutResolvedObjections(rows: readonly Fields[]): Fields[] {
  const byMember = new Map(rows.filter(({ member }) => typeof member === 'string').map((row) => [row['member'], row]));
  const remaining = (objections: unknown) =>
    listOf(objections).filter((objection) => {
      const { code, name } = fieldsOf(objection);
      const change = byMember.get(name);
      return change === undefined || !resolves(change, code);
    });
  return rows.map((row) => ({ ...row, cuts: remaining(row['cuts']), unknown: remaining(row['unknown']) }));
}

/** Whether the stage change of a member's own fence resolves an objection about that member. */
function resolves({ from, stage: to }: Fields, code: unknown): boolean {
  const reaches = (stage: Stage) => indexOf(from) < indexOf(stage) && indexOf(to) >= indexOf(stage);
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

function indexOf(stage: unknown): number {
  return (STAGES as readonly unknown[]).indexOf(stage);
}

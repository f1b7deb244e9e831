/** The exit code of `ringfence status --exit-code`. The numbers mean the same as those of `ringfence check`. */
import type { Overview, Verdict } from '../../../report/admin/overview/model.ts';
import { rowOf } from '../../../report/findings/finding.ts';
import { isBroken } from '../../../report/findings/row.ts';
import { clusterRows } from '../client/cluster.ts';
import { askOverview, type Choice, chosenRings } from '../client/overview.ts';
import type { StatusFlags } from './status.ts';

const STATUS_EXIT = { healthy: 0, problem: 2, unknown: 4 } as const;

export async function askExitCode(flags: StatusFlags): Promise<number> {
  return exitCodeOf(await askOverview(flags.admin, flags.token), flags);
}

/** `overview` is undefined if the fence did not return one. */
export function exitCodeOf(overview: Overview | undefined, choice: Choice): number {
  const local = chosenRings(overview, choice);
  const overCluster = choice.fence === undefined ? clusterRows(overview, choice.ring) : [];
  const verdicts = [...local, ...overCluster].map(({ verdict }) => verdict);
  if (verdicts.some(isProblem) || local.some(({ problems }) => problems.length > 0)) return STATUS_EXIT.problem;
  const isUnknown = verdicts.length === 0 || verdicts.some(({ kind }) => kind === 'unsure');
  return isUnknown ? STATUS_EXIT.unknown : STATUS_EXIT.healthy;
}

function isProblem(verdict: Verdict): boolean {
  return isBroken(verdict.kind) || rowOf(verdict).level === 'problem';
}

/** The exit code of `ringfence status --exit-code`. The numbers mean the same as those of `ringfence check`. */

import { isIntact } from '../../../control/api/read.ts';
import type { Overview, RingOverview, Verdict } from '../../../report/admin/overview/model.ts';
import { rowOf } from '../../../report/findings/finding.ts';
import { isBroken } from '../../../report/findings/row.ts';
import { isFailing } from '../../../report/page/signal-text.ts';
import { clusterRows } from '../client/cluster.ts';
import { isOffOrRetired } from '../client/off.ts';
import { askOverview, type Choice, chosenRings } from '../client/overview.ts';
import { signalsOf } from '../client/signals.ts';
import type { StatusFlags } from './status.ts';

export const STATUS_EXIT = { healthy: 0, problem: 2, unknown: 4 } as const;

export async function askExitCode(flags: StatusFlags): Promise<number> {
  return exitCodeOf(await askOverview(flags.admin, flags.token), flags);
}

/** What `--fleet` has learned from other processes. */
interface FleetResult {
  readonly rings?: readonly RingOverview[];
  /** Whether a fence did not respond, or a part of a response was invalid. */
  readonly isIncomplete?: boolean;
}

/** `overview` is undefined if the fence did not return one. */
export function exitCodeOf(overview: Overview | undefined, choice: Choice, fleet: FleetResult = {}): number {
  if (overview !== undefined && isOffOrRetired(overview)) return STATUS_EXIT.problem;
  const detailed = [...chosenRings(overview, choice), ...(fleet.rings ?? [])];
  const rings = [...detailed, ...(choice.fence === undefined ? clusterRows(overview, choice.ring) : [])];
  const failing = rings.flatMap(signalsOf).filter(isFailing);
  const hasProblem =
    rings.some(({ verdict }) => isProblem(verdict)) ||
    detailed.some(({ problems }) => problems.length > 0) ||
    failing.some(({ state }) => state === 'bad');
  if (hasProblem) return STATUS_EXIT.problem;
  const isUnknown =
    rings.length === 0 ||
    hasInvalidPart(overview) ||
    rings.some(({ verdict }) => verdict.kind === 'unsure') ||
    failing.length > 0 ||
    fleet.isIncomplete === true;
  return isUnknown ? STATUS_EXIT.unknown : STATUS_EXIT.healthy;
}

/** A part that was skipped may have held a problem. */
export function hasInvalidPart(overview: Overview | undefined): boolean {
  return overview !== undefined && !isIntact(overview);
}

function isProblem(verdict: Verdict): boolean {
  return isBroken(verdict.kind) || rowOf(verdict).level === 'problem';
}

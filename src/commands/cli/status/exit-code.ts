/** The exit code of `ringfence status --exit-code`. The numbers mean the same as those of `ringfence check`. */

import { isIntact } from '../../../control/api/read.ts';
import type { Overview, RingOverview } from '../../../report/admin/overview/model.ts';
import { healthOf } from '../../../report/verdict/decide.ts';
import { clusterRows } from '../client/cluster.ts';
import { isOffOrRetired } from '../client/off.ts';
import { type Choice, chosenRings } from '../client/overview.ts';

export const STATUS_EXIT = { healthy: 0, problem: 2, unknown: 4 } as const;

interface FleetResult {
  readonly rings?: readonly RingOverview[];
  /** Whether a fence did not respond, or a part of a response was invalid. */
  readonly isIncomplete?: boolean;
}

export function exitCodeOf(overview: Overview, choice: Choice, fleet: FleetResult = {}): number {
  if (isOffOrRetired(overview)) return STATUS_EXIT.problem;
  const detailed = [...chosenRings(overview, choice), ...(fleet.rings ?? [])];
  const rings = [...detailed, ...(choice.fence === undefined ? clusterRows(overview, choice.ring) : [])];
  const healths = rings.map(healthOf);
  if (healths.includes('unhealthy') || detailed.some(({ problems }) => problems.length > 0)) return STATUS_EXIT.problem;
  // A part of the response that was skipped may have held a problem.
  const isIncomplete = rings.length === 0 || !isIntact(overview) || fleet.isIncomplete === true;
  return isIncomplete || healths.includes('unknown') ? STATUS_EXIT.unknown : STATUS_EXIT.healthy;
}

/** A merge may be visible in only one of the two rings, while the other has received its data. Pure. */

import { groupBy } from '../../../base/process/group-by.ts';
import type { PastMerge } from '../../../control/api/summaries.ts';
import { ringIdOf } from '../../../inputs/config/resolve.ts';
import type { ReportedRing } from '../messages.ts';

/** Returns each reported merge from the other ring's point of view, by that ring's escaped name. */
export function mirrorMerges(reports: readonly ReportedRing[]): ReadonlyMap<string, readonly PastMerge[]> {
  const mirrored = reports.flatMap(({ ring, view }) =>
    (view?.merges ?? []).map((merge) => ({ of: merge.ring, merge: { ...merge, ring: ringIdOf({ cluster: ring }) } })),
  );
  const byRing = groupBy(mirrored, ({ of }) => of);
  return new Map(Array.from(byRing, ([ring, all]) => [ring, all.map(({ merge }) => merge)]));
}

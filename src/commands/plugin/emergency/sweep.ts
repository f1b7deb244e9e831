/** Visits many gateways, each with its own kubectl process, without waiting for those that hang. */

import { type Clock, within } from '../../../base/process/clock.ts';
import { inLanes } from '../../../base/process/lanes.ts';

/** How many visits start at a time. */
export const SWEEP_LANES = 32;

/**
 * A visit that takes longer than this gives up its lane, but continues. With a timeout of 10 s for each visit, at most
 * six times SWEEP_LANES are therefore running.
 */
export const LANE_MAX_MS = 2_000;

/** Starts the visits in order, and resolves when all have ended. `visit` must not reject. */
export async function sweep<Item>(
  items: readonly Item[],
  visit: (item: Item) => Promise<unknown>,
  clock: Clock,
): Promise<void> {
  const visits: Promise<unknown>[] = [];
  await inLanes(items, SWEEP_LANES, (item) => {
    const visiting = visit(item);
    visits.push(visiting);
    return within(clock, LANE_MAX_MS, visiting);
  });
  await Promise.all(visits);
}

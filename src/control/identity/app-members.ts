/**
 * Looks up an address in the app's own member table.
 *
 * The fence learns the ring's members by decoding gossip, so it can lag behind its app. It decodes frames up to a
 * second late, and never sees those that the kernel fallback forwards. Suppose that the fence misses a member in this
 * way, and that another ring's pod then reuses the member's address. The fence would have no name to ping there, and
 * would forward the app's broadcasts to that pod. The app's table has the name, because the app only gossips to its
 * members.
 */

import { type Clock, within } from '../../base/process/clock.ts';
import { groupBy } from '../../base/process/group-by.ts';
import { type Tuple, tupleOf } from '../../core/gossip/gossip.ts';
import { REAPED_MS } from '../../core/gossip/members.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import { createSingleFlight } from '../probe/shared-answers.ts';

/**
 * How long a lookup waits for the table. The waiting frame may be a join, and dskit gives up on a join after two
 * seconds.
 */
export const TABLE_WAIT_MS = 500;
/**
 * How long the result for an address is reused. Each request makes the app serialise its whole state, and the app may
 * keep sending to an address that is not in its table, such as a NAT gateway.
 */
export const RESULT_VALID_MS = REAPED_MS;

export interface AppMembersOptions {
  readonly clock: Clock;
  /**
   * Requests the app's table. `address` is the address that the app is sending to. Undefined on failure. Never rejects.
   */
  readTable(address: string): Promise<readonly PushPullNode[] | undefined>;
}

export interface AppMembers {
  /** Reads the app's table, unless a recent result covers `address`. Resolves within TABLE_WAIT_MS. Never rejects. */
  lookUp(address: string): Promise<void>;
  /** Returns the members that a recent table lists at `address`, whether alive or dead. */
  at(address: string): readonly Tuple[];
}

export function createAppMembers({ clock, readTable }: AppMembersOptions): AppMembers {
  const share = createSingleFlight<boolean>();
  const results = new Map<string, { readonly members: readonly Tuple[]; readonly atMs: number }>();

  const recentResult = (address: string): readonly Tuple[] | undefined => {
    const result = results.get(address);
    return result !== undefined && clock.now() - result.atMs < RESULT_VALID_MS ? result.members : undefined;
  };

  const storeTable = async (address: string): Promise<boolean> => {
    const rows = await readTable(address);
    if (rows === undefined) return false;
    for (const stored of results.keys()) if (recentResult(stored) === undefined) results.delete(stored);
    const tuples = rows.map((row) => tupleOf(row.Name, row));
    for (const [listed, members] of groupBy(tuples, (tuple) => tuple.address))
      results.set(listed, { members, atMs: clock.now() });
    return true;
  };

  const update = async (address: string): Promise<void> => {
    const isStored = await share('', () => storeTable(address));
    if (isStored && recentResult(address) === undefined) results.set(address, { members: [], atMs: clock.now() });
  };

  return {
    async lookUp(address) {
      if (recentResult(address) === undefined) await within(clock, TABLE_WAIT_MS, update(address));
    },
    at: (address) => recentResult(address) ?? [],
  };
}

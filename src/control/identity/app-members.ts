/**
 * Looks up an address in the app's own member table.
 *
 * The fence learns the ring's members by decoding gossip, so it can lag behind its app. It decodes frames up to a
 * second late, and never sees those that the kernel fallback forwards. Suppose that the fence misses a member in this
 * way, and that another ring's pod then reuses the member's address. The fence would have no name to ping there, and
 * would forward the app's broadcasts to that pod. The app's table still has the name.
 */

import { type Clock, within } from '../../base/process/clock.ts';
import { groupBy } from '../../base/process/group-by.ts';
import { type Tuple, tupleOf } from '../../core/gossip/gossip.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';

/**
 * How long lookups wait for a requested table. The waiting frame may be a join, and dskit gives up on a join after two
 * seconds.
 */
export const TABLE_WAIT_MS = 500;
/**
 * How long the fence waits before it repeats a request that failed, or that found no member at an address. Each request
 * makes the app serialise its whole state, and the app may keep sending to an address without a member, such as a NAT
 * gateway.
 */
export const RETRY_AFTER_MS = 30_000;

export interface AppMembersOptions {
  readonly clock: Clock;
  /**
   * How long the members of a table are remembered. The app removes a dead member from its table within a minute, but
   * may contact that member's address for much longer.
   */
  readonly windowMs: number;
  /**
   * Requests the app's table. `address` is the address that the app is sending to. Resolves to undefined if no request
   * can be sent yet. Never rejects.
   */
  readTable(address: string): Promise<PushPullAnswer | undefined>;
}

export interface AppMembers {
  /** Reads the app's table, unless a stored result covers `address`. Resolves within TABLE_WAIT_MS. Never rejects. */
  lookUp(address: string): Promise<void>;
  /** Returns the members that the app has listed at `address`, whether alive or dead. */
  at(address: string): readonly Tuple[];
}

export function createAppMembers({ clock, windowMs, readTable }: AppMembersOptions): AppMembers {
  const results = new Map<string, { readonly members: readonly Tuple[]; readonly untilMs: number }>();
  /** The request in progress. `addresses` are those that lookups are waiting for, and `wait` is their shared wait. */
  let request: { readonly addresses: Set<string>; readonly wait: Promise<void> } | undefined;
  let notBeforeMs = 0;

  const storedResult = (address: string): readonly Tuple[] | undefined => {
    const result = results.get(address);
    return result !== undefined && clock.now() < result.untilMs ? result.members : undefined;
  };

  const store = (answer: PushPullAnswer, addresses: ReadonlySet<string>): void => {
    const nowMs = clock.now();
    if (answer.outcome !== 'table') {
      notBeforeMs = nowMs + RETRY_AFTER_MS;
      return;
    }
    for (const [address, { untilMs }] of results) if (untilMs <= nowMs) results.delete(address);
    for (const address of addresses) results.set(address, { members: [], untilMs: nowMs + RETRY_AFTER_MS });
    const tuples = answer.rows.map((row) => tupleOf(row.Name, row));
    for (const [address, members] of groupBy(tuples, (tuple) => tuple.address))
      results.set(address, { members, untilMs: nowMs + windowMs });
  };

  const startRequest = (address: string): NonNullable<typeof request> => {
    const addresses = new Set<string>();
    const stored = readTable(address).then((answer) => {
      request = undefined;
      if (answer !== undefined) store(answer, addresses);
    });
    return { addresses, wait: within(clock, TABLE_WAIT_MS, stored) };
  };

  return {
    async lookUp(address) {
      if (storedResult(address) !== undefined || clock.now() < notBeforeMs) return;
      request ??= startRequest(address);
      request.addresses.add(address);
      await request.wait;
    },
    at: (address) => storedResult(address) ?? [],
  };
}

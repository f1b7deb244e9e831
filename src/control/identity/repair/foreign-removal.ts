/**
 * An app may have accepted other rings' pods as members before it had a fence. This file marks those members as left in
 * the app's member table. The fence already blocks them, but dskit would keep listing them for up to two minutes.
 */

import { type Clock, untilMultiple } from '../../../base/process/clock.ts';
import { type Tuple, tupleKey, tupleOf } from '../../../core/gossip/gossip.ts';
import type { Contact } from '../../../core/gossip/open-joins.ts';
import { NODE_STATE, type PushPullNode } from '../../../core/protocol/messages.ts';
import type { PushPullAnswer } from '../../probe/push-pull.ts';

const POLL_INTERVAL_MS = 1_000;
/**
 * A member is removed only if it looks foreign in two readings of the app's member table that are this far apart. One
 * reading is not enough: one of our pods can get the address of another ring's pod that has the same name. Our pod then
 * looks foreign until the API server lists its new address.
 */
export const CERTAIN_AFTER_MS = 10_000;

export interface ForeignRemovalOptions {
  readonly clock: Clock;
  /**
   * The app's own gossip may list another ring's pod as an alive member. Returns the peer address, transport and time
   * of the last such frame.
   */
  sighting(): Contact | undefined;
  isOtherPod(member: Tuple): boolean;
  toApp(contact: Contact, rows: readonly PushPullNode[]): Promise<PushPullAnswer>;
  /**
   * Called with the foreign members each time this module reads the app's member table. The first call comes at least
   * CERTAIN_AFTER_MS before those members are marked as left.
   */
  onFound(members: readonly Tuple[]): void;
  onRemoved(members: readonly Tuple[]): void;
}

export interface ForeignRemoval {
  start(): void;
  stop(): void;
}

export function createForeignRemoval(options: ForeignRemovalOptions): ForeignRemoval {
  const { clock } = options;
  /** The keys of the foreign members in the app's last table. */
  let seen: ReadonlySet<string> = new Set();
  let handled: Contact | undefined;
  let isStopped = false;
  let cancel = () => {};

  const isForeignRow = (row: PushPullNode) =>
    (row.State === NODE_STATE.alive || row.State === NODE_STATE.suspect) && options.isOtherPod(tupleOf(row.Name, row));
  const keyOf = (row: PushPullNode) => tupleKey(tupleOf(row.Name, row));
  const remove = async (contact: Contact) => {
    const table = await options.toApp(contact, []);
    const foreignRows = table.outcome === 'table' ? table.rows.filter(isForeignRow) : [];
    const certain = foreignRows.filter((row) => seen.has(keyOf(row)));
    seen = new Set(foreignRows.map(keyOf));
    options.onFound(foreignRows.map((row) => tupleOf(row.Name, row)));
    if (certain.length === 0 || isStopped) return;
    // Keep the incarnation number unchanged, so that the member can still refute the claim that it has left.
    const left = certain.map((row) => ({ ...row, State: NODE_STATE.left }));
    const answer = await options.toApp(contact, left);
    if (answer.outcome === 'table') options.onRemoved(certain.map((row) => tupleOf(row.Name, row)));
  };
  const poll = async () => {
    const contact = options.sighting();
    const isDue = contact !== undefined && (contact !== handled || seen.size > 0);
    handled = contact;
    // Ignore errors: `remove` reads the pod's addresses, and the pod's network namespace may disappear in the meantime.
    if (isDue) await remove(contact).catch(() => {});
    if (!isStopped)
      cancel = clock.after(isDue ? CERTAIN_AFTER_MS : untilMultiple(clock, POLL_INTERVAL_MS), () => void poll());
  };
  return {
    start: () => void poll(),
    stop() {
      isStopped = true;
      cancel();
    },
  };
}

/**
 * Records indirect joins. A join is indirect if it goes through an address that belongs to no member, such as a load
 * balancer's. An app joins only at startup and will need the same path at its next start, so these records never
 * expire. adoption/readiness/joins.ts evaluates the records.
 */
import { BoundedTable } from './bounded.ts';
import { type FrameSource, isFromPeer, type Tuple } from './gossip.ts';
import type { Members } from './members.ts';

export interface IndirectJoin {
  /** The address that our app dialled (`outbound`), or that another member's join came from (`inbound`). */
  readonly address: string;
  readonly direction: FrameSource['direction'];
  readonly hasLabel: boolean;
  /**
   * For an inbound join, the member that joined. For an outbound join, some of the members that our app found at the
   * address.
   */
  readonly members: readonly Pick<Tuple, 'name' | 'address'>[];
}

/** The maximum number of joins kept, and of members per join. A peer's join never evicts a join of our own app. */
export const JOINS_MAX = 32;
export const JOIN_MEMBERS_MAX = 8;

/**
 * A restart of our app clears its recorded joins, and is detected when the app lists only itself. But an app may join
 * several times at startup, and still list only itself if the first join reached only the app. So within this time of
 * its last indirect join, the app is not considered to have restarted.
 */
const SAME_START_MS = 2_000;

/**
 * Our app should know any member that has been alive this long. If it lists only itself although there is such a
 * member, it has restarted.
 */
const KNOWN_AFTER_MS = 10_000;

export class IndirectJoins {
  readonly #members: Members;
  readonly #table = new BoundedTable<IndirectJoin>(JOINS_MAX);
  #joinedMs = Number.NEGATIVE_INFINITY;

  constructor(members: Members) {
    this.#members = members;
  }

  all(): readonly IndirectJoin[] {
    return this.#table.values();
  }

  add(join: IndirectJoin): void {
    const isOurs = join.direction === 'outbound';
    this.#table.put(isOurs ? join.address : `${join.address} ${join.members[0]?.name}`, join, isOurs);
  }

  forget(isOver: (join: IndirectJoin) => boolean): void {
    this.#table.prune(isOver);
  }

  /**
   * Checks a complete member table from our own gossip. A peer's table reveals an indirect join if it is part of a join
   * and lists no member at the peer's address (`listsPeer`). A table in which our app lists only itself may reveal that
   * the app has restarted, which clears the app's recorded joins.
   */
  table(source: FrameSource, isJoin: boolean, names: readonly string[], listsPeer: boolean): void {
    const { peer, direction, labelState, atMs } = source;
    const isAlone = names.length === 1;
    if (!isFromPeer(source)) {
      if (isAlone && this.#hasAppStarted(source, isJoin)) this.forget((join) => join.direction === 'outbound');
      return;
    }
    const isOurs = direction === 'outbound';
    // An inbound table with several members does not show which of them is joining.
    if (!isJoin || !(isOurs || isAlone)) return;
    if (!isOurs) this.forget((join) => join.direction === 'inbound' && join.members[0]?.name === names[0]);
    const members = names
      .flatMap((name) => (this.#members.isApp(name) ? [] : (this.#members.get(name) ?? [])))
      .slice(0, JOIN_MEMBERS_MAX)
      .map(({ name, address }) => ({ name, address }));
    if (listsPeer || (!isOurs && members.length === 0)) return;
    if (isOurs) this.#joinedMs = atMs;
    this.add({ address: peer.address, direction, hasLabel: labelState === 'own', members });
  }

  /**
   * The app's member table lists only the app itself. Returns whether this means a restart, which it does if the app is
   * joining again or has forgotten its members.
   */
  #hasAppStarted({ answer, atMs }: FrameSource, isJoin: boolean): boolean {
    if (atMs - this.#joinedMs < SAME_START_MS) return false;
    if (isJoin && !answer) return true;
    return this.#members
      .others()
      .some(({ state, stateSinceMs }) => state === 'alive' && atMs - stateSinceMs > KNOWN_AFTER_MS);
  }
}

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

/**
 * The maximum number of recorded joins, and of members in each record. When the table is full, a peer's join never
 * replaces a join that our own app made.
 */
export const JOINS_MAX = 32;
export const JOIN_MEMBERS_MAX = 8;

/**
 * If our app's member table lists only the app, the fence normally concludes that the app has restarted, and forgets
 * the app's joins. But an app may join several times at startup. If the first join reached only the app itself, the
 * table is unchanged in the next join. So for this long after recording a join by the app, the fence does not conclude
 * that the app has restarted.
 */
const SAME_START_MS = 2_000;

/**
 * Our app should know every member that has been alive this long. If such a member exists but the app's member table
 * lists only the app, then the app has restarted.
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
   * Checks a complete member table from our ring's gossip. `listsPeer` says whether the table has a member at the
   * peer's address. If a peer sends its table during a join and `listsPeer` is false, the join went through another
   * address, such as a load balancer's. This method records such a join. If our app sends a table that lists only the
   * app, the app may have restarted. A restart clears the app's recorded joins.
   */
  table(source: FrameSource, isJoin: boolean, names: readonly string[], listsPeer: boolean): void {
    const { peer, direction, labelState, atMs } = source;
    const isAlone = names.length === 1;
    if (!isFromPeer(source)) {
      if (isAlone && this.#hasAppStarted(source, isJoin)) this.forget((join) => join.direction === 'outbound');
      return;
    }
    const isOurs = direction === 'outbound';
    // If a peer dialled us and its member table lists several members, we cannot tell which of them is joining.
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
   * Called when the app's member table lists only the app itself. Returns whether the app has restarted. It has
   * restarted if it is joining again, or if it has forgotten the other members.
   */
  #hasAppStarted({ answer, atMs }: FrameSource, isJoin: boolean): boolean {
    if (atMs - this.#joinedMs < SAME_START_MS) return false;
    if (isJoin && !answer) return true;
    return this.#members
      .others()
      .some(({ state, stateSinceMs }) => state === 'alive' && atMs - stateSinceMs > KNOWN_AFTER_MS);
  }
}

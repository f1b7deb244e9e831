/**
 * Joins that went through an address which no member has, such as a load balancer's. An app joins only when it starts, and will need the same way at its
 * next start. So no passing of time ends these records (adoption/readiness/joins.ts judges them).
 */
import { BoundedTable } from './bounded.ts';
import { type FrameSource, isFromPeer, type Tuple } from './gossip.ts';
import type { Members } from './members.ts';

export interface IndirectJoin {
  /** The address that our app dialled (`outbound`), or that another member's join came from (`inbound`). */
  readonly address: string;
  readonly direction: FrameSource['direction'];
  readonly hasLabel: boolean;
  /** The member that joined, or some of those that our app found there. */
  readonly members: readonly Pick<Tuple, 'name' | 'address'>[];
}

/** The most joins that are kept, and the most members of each. No peer's join evicts one of our own app. */
export const JOINS_MAX = 32;
export const JOIN_MEMBERS_MAX = 8;

/** Joins of our app within this time belong to one start, ms. It may reach only itself at first, and then still looks new to the next address. */
const SAME_START_MS = 2_000;

/** Our app has heard of a member that has been alive for this long, unless the app has started since, ms. */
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

  /** Notes a whole member table of our own gossip. An app that has just started lists only itself. */
  table(source: FrameSource, isJoin: boolean, names: readonly string[], listsPeer: boolean): void {
    const { peer, direction, labelState, atMs } = source;
    const isAlone = names.length === 1;
    if (!isFromPeer(source)) {
      if (isAlone && this.#hasAppStarted(source, isJoin)) this.forget((join) => join.direction === 'outbound');
      return;
    }
    const isOurs = direction === 'outbound';
    // A longer table does not say which of its members is joining.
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

  /** For an app that lists only itself: it joins anew, or it has forgotten its members. */
  #hasAppStarted({ answer, atMs }: FrameSource, isJoin: boolean): boolean {
    if (atMs - this.#joinedMs < SAME_START_MS) return false;
    if (isJoin && !answer) return true;
    return this.#members
      .others()
      .some(({ state, stateSinceMs }) => state === 'alive' && atMs - stateSinceMs > KNOWN_AFTER_MS);
  }
}

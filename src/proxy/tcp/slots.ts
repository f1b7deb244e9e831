/**
 * Tracks the open connections of one direction, and chooses which one to evict for a new one when a limit is reached. A
 * "holder" is a peer address with open connections.
 *
 * Idle and rejected connections are evicted first. Among the rest, peers that have sent the ring's label have the
 * highest priority, then allowlisted peers, then unknown peers. So an unknown peer cannot evict a labelled member's
 * push/pull. An address with more than 8 connections has lower priority, and `limits.streamsPerPeer` caps each address.
 */
import { VIEW } from '../../core/policy/decide.ts';
import { LinkedList, type Listed } from '../collections.ts';

/**
 * The progress of a connection. `idle`: its header is incomplete, or it was rejected. `held`: the fence is buffering it
 * and waiting for more data. `passing`: it is being forwarded.
 */
export const PROGRESS = { idle: 0, held: 1, passing: 2 } as const;
export type SlotProgress = (typeof PROGRESS)[keyof typeof PROGRESS];

/** How much a peer is trusted. `admitted`: it is on the allowlist. `proven`: it recently sent the ring's label. */
const TRUST = { unknown: 0, admitted: 1, proven: 2 } as const;
/** The number of ranks (`rankOf`): two for each of the three trust levels. */
const RANKS = 6;

/**
 * An upper bound on the connections that a member needs at once. A member may be running a push/pull, a ping, and
 * dskit's three packet writers at the same time.
 */
const USUAL_STREAMS = 8;

/**
 * The search for a connection to evict covers only this many of the oldest connections. During a flood, the search runs
 * for every new connection.
 */
const SEARCHED_MAX = 4_096;

interface Holder {
  readonly address: string;
  /** The trust level at the time of the address's latest connection. */
  trust: number;
  streams: number;
}

export interface Slot<C> extends Listed<Slot<C>> {
  readonly connection: C;
  readonly holder: Holder;
}

/** In all methods, `view` is a bit set of VIEW flags that describes the peer. */
export class Slots<C extends { progress(): SlotProgress }> {
  readonly #open = new LinkedList<Slot<C>>();
  readonly #holders = new Map<string, Holder>();

  get size(): number {
    return this.#open.size;
  }

  heldBy(address: string): number {
    return this.#holders.get(address)?.streams ?? 0;
  }

  take(connection: C, address: string, view: number): Slot<C> {
    const holder = this.#holders.get(address) ?? { address, trust: TRUST.unknown, streams: 0 };
    holder.trust = trustOf(view);
    if (holder.streams++ === 0) this.#holders.set(address, holder);
    const slot = { connection, holder, linked: false, before: undefined, after: undefined };
    this.#open.append(slot);
    return slot;
  }

  /** May be called more than once. */
  free(slot: Slot<C>): void {
    if (!slot.linked) return;
    this.#open.remove(slot);
    if (--slot.holder.streams === 0) this.#holders.delete(slot.holder.address);
  }

  connections(): C[] {
    const all: C[] = [];
    for (let slot = this.#open.first; slot !== undefined; slot = slot.after) all.push(slot.connection);
    return all;
  }

  /**
   * Returns the oldest idle connection of an address, as a candidate for eviction. Behind NAT, a member can share its
   * address with another client. Without this eviction, that client's idle connections could block the member.
   */
  idleOf(address: string): Slot<C> | undefined {
    const own = this.#holders.get(address);
    return this.#leastWorth((holder, progress) => holder === own && progress === PROGRESS.idle);
  }

  /**
   * Returns the connection to evict for a new one from `address`. Undefined if the new connection's priority is too low
   * to evict any open connection.
   */
  yieldingTo(address: string, view: number): Slot<C> | undefined {
    const newcomer = { address, trust: trustOf(view), streams: this.heldBy(address) + 1 };
    return this.#leastWorth((holder, progress) => yields(holder, progress, newcomer));
  }

  /**
   * Chooses a connection to evict from those that `mayGo` allows. It prefers idle connections, then those that the
   * fence is buffering, then those that it is forwarding (PROGRESS). In a tie, it chooses the peer with the lowest
   * priority (`rankOf`), and then the oldest connection.
   */
  #leastWorth(mayGo: (holder: Holder, progress: SlotProgress) => boolean): Slot<C> | undefined {
    let found: Slot<C> | undefined;
    let least = Number.POSITIVE_INFINITY;
    let left = SEARCHED_MAX;
    for (let slot = this.#open.first; slot !== undefined && least > 0 && left-- > 0; slot = slot.after) {
      const progress = slot.connection.progress();
      const worth = progress * RANKS + rankOf(slot.holder);
      if (worth < least && mayGo(slot.holder, progress)) {
        found = slot;
        least = worth;
      }
    }
    return found;
  }
}

function yields(holder: Holder, progress: SlotProgress, newcomer: Holder): boolean {
  const lead = rankOf(newcomer) - rankOf(holder);
  if (lead > 0 || (lead === 0 && progress !== PROGRESS.passing)) return true;
  // At this point, the priority of `newcomer` is not high enough to evict the connection of `holder`. There is one
  // exception: `holder` has more than USUAL_STREAMS connections, and `newcomer` does not. A new member counts as
  // unknown until the fence has read its label. So without the exception, a few trusted peers could use up all slots
  // and lock that member out. An unknown peer may use the exception only to evict an idle connection.
  return holdsMany(holder) && !holdsMany(newcomer) && (progress === PROGRESS.idle || newcomer.trust !== TRUST.unknown);
}

/**
 * Returns a peer's priority, based on its trust level and its number of connections. Allowlists often cover a whole
 * network, so a member and a flooding peer may have the same trust level. The flooding peer has more connections, so it
 * ranks lower.
 */
function rankOf(holder: Holder): number {
  return 2 * holder.trust + (holdsMany(holder) ? 0 : 1);
}

function holdsMany({ streams }: Holder): boolean {
  return streams > USUAL_STREAMS;
}

function trustOf(view: number): number {
  if ((view & VIEW.proven) !== 0) return TRUST.proven;
  return (view & (VIEW.admitted | VIEW.foreign)) === VIEW.admitted ? TRUST.admitted : TRUST.unknown;
}

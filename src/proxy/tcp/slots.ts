/** The open connections of one direction, and which of them is closed for a new one when a limit is reached. */
import { VIEW } from '../../core/policy/decide.ts';
import { LinkedList, type Listed } from '../collections.ts';

/** How far a connection has come. `idle`: its header is not finished, or it was rejected. `held`: the fence waits for more of it. */
export const PROGRESS = { idle: 0, held: 1, passing: 2 } as const;
export type Progress = (typeof PROGRESS)[keyof typeof PROGRESS];

/** How well a peer is known. `proven`: it lately showed the own label. */
const TRUST = { unknown: 0, admitted: 1, proven: 2 } as const;
/** Each degree of trust has two ranks (`rankOf`). */
const RANKS = 6;

/** A member needs no more connections at once: a push/pull, a ping, and dskit's three writers of packets. */
const USUAL_STREAMS = 8;

/** Only so many of the oldest connections are looked at, because in a flood that is done for each new one. */
const SEARCHED_MAX = 4_096;

interface Holder {
  readonly address: string;
  /** As of its latest connection. */
  trust: number;
  streams: number;
}

export interface Slot<C> extends Listed<Slot<C>> {
  readonly connection: C;
  readonly holder: Holder;
}

/** `view` is always the number of a PeerView. */
export class Slots<C extends { progress(): Progress }> {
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

  /** The oldest idle connection of an address. Behind NAT, a member shares its address with whoever opened that one. */
  idleOf(address: string): Slot<C> | undefined {
    const own = this.#holders.get(address);
    return this.#leastWorth((holder, progress) => holder === own && progress === PROGRESS.idle);
  }

  /** Returns the connection to close for a new one of `address`, or undefined if all open ones have priority. */
  yieldingTo(address: string, view: number): Slot<C> | undefined {
    const newcomer = { address, trust: trustOf(view), streams: this.heldBy(address) + 1 };
    return this.#leastWorth((holder, progress) => yields(holder, progress, newcomer));
  }

  /** Among the connections that `mayGo` allows, returns the one with the least progress, then the lowest rank, then the oldest. */
  #leastWorth(mayGo: (holder: Holder, progress: Progress) => boolean): Slot<C> | undefined {
    let found: Slot<C> | undefined;
    let least = Number.POSITIVE_INFINITY;
    let left = SEARCHED_MAX;
    for (let slot = this.#open.first; slot !== undefined && least > 0 && left-- > 0; slot = slot.after) {
      const progress = slot.connection.progress();
      const worth = progress * RANKS + rankOf(slot.holder);
      if (worth < least && mayGo(slot.holder, progress)) [found, least] = [slot, worth];
    }
    return found;
  }
}

function yields(holder: Holder, progress: Progress, newcomer: Holder): boolean {
  const lead = rankOf(newcomer) - rankOf(holder);
  if (lead > 0 || (lead === 0 && progress !== PROGRESS.passing)) return true;
  // Not even proven peers may take all the room. An unknown peer may be a new member whose label is yet to be read.
  return holdsMany(holder) && !holdsMany(newcomer) && (progress === PROGRESS.idle || newcomer.trust !== TRUST.unknown);
}

/**
 * Admission rules often name a whole network, so a member and a peer that floods may have the same trust. The one that floods has more
 * connections.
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

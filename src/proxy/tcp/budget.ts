/**
 * Memory budgets that the streams of one direction share. If a budget is full, a stream waits for capacity. The stream
 * is refused only if that wait times out.
 */
import { LinkedList, type Listed } from '../collections.ts';

/**
 * The streams of one peer may together use a quarter of a budget, so that one peer cannot starve the others. If a peer
 * has only one stream, that stream may use more than a quarter.
 */
const PEERS_TO_FILL = 4;

/** The approximate memory overhead of a buffered chunk. It is counted because a stream may arrive byte by byte. */
const CHUNK_OVERHEAD_BYTES = 512;

/** One stream's share of a HoldBudget. */
export interface HoldClaim {
  /** Accounts for buffered bytes. Returns false if the caller must stop reading until `onRoom` is called. */
  take(bytes: number): boolean;
  /** Returns all of the claim's bytes to the budget. Safe to call repeatedly. */
  release(): void;
}

/**
 * The fence buffers some streams so that it can check them before it forwards them. This budget limits the total of
 * buffered bytes. If several incomplete streams filled the budget, none of them could finish. So the budget reserves
 * capacity for one whole stream, and only one stream at a time may use that reserve. Each stream may exceed the budget
 * by one read. Once a peer's streams use a quarter of the unreserved capacity, they proceed one at a time.
 */
export class HoldBudget {
  readonly #sharedBytes: number;
  /** The open claims, in order of arrival. */
  readonly #claims = new LinkedList<Claim>();
  #waiting = 0;
  readonly #ofPeer = new PeerSums();
  #reserveUser: Claim | undefined;
  #used = 0;

  /** `streamBytes` is the most that one stream buffers. The stream enforces that limit itself. */
  constructor(totalBytes: number, streamBytes: number) {
    this.#sharedBytes = totalBytes - streamBytes;
  }

  /**
   * Creates a claim whose bytes count towards the share of `peer`. Each time that `take` returns false, `onRoom` is
   * called once, as soon as there is capacity.
   */
  claim(peer: string, onRoom: () => void): HoldClaim {
    const claim = new Claim(this, peer, onRoom);
    this.#claims.append(claim);
    return claim;
  }

  take(claim: Claim, bytes: number): boolean {
    if (!claim.linked) return true;
    this.#count(claim, bytes);
    const hasRoom = this.#hasRoom(claim);
    if (!hasRoom) this.#reserveUser ??= claim;
    this.#setWaiting(claim, !hasRoom && this.#reserveUser !== claim);
    return !claim.waiting;
  }

  release(claim: Claim): void {
    if (!claim.linked) return;
    this.#claims.remove(claim);
    this.#setWaiting(claim, false);
    this.#count(claim, -claim.bytes);
    if (this.#reserveUser === claim) this.#reserveUser = undefined;
    this.#wake();
  }

  used(): number {
    return this.#used;
  }

  #count(claim: Claim, bytes: number): void {
    claim.bytes += bytes;
    this.#used += bytes;
    this.#ofPeer.add(claim.peer, bytes);
  }

  #hasRoom(claim: Claim): boolean {
    return this.#used < this.#sharedBytes && this.#isWithinShare(claim);
  }

  /** Whether the peer's streams are within their share, or this is the peer's only stream. */
  #isWithinShare({ peer, bytes }: Claim): boolean {
    const ofPeer = this.#ofPeer.get(peer);
    return ofPeer === bytes || ofPeer < this.#sharedBytes / PEERS_TO_FILL;
  }

  #setWaiting(claim: Claim, waiting: boolean): void {
    if (claim.waiting === waiting) return;
    claim.waiting = waiting;
    this.#waiting += waiting ? 1 : -1;
  }

  #wake(): void {
    let next: Claim | undefined;
    for (const claim of this.#waitingClaims()) {
      if (!claim.waiting) continue;
      if (this.#hasRoom(claim)) this.#resume(claim);
      else if (next === undefined || (!this.#isWithinShare(next) && this.#isWithinShare(claim))) next = claim;
    }
    // `next` is the oldest waiting stream whose peer is within its share of the budget. If there is none, it is the
    // oldest waiting stream. Give it the reserve, unless a callback in the loop above has released `next` or taken the
    // reserve.
    if (next?.waiting !== true || this.#reserveUser !== undefined) return;
    this.#reserveUser = next;
    this.#resume(next);
  }

  /** Returns a copy, because resumed streams may add and release claims during the iteration. */
  #waitingClaims(): readonly Claim[] {
    const out: Claim[] = [];
    if (this.#waiting === 0) return out;
    for (let claim = this.#claims.first; claim !== undefined; claim = claim.after) if (claim.waiting) out.push(claim);
    return out;
  }

  #resume(claim: Claim): void {
    this.#setWaiting(claim, false);
    claim.onRoom();
  }
}

class Claim implements HoldClaim, Listed<Claim> {
  readonly #budget: HoldBudget;
  readonly peer: string;
  readonly onRoom: () => void;
  bytes = 0;
  waiting = false;
  /** True until the claim is released. */
  linked = false;
  before: Claim | undefined;
  after: Claim | undefined;

  constructor(budget: HoldBudget, peer: string, onRoom: () => void) {
    this.#budget = budget;
    this.peer = peer;
    this.onRoom = onRoom;
  }

  take(bytes: number): boolean {
    return this.#budget.take(this, bytes);
  }

  release(): void {
    this.#budget.release(this);
  }
}

/** Returns how many bytes of a HoldBudget a chunk uses, including its overhead. */
export function weightOf(chunk: Uint8Array): number {
  return chunk.length + CHUNK_OVERHEAD_BYTES;
}

/** Byte totals per peer. An entry is deleted when it reaches 0. */
class PeerSums {
  readonly #sums = new Map<string, number>();

  get(peer: string): number {
    return this.#sums.get(peer) ?? 0;
  }

  add(peer: string, bytes: number): void {
    const sum = this.get(peer) + bytes;
    if (sum === 0) this.#sums.delete(peer);
    else this.#sums.set(peer, sum);
  }
}

/** One stream's share of an AnnouncedBudget. */
export interface AnnouncedClaim {
  /** Releases the bytes, or cancels the wait for them. Safe to call repeatedly. */
  release(): void;
}

const NOTHING_ANNOUNCED: AnnouncedClaim = { release: () => undefined };

/**
 * Limits the memory that memberlist allocates for the streams that it is receiving. A message declares counts and
 * lengths, and memberlist allocates memory according to those numbers (see StreamShield). When capacity becomes free,
 * it goes to the oldest waiting stream that fits. Each peer may use only a share of the budget.
 */
export class AnnouncedBudget {
  readonly #totalBytes: number;
  readonly #waiting = new Set<{ readonly peer: string; readonly bytes: number; readonly onRoom: () => void }>();
  readonly #ofPeer = new PeerSums();
  #used = 0;

  constructor(totalBytes: number) {
    this.#totalBytes = totalBytes;
  }

  /**
   * Calls `onRoom` as soon as there is capacity for `bytes`, possibly synchronously. Returns undefined if `bytes`
   * exceeds the whole budget.
   */
  claim(peer: string, bytes: number, onRoom: () => void): AnnouncedClaim | undefined {
    if (bytes > this.#totalBytes) return undefined;
    if (bytes === 0) {
      onRoom();
      return NOTHING_ANNOUNCED;
    }
    const request = { peer, bytes, onRoom };
    let released = false;
    const release = (): void => {
      if (released) return;
      released = true;
      if (this.#waiting.delete(request)) return;
      this.#count(peer, -bytes);
      this.#wake();
    };
    if (this.#fits(peer, bytes)) {
      this.#count(peer, bytes);
      onRoom();
    } else this.#waiting.add(request);
    return { release };
  }

  used(): number {
    return this.#used;
  }

  #count(peer: string, bytes: number): void {
    this.#used += bytes;
    this.#ofPeer.add(peer, bytes);
  }

  #fits(peer: string, bytes: number): boolean {
    const ofPeer = this.#ofPeer.get(peer);
    return (
      this.#used + bytes <= this.#totalBytes && (ofPeer === 0 || ofPeer + bytes <= this.#totalBytes / PEERS_TO_FILL)
    );
  }

  #wake(): void {
    for (const request of this.#waiting) {
      if (!this.#fits(request.peer, request.bytes)) continue;
      this.#waiting.delete(request);
      this.#count(request.peer, request.bytes);
      request.onRoom();
    }
  }
}

export interface StreamBudgets {
  readonly held: HoldBudget;
  readonly announced: AnnouncedBudget;
  /** The budget for dskit packets that are buffered only for inspection. Rejected streams have a separate budget. */
  readonly watched: HoldBudget;
  readonly watchedRejected: HoldBudget;
}

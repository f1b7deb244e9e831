/**
 * The peer table records which cluster labels each peer has sent, and the destinations of our own frames. The table has
 * a fixed size, its entries expire, and all threads share it (peer-records.ts).
 *
 * Callers must record only evidence that a single spoofed datagram cannot fake. A completed TCP handshake qualifies. So
 * does a datagram that has our label and responds to one that we sent.
 *
 * There is one exception. The table counts unlabelled frames from allowlisted peers even if they may be spoofed,
 * because at worst they stop the ring from advancing to `enforce`.
 */
import { formatAddress } from '../protocol/address.ts';
import { ANSWER_WINDOW_MS, FIELD, type ReadTime, RecordRef, Records, recordsBytes, slotsFor } from './peer-records.ts';

export interface PeerTableOptions {
  /** The expected number of peers, which determines the table's size. */
  readonly peers: number;
  /** How long evidence of our own label stays valid. */
  readonly windowMs: number;
  /**
   * How long evidence of a foreign label stays valid. This is only a few seconds, because the address may be reassigned
   * to a member of our ring.
   */
  readonly foreignMs: number;
}

/** The label that a peer sent. */
export type SentLabel = 'own' | 'none' | 'foreign';

/** A decoded record. A time of 0 means never. */
export interface PeerRecord {
  readonly address: string;
  /**
   * There are two kinds of record. If `port` is 0, the record says which cluster labels the address sent. Otherwise the
   * record says when we last sent a frame to this address and port.
   */
  readonly port: number;
  readonly proven: boolean;
  readonly foreign: boolean;
  readonly ambiguous: boolean;
  readonly lastOwnMs: number;
  readonly lastNoneMs: number;
  readonly lastForeignMs: number;
  readonly lastSentMs: number;
  /**
   * Counts the unlabelled frames from the peer, including any that were spoofed. If no such frame arrives for
   * `windowMs`, this becomes undefined and the count restarts. It is also undefined before the first such frame.
   */
  readonly unlabelled: { readonly count: number; readonly sinceMs: number; readonly lastMs: number } | undefined;
}

/** What the table currently knows about an address, based on the cluster labels that the address has sent. */
interface Memory {
  /** The address sent our label within `windowMs`, and no foreign label since. */
  readonly proven: boolean;
  /** The address sent a foreign label within `foreignMs`, and has not sent ours since. */
  readonly foreign: boolean;
  /** The address switched between our label and a foreign one more than once, so several members share it. */
  readonly ambiguous: boolean;
}

/** All addresses are 16 bytes long. */
export interface PeerTable {
  /** For a peer that sends many frames. The handle keeps `address`, so the caller must not modify it. */
  handle(address: Uint8Array, port: number): PeerHandle;
  recall(address: Uint8Array, nowMs: number): Memory;
  /** Returns when the address last sent our label, or 0 if never. */
  ownLabelMs(address: Uint8Array): number;
  /** Returns the time of the last call of `PeerHandle.heard` for the address, or 0 if there was none. */
  heardMs(address: Uint8Array): number;
  /** Records the label of a frame that cannot be spoofed. */
  learn(address: Uint8Array, evidence: SentLabel, nowMs: number): void;
  /**
   * Restores the time at which the address last sent our label, as saved before the fence restarted. If the table
   * already has a later time, the later time stays.
   */
  restore(address: Uint8Array, ownMs: number, nowMs: number): void;
  sent(address: Uint8Array, port: number, nowMs: number): void;
  /**
   * Counts an unlabelled frame, spoofed or not. Call it only for allowlisted peers, so that unknown peers cannot fill
   * the table.
   */
  unlabelled(address: Uint8Array, nowMs: number): void;
  /** Forgets that the address sent a foreign label. Call it when DNS newly lists the address. */
  clearForeign(address: Uint8Array, nowMs: number): void;
  /**
   * Whether a frame was sent to the address and port within ANSWER_WINDOW_MS, so that a datagram from there may be the
   * response.
   */
  expectsAnswer(address: Uint8Array, port: number, nowMs: number): boolean;
  /** Whether we sent a frame to the address and port within `windowMs`. */
  sentTo(address: Uint8Array, port: number, nowMs: number): boolean;
  /**
   * Returns copies of all records that have not expired. If `only` is `addresses`, returns only the records of which
   * cluster labels each address sent. This omits the records of where we sent frames, which are numerous when the app
   * answers a flood.
   */
  records(nowMs: number, only?: 'addresses'): PeerRecord[];
  /** How often the table has evicted an unexpired record or failed to store a new one. */
  evictions(): number;
  /**
   * Returns the time at which the table last evicted a member's record, or 0 if it never has. No evidence about a
   * member has been lost since then. Evictions of unknown peers do not count.
   */
  lastLossMs(): number;
}

export function peerTableBytes(peers: number): number {
  return recordsBytes(slotsFor(peers));
}

/**
 * Creates a table over `buffer`, which must have the size peerTableBytes and start out zeroed. Each thread creates its
 * own table over the same buffer.
 */
export function createPeerTable(buffer: ArrayBufferLike, options: PeerTableOptions): PeerTable {
  const { peers, windowMs, foreignMs } = options;
  const records = new Records(buffer, slotsFor(peers), { windowMs, foreignMs });
  const handle = (address: Uint8Array, port: number) => new PeerHandle(records, options, address, port);
  const timeOf = (address: Uint8Array, field: typeof FIELD.own | typeof FIELD.heard): number => {
    const slot = records.find(new RecordRef(address, 0));
    return slot < 0 ? 0 : records.time(slot, field);
  };
  return {
    handle,
    recall: (address, nowMs) => memoryOf(handle(address, 0).memory(nowMs)),
    ownLabelMs: (address) => timeOf(address, FIELD.own),
    heardMs: (address) => timeOf(address, FIELD.heard),
    learn: (address, evidence, nowMs) => handle(address, 0).learn(evidence, nowMs),
    restore(address, ownMs, nowMs) {
      const slot = records.open(new RecordRef(address, 0), nowMs, 'member');
      if (slot < 0) return;
      records.stamp(slot, FIELD.own, Math.max(ownMs, records.time(slot, FIELD.own)));
      records.close();
    },
    sent: (address, port, nowMs) => handle(address, port).sent(nowMs),
    unlabelled: (address, nowMs) => handle(address, 0).unlabelled(nowMs),
    expectsAnswer: (address, port, nowMs) => handle(address, port).expectsAnswer(nowMs),
    sentTo: (address, port, nowMs) => handle(address, port).sentTo(nowMs),
    clearForeign(address, nowMs) {
      const place = new RecordRef(address, 0);
      const found = records.find(place);
      // Do not make a record only to clear it.
      if (found < 0 || records.time(found, FIELD.foreign) === 0) return;
      const slot = records.open(place, nowMs, 'unknown');
      if (slot < 0) return;
      records.stamp(slot, FIELD.foreign, 0);
      // Two switches between our label and a foreign one would mark the address as shared. The address was reassigned,
      // so forget any earlier switch.
      records.stamp(slot, FIELD.switched, 0);
      records.close();
    },
    records: (nowMs, only) =>
      records.all(nowMs, only === undefined, (key, time) => {
        const bits = memoryBits(
          time(FIELD.own),
          time(FIELD.foreign),
          time(FIELD.ambiguous),
          nowMs,
          windowMs,
          foreignMs,
        );
        const { proven, foreign, ambiguous } = memoryOf(bits);
        return {
          address: formatAddress(key.address),
          port: key.port,
          proven,
          foreign,
          ambiguous,
          lastOwnMs: time(FIELD.own),
          lastNoneMs: time(FIELD.none),
          lastForeignMs: time(FIELD.foreign),
          lastSentMs: time(FIELD.sent),
          unlabelled: unlabelledOf(time, nowMs, windowMs),
        };
      }),
    evictions: () => records.evictions(),
    lastLossMs: () => records.lastLossMs(),
  };
}

function unlabelledOf(time: ReadTime, nowMs: number, windowMs: number): PeerRecord['unlabelled'] {
  const lastMs = time(FIELD.unlabelled);
  if (lastMs === 0 || nowMs - lastMs > windowMs) return undefined;
  return { count: time(FIELD.unlabelledCount), sinceMs: time(FIELD.unlabelledSince), lastMs };
}

function memoryOf(bits: number): Memory {
  return {
    proven: (bits & MEMORY.proven) !== 0,
    foreign: (bits & MEMORY.foreign) !== 0,
    ambiguous: (bits & MEMORY.ambiguous) !== 0,
  };
}

/** A read must be repeated if another thread reuses the record for a different peer meanwhile. */
const MEMORY_TRIES_MAX = 4;

/** One bit flag for each field of the `Memory` interface. */
export const MEMORY = { proven: 1, foreign: 2, ambiguous: 4 } as const;

/**
 * A timestamp younger than this is not updated, so that a busy peer does not cost a write for every frame. Evidence may
 * therefore expire early by up to this long, but never by more than 1% of its lifetime.
 */
export const STAMP_FRESH_MS = 100;

function memoryBits(
  own: number,
  foreign: number,
  ambiguousAt: number,
  nowMs: number,
  windowMs: number,
  foreignMs: number,
): number {
  const ownLately = own > 0 && nowMs - own <= windowMs;
  if (ambiguousAt > 0 && nowMs - ambiguousAt <= windowMs) return MEMORY.ambiguous | (ownLately ? MEMORY.proven : 0);
  if (ownLately && own >= foreign) return MEMORY.proven;
  return foreign > own && nowMs - foreign <= foreignMs ? MEMORY.foreign : 0;
}

/**
 * Offers PeerTable's queries and updates for one address and port. It remembers where the peer's records are in the
 * table, so it need not search for them on every frame. It allocates nothing, and takes the lock only to write. A
 * handle belongs to one thread.
 */
export class PeerHandle {
  readonly #records: Records;
  readonly #windowMs: number;
  readonly #foreignMs: number;
  readonly #freshMs: number;
  readonly #evidence: RecordRef;
  readonly #port: RecordRef;

  constructor(records: Records, { windowMs, foreignMs }: PeerTableOptions, address: Uint8Array, port: number) {
    this.#records = records;
    this.#windowMs = windowMs;
    this.#foreignMs = foreignMs;
    this.#freshMs = Math.min(STAMP_FRESH_MS, windowMs / 100);
    this.#evidence = new RecordRef(address, 0);
    this.#port = port === 0 ? this.#evidence : new RecordRef(address, port);
  }

  /** Returns what is remembered about the address, as a combination of the `MEMORY` flags. */
  memory(nowMs: number): number {
    const records = this.#records;
    const place = this.#evidence;
    for (let tries = 0; tries < MEMORY_TRIES_MAX; tries++) {
      const slot = records.find(place);
      if (slot < 0) return 0;
      const own = records.time(slot, FIELD.own);
      const foreign = records.time(slot, FIELD.foreign);
      const ambiguous = records.time(slot, FIELD.ambiguous);
      if (records.holds(place)) return memoryBits(own, foreign, ambiguous, nowMs, this.#windowMs, this.#foreignMs);
    }
    return 0;
  }

  learn(evidence: SentLabel, nowMs: number): void {
    const records = this.#records;
    if (evidence === 'own' && this.#isFreshlyOwn(nowMs)) return;
    const slot = records.open(this.#evidence, nowMs, evidence === 'own' ? 'proven' : 'unknown');
    if (slot < 0) return;
    if (evidence !== 'none') noteSwitch(records, slot, evidence, nowMs, this.#windowMs);
    records.stamp(slot, FIELD[evidence], nowMs);
    records.close();
  }

  sent(nowMs: number): void {
    const records = this.#records;
    const found = records.find(this.#port);
    // Another thread may just have reused the record for a different peer, and this read does not check for that with
    // `records.holds`. At worst we skip one write by mistake, and the next frame does the write.
    const sentAt = found < 0 ? 0 : records.time(found, FIELD.sent);
    if (sentAt > 0 && nowMs - sentAt < this.#freshMs) return;
    const slot = records.open(this.#port, nowMs, 'unknown');
    if (slot < 0) return;
    records.stamp(slot, FIELD.sent, nowMs);
    records.close();
  }

  unlabelled(nowMs: number): void {
    const records = this.#records;
    const slot = records.open(this.#evidence, nowMs, 'member');
    if (slot < 0) return;
    const goesOn = nowMs - records.time(slot, FIELD.unlabelled) <= this.#windowMs;
    if (!goesOn) records.stamp(slot, FIELD.unlabelledSince, nowMs);
    records.stamp(slot, FIELD.unlabelledCount, goesOn ? records.time(slot, FIELD.unlabelledCount) + 1 : 1);
    records.stamp(slot, FIELD.unlabelled, nowMs);
    records.close();
  }

  /** Records that the peer's gossip arrives as it does from a healthy member. It creates no record. */
  heard(nowMs: number): void {
    const records = this.#records;
    const found = records.find(this.#evidence);
    if (found < 0 || nowMs - records.time(found, FIELD.heard) < this.#freshMs) return;
    const slot = records.open(this.#evidence, nowMs, 'unknown');
    if (slot < 0) return;
    records.stamp(slot, FIELD.heard, nowMs);
    records.close();
  }

  expectsAnswer(nowMs: number): boolean {
    return this.#sentWithin(ANSWER_WINDOW_MS, nowMs);
  }

  sentTo(nowMs: number): boolean {
    return this.#sentWithin(this.#windowMs, nowMs);
  }

  #sentWithin(spanMs: number, nowMs: number): boolean {
    const records = this.#records;
    const place = this.#port;
    const slot = records.find(place);
    if (slot < 0) return false;
    const sentAt = records.time(slot, FIELD.sent);
    return sentAt > 0 && nowMs - sentAt <= spanMs && records.holds(place);
  }

  /**
   * Whether the record shows our label from moments ago, and no foreign label since. If so, writing our label again
   * would change nothing.
   */
  #isFreshlyOwn(nowMs: number): boolean {
    const records = this.#records;
    const slot = records.find(this.#evidence);
    if (slot < 0) return false;
    const own = records.time(slot, FIELD.own);
    return own > 0 && nowMs - own < this.#freshMs && own >= records.time(slot, FIELD.foreign);
  }
}

/**
 * Records that an address has switched between our cluster label and a foreign one. One switch means that the address
 * was reused. Two switches within `windowMs` mean that two members share the address, through NAT or a host network.
 */
function noteSwitch(
  records: Records,
  slot: number,
  evidence: 'own' | 'foreign',
  nowMs: number,
  windowMs: number,
): void {
  const same = records.time(slot, FIELD[evidence]);
  const other = records.time(slot, evidence === 'own' ? FIELD.foreign : FIELD.own);
  if (other === 0 || other <= same || nowMs - other > windowMs) return;
  const switched = records.time(slot, FIELD.switched);
  if (switched > 0 && nowMs - switched <= windowMs) records.stamp(slot, FIELD.ambiguous, nowMs);
  records.stamp(slot, FIELD.switched, nowMs);
}

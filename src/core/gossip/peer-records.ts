/**
 * The store under the peer table: records of times, found by address and port, in a buffer that several threads share.
 *
 * Layout: a header of HEADER_BYTES (lock i32, evictions i32, last loss f64, keys given i32), records of RECORD_BYTES, and a bit for each
 * record that was ever used (UsedSlots). A record:
 *   0 seq i32 (odd while the key changes) · 4 port+1 i32 (0 = empty) · 8 address[16] · 24 nine doubles (FIELD)
 *
 * A key belongs to a bucket of WAYS slots. Writers hold the lock, so no record changes its key between being found and being written.
 * Readers take no lock: a time is a single store, and an unchanged `seq` shows that the record kept its key while it was read.
 */
import { ADDRESS_BYTES } from '../protocol/address.ts';

const HEADER_BYTES = 64;
const RECORD_BYTES = 96;
const WAYS = 8;
const LOCK_INT = 0;
const EVICTIONS = 1;
/** An offset in doubles, unlike its neighbours. */
const LOST_AT = 1;
/** How often a slot was given a new key: while this does not change, a key that was not found is still not there. */
const KEYS_GIVEN = 4;
const RECORD_INTS = RECORD_BYTES / 4;
const RECORD_DOUBLES = RECORD_BYTES / 8;
const PORT_INT = 1;
const ADDRESS_AT = 8;

/** How often a reader starts again when its slot is given another key meanwhile. */
const READ_TRIES_MAX = 4;

/** The kind of peer that a record is written for. Only a proven peer displaces a proven one. Losing an unknown peer's record is harmless. */
type Writer = 'unknown' | 'member' | 'proven';

/** A copy of a record's key. */
interface RecordKey {
  readonly address: Uint8Array;
  readonly port: number;
}

/** How many slots `peers` need: two each, for the address and for a port, and as many again because buckets fill unevenly. */
export function slotsFor(peers: number): number {
  let slots = WAYS;
  while (slots < peers * 4) slots *= 2;
  return slots;
}

/** Bytes of a buffer of `slots`. */
export function recordsBytes(slots: number): number {
  return HEADER_BYTES + slots * RECORD_BYTES + usedSlotsBytes(slots);
}

/** One thread's view of the records in a buffer (recordsBytes, zeroed). */
export class Records {
  readonly #slots: number;
  readonly #life: RecordLife;
  readonly #header: Int32Array;
  readonly #headerDoubles: Float64Array;
  readonly #ints: Int32Array;
  readonly #doubles: Float64Array;
  readonly #bytes: Uint8Array;
  readonly #used: UsedSlots;
  /** The slot that `#time` reads: one closure for all, so that a frame allocates none. */
  #current = 0;
  readonly #time: ReadTime = (field) => this.time(this.#current, field);
  /** The lock's token, while it is held. */
  #token = 0;

  constructor(buffer: ArrayBufferLike, slots: number, life: RecordLife) {
    this.#slots = slots;
    this.#life = life;
    this.#header = new Int32Array(buffer, 0, HEADER_BYTES / 4);
    this.#headerDoubles = new Float64Array(buffer, 0, HEADER_BYTES / 8);
    this.#ints = new Int32Array(buffer, HEADER_BYTES, slots * RECORD_INTS);
    this.#doubles = new Float64Array(buffer, HEADER_BYTES, slots * RECORD_DOUBLES);
    this.#bytes = new Uint8Array(buffer, HEADER_BYTES, slots * RECORD_BYTES);
    this.#used = new UsedSlots(buffer, HEADER_BYTES + slots * RECORD_BYTES, slots);
  }

  /** The record's slot; -1 when there is none, or when its key is just changing. Ask `holds` after reading whether what was read is valid. */
  find(place: RecordRef): number {
    const { slot, stamp } = place;
    // Plain loads, because every frame comes here. They may miss a change of just now, which `holds` sees.
    if (slot >= 0) return this.#ints[slot * RECORD_INTS] === stamp ? slot : this.#locate(place);
    return slot === -1 && this.#header[KEYS_GIVEN] === stamp ? -1 : this.#locate(place);
  }

  /** Whether the record that was found last still has this key, so that what was read since belongs to it. */
  holds({ slot, stamp }: RecordRef): boolean {
    return this.#unchanged(slot, stamp);
  }

  time(slot: number, field: TimeField): number {
    return this.#doubles[slot * RECORD_DOUBLES + field] as number;
  }

  /** Writes a time of the record in `slot`, which must be open. */
  stamp(slot: number, field: TimeField, ms: number): void {
    this.#doubles[slot * RECORD_DOUBLES + field] = ms;
  }

  /** Finds or makes the record, and locks the table until `close`. -1: there was no room, which is counted, and nothing is open. */
  open(place: RecordRef, nowMs: number, by: Writer): number {
    this.#token = takeLock(this.#header, LOCK_INT, nowMs);
    if (this.#token === 0) {
      this.#countLoss(by !== 'unknown', nowMs);
      return -1;
    }
    const slot = this.#claim(place, nowMs, by);
    if (slot < 0) this.close();
    return slot;
  }

  close(): void {
    releaseLock(this.#header, LOCK_INT, this.#token);
  }

  /** Maps every record that has not expired; without `withPorts` only those about an address. */
  all<V>(nowMs: number, withPorts: boolean, view: (key: RecordKey, time: ReadTime) => V): V[] {
    const out: V[] = [];
    this.#used.each((slot) => {
      const before = this.#seq(slot);
      const port = Atomics.load(this.#ints, slot * RECORD_INTS + PORT_INT) - 1;
      if ((port !== 0 && !withPorts) || this.#worth(slot, nowMs) <= 0) return;
      const at = slot * RECORD_BYTES + ADDRESS_AT;
      const seen = view({ address: this.#bytes.slice(at, at + ADDRESS_BYTES), port }, this.#time);
      if (this.#unchanged(slot, before)) out.push(seen);
    });
    return out;
  }

  /** Records that were dropped before they expired, and ones that found no room. */
  evictions(): number {
    return Atomics.load(this.#header, EVICTIONS) >>> 0;
  }

  /** When a record was last lost that was more than an unknown peer's; 0: never. */
  lastLossMs(): number {
    return this.#headerDoubles[LOST_AT] as number;
  }

  #countLoss(matters: boolean, nowMs: number): void {
    Atomics.add(this.#header, EVICTIONS, 1);
    if (matters) this.#headerDoubles[LOST_AT] = nowMs;
  }

  #seq(slot: number): number {
    return Atomics.load(this.#ints, slot * RECORD_INTS);
  }

  /** Whether the slot kept its key since `before` was read. */
  #unchanged(slot: number, before: number): boolean {
    // A read-modify-write, because weakly ordered CPUs could serve a plain load before the loads of key and times.
    return before % 2 === 0 && Atomics.add(this.#ints, slot * RECORD_INTS, 0) === before;
  }

  #hasKey(slot: number, address: Uint8Array, port: number): boolean {
    if (Atomics.load(this.#ints, slot * RECORD_INTS + PORT_INT) !== port + 1) return false;
    const at = slot * RECORD_BYTES + ADDRESS_AT;
    for (let i = 0; i < ADDRESS_BYTES; i++) if (this.#bytes[at + i] !== address[i]) return false;
    return true;
  }

  /** Searches the bucket, and keeps the result in `place`. */
  #locate(place: RecordRef): number {
    const { address, port } = place;
    for (let tries = 0; tries < READ_TRIES_MAX; tries++) {
      const given = Atomics.load(this.#header, KEYS_GIVEN);
      const slot = this.#slotOf(address, port);
      if (slot < 0) {
        place.slot = -1;
        place.stamp = given;
        return -1;
      }
      const seq = this.#seq(slot);
      if (!this.#hasKey(slot, address, port) || !this.#unchanged(slot, seq)) continue;
      place.slot = slot;
      place.stamp = seq;
      return slot;
    }
    place.slot = -2;
    return -1;
  }

  #slotOf(address: Uint8Array, port: number): number {
    const first = bucketOf(address, port, this.#slots);
    for (let slot = first; slot < first + WAYS; slot++) if (this.#hasKey(slot, address, port)) return slot;
    return -1;
  }

  /** worthOf the slot's record; -1 for a free slot. */
  #worth(slot: number, nowMs: number): number {
    if (Atomics.load(this.#ints, slot * RECORD_INTS + PORT_INT) === 0) return -1;
    this.#current = slot;
    return worthOf(this.#time, nowMs, this.#life);
  }

  /** Returns the key's slot. If it has none, it takes that of the least valuable record; -1 if there is no room. The lock must be held. */
  #claim(place: RecordRef, nowMs: number, by: Writer): number {
    const { address, port } = place;
    if (place.slot >= 0 && this.#seq(place.slot) === place.stamp) return place.slot;
    const found = this.#slotOf(address, port);
    if (found >= 0) {
      // Odd although we hold the lock: a thread ended while it wrote this key.
      if (this.#seq(found) % 2 !== 0) this.#rekey(found, address, port);
      return found;
    }
    let victim = bucketOf(address, port, this.#slots);
    let least = this.#worth(victim, nowMs);
    for (let slot = victim + 1, end = victim + WAYS; slot < end; slot++) {
      const value = this.#worth(slot, nowMs);
      if (value < least) [victim, least] = [slot, value];
    }
    const refused = least >= PROVEN && by !== 'proven';
    if (least > 0) this.#countLoss(refused ? by !== 'unknown' : least >= UNLABELLED, nowMs);
    if (refused) return -1;
    this.#rekey(victim, address, port);
    return victim;
  }

  /** Gives a slot a new key. The lock must be held. The stores are atomic, so that the zeroed times are visible before the key. */
  #rekey(slot: number, address: Uint8Array, port: number): void {
    const at = slot * RECORD_INTS;
    this.#used.add(slot);
    const odd = this.#seq(slot) | 1;
    Atomics.store(this.#ints, at, odd);
    this.#doubles.fill(0, slot * RECORD_DOUBLES + FIELD.own, (slot + 1) * RECORD_DOUBLES);
    const key = slot * RECORD_BYTES + ADDRESS_AT;
    for (let i = 0; i < ADDRESS_BYTES; i++) Atomics.store(this.#bytes, key + i, address[i] ?? 0);
    Atomics.store(this.#ints, at + PORT_INT, port + 1);
    Atomics.store(this.#ints, at, odd + 1);
    // Last, so that a reader that found nothing before searches again.
    Atomics.add(this.#header, KEYS_GIVEN, 1);
  }
}

/** FNV-1a over the key; the first slot of its bucket. */
function bucketOf(address: Uint8Array, port: number, slots: number): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < ADDRESS_BYTES; i++) hash = Math.imul(hash ^ (address[i] as number), 0x01000193);
  hash = Math.imul(hash ^ (port & 0xff), 0x01000193);
  hash = Math.imul(hash ^ (port >> 8), 0x01000193);
  hash ^= hash >>> 15;
  return (hash & (slots / WAYS - 1)) * WAYS;
}

/** Where a record's times are, and one count, in doubles from its start. */
export const FIELD = {
  own: 3,
  foreign: 4,
  none: 5,
  sent: 6,
  switched: 7,
  ambiguous: 8,
  unlabelled: 9,
  unlabelledSince: 10,
  unlabelledCount: 11,
} as const;
type TimeField = (typeof FIELD)[keyof typeof FIELD];

export type ReadTime = (field: TimeField) => number;

/** How long a datagram may count as the answer to our frame, in ms: memberlist's probes end within ProbeInterval, 1 s in a LAN and 5 s in a WAN. */
export const ANSWER_WINDOW_MS = 5_000;

/** A key, and where Records found it last, for callers who need the same record again and again. Only Records changes it. */
export class RecordRef {
  /** ADDRESS_BYTES that must not change any more. */
  readonly address: Uint8Array;
  readonly port: number;
  /** Its slot, valid while that has the sequence number `stamp`; -1: there is none while KEYS_GIVEN is `stamp`; -2: unknown. */
  slot = -2;
  stamp = 0;

  constructor(address: Uint8Array, port: number) {
    this.address = address;
    this.port = port;
  }
}

/** How long evidence counts, ms, and protects its record from being displaced. */
interface RecordLife {
  readonly windowMs: number;
  /** The same for evidence of a foreign label. */
  readonly foreignMs: number;
}

/** Ranks that worthOf adds to a record's newest time, which is far below them. */
const UNLABELLED = 2 ** 46;
const FOREIGN = 2 ** 48;
const AWAITED = 2 ** 50;
const PROVEN = 2 ** 52;

/**
 * The order of eviction, lowest first: expired records (0), unknown peers, unlabelled members, foreigners, peers whose answer is awaited,
 * proven peers. Among equals the oldest goes first.
 */
function worthOf(time: ReadTime, nowMs: number, { windowMs, foreignMs }: RecordLife): number {
  const own = time(FIELD.own);
  const sent = time(FIELD.sent);
  const foreign = time(FIELD.foreign);
  const unlabelled = time(FIELD.unlabelled);
  const newest = Math.max(own, sent, foreign, unlabelled, time(FIELD.none));
  if (nowMs - newest > Math.max(windowMs, foreignMs, ANSWER_WINDOW_MS)) return 0;
  // No outsider can make us record the own label, so proven peers outlive any flood.
  if (own > 0 && nowMs - own <= windowMs) return PROVEN + newest;
  // A flood of unknown peers that dial us must not make us forget whose answer we await.
  if (sent > 0 && nowMs - sent <= ANSWER_WINDOW_MS) return AWAITED + newest;
  // A flood of spoofed unlabelled datagrams must not clear a foreigner, whose evidence cannot be spoofed.
  if (foreign > 0 && nowMs - foreign <= foreignMs) return FOREIGN + newest;
  return unlabelled > 0 && nowMs - unlabelled <= windowMs ? UNLABELLED + newest : newest;
}

/** After so many tries the lock is given up: a holder needs a few dozen instructions. */
const LOCK_TRIES_MAX = 10_000;

/** A lock held for longer belongs to a thread that has ended, and is taken over. */
export const LOCK_STALE_MS = 5_000;

/** Tokens are times that wrap around after 12 days, so that they fit the cell. */
const CLOCK_TURN_MS = 2 ** 30;

/**
 * Takes the lock in `cells[at]` (0 = free), spinning but never waiting. Returns the token to release it with, or 0 when it could not be
 * taken. The token says when the lock was taken, to tell a dead holder from a busy one, so `nowMs` must be comparable across threads.
 */
export function takeLock(cells: Int32Array, at: number, nowMs: number): number {
  const clock = Math.floor(nowMs) % CLOCK_TURN_MS;
  const token = clock + 1;
  let held = 0;
  for (let tries = 0; tries < LOCK_TRIES_MAX; tries++) {
    held = Atomics.compareExchange(cells, at, 0, token);
    if (held === 0) return token;
  }
  const ageMs = (clock - (held - 1) + CLOCK_TURN_MS) % CLOCK_TURN_MS;
  // An age above half a turn means that the holder's clock is slightly ahead of ours.
  if (ageMs <= LOCK_STALE_MS || ageMs > CLOCK_TURN_MS / 2) return 0;
  return Atomics.compareExchange(cells, at, held, token) === held ? token : 0;
}

/** Frees the lock, unless another thread has taken it over. */
export function releaseLock(cells: Int32Array, at: number, token: number): void {
  Atomics.compareExchange(cells, at, token, 0);
}

const WORD_BITS = 32;

/** Bytes for the bits of `slots`, which are a multiple of 8. */
export function usedSlotsBytes(slots: number): number {
  return Math.ceil(slots / WORD_BITS) * 4;
}

/** A bit for each slot that was ever used, so that a walk over the records skips the rest. Set before the slot is filled, and never cleared. */
export class UsedSlots {
  readonly #words: Int32Array;

  /** Uses `usedSlotsBytes(slots)` zeroed bytes from `offset`, a multiple of 4. */
  constructor(buffer: ArrayBufferLike, offset: number, slots: number) {
    this.#words = new Int32Array(buffer, offset, usedSlotsBytes(slots) / 4);
  }

  add(slot: number): void {
    Atomics.or(this.#words, Math.floor(slot / WORD_BITS), 1 << (slot % WORD_BITS));
  }

  /** May miss a slot that another thread is just adding. */
  each(visit: (slot: number) => void): void {
    for (let word = 0; word < this.#words.length; word++) {
      for (let bits = this.#words[word] as number; bits !== 0; bits &= bits - 1) {
        visit(word * WORD_BITS + WORD_BITS - 1 - Math.clz32(bits & -bits));
      }
    }
  }
}

/**
 * The storage of the peer table: records of timestamps, keyed by address and port, in a buffer that threads share.
 *
 * The buffer holds a header of HEADER_BYTES (lock i32, evictions i32, last loss f64, keys given i32), then records of
 * RECORD_BYTES, then one bit for each record that was ever used (UsedSlots). The byte offsets in a record are:
 *
 *    0  seq i32 (odd while the key changes)
 *    4  port+1 i32 (0 = empty)
 *    8  address[16]
 *   24  ten doubles (FIELD)
 *
 * Each key maps to a bucket of WAYS slots. Writers hold the lock, so a record cannot change its key between being
 * found and being written. Readers take no lock: a timestamp is a single store, and an unchanged `seq` shows that the
 * record kept its key during the read.
 */
import { ADDRESS_BYTES } from '../protocol/address.ts';

const HEADER_BYTES = 64;
const RECORD_BYTES = 104;
const WAYS = 8;
const LOCK_INT = 0;
const EVICTIONS = 1;
/**
 * The position of a timestamp in the header: when a record was last evicted early or could not be stored. This position
 * is an index of doubles. The other header positions are indexes of 32-bit integers.
 */
const LOST_AT = 1;
/**
 * The position of a counter in the header. The counter increases whenever any slot gets a new key. While the counter is
 * unchanged, a key that was not found earlier is still absent.
 */
const KEYS_GIVEN = 4;
const RECORD_INTS = RECORD_BYTES / 4;
const RECORD_DOUBLES = RECORD_BYTES / 8;
const PORT_INT = 1;
const ADDRESS_AT = 8;

/** How often a reader tries again if another thread gives the slot a new key during the read. */
const READ_TRIES_MAX = 4;

/**
 * The kind of peer whose record is being written. A `proven` peer has recently sent our cluster label, and only another
 * `proven` peer can evict its record. A `member` has no such protection, but losing its record updates `lastLossMs`.
 * Losing the record of an `unknown` peer is harmless.
 */
type Writer = 'unknown' | 'member' | 'proven';

/** A copy of a record's key. */
interface RecordKey {
  readonly address: Uint8Array;
  readonly port: number;
}

/**
 * Returns the number of slots for `peers` peers. Each peer needs two slots, one for its address and one for a port. The
 * total is then doubled, because buckets fill unevenly.
 */
export function slotsFor(peers: number): number {
  let slots = WAYS;
  while (slots < peers * 4) slots *= 2;
  return slots;
}

export function recordsBytes(slots: number): number {
  return HEADER_BYTES + slots * RECORD_BYTES + usedSlotsBytes(slots);
}

/**
 * One thread's view of the records in a shared buffer. The buffer must start out zeroed, and `recordsBytes()` gives its
 * required size.
 */
export class Records {
  readonly #slots: number;
  readonly #life: RecordLife;
  readonly #header: Int32Array;
  readonly #headerDoubles: Float64Array;
  readonly #ints: Int32Array;
  readonly #doubles: Float64Array;
  readonly #bytes: Uint8Array;
  readonly #used: UsedSlots;
  /**
   * The slot that the `#time` closure reads from. Setting this field avoids creating a closure per slot, so handling a
   * frame allocates nothing.
   */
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

  /**
   * Returns the record's slot, or -1 if there is none or its key is being changed. After reading the record, call
   * `holds` to check that the values are valid.
   */
  find(place: RecordRef): number {
    const { slot, stamp } = place;
    // These loads are not atomic, because this code runs for every frame and must be fast. They may miss a very recent
    // change. The caller detects such a change afterwards, when it calls `holds()`.
    if (slot >= 0) return this.#ints[slot * RECORD_INTS] === stamp ? slot : this.#locate(place);
    return slot === -1 && this.#header[KEYS_GIVEN] === stamp ? -1 : this.#locate(place);
  }

  /** Whether the record from the last `find` still has this key, so that the values read since then are valid. */
  holds({ slot, stamp }: RecordRef): boolean {
    return this.#unchanged(slot, stamp);
  }

  time(slot: number, field: TimeField): number {
    return this.#doubles[slot * RECORD_DOUBLES + field] as number;
  }

  /** Writes a timestamp to the record in `slot`. The caller must hold the table's lock, which `open` takes. */
  stamp(slot: number, field: TimeField, ms: number): void {
    this.#doubles[slot * RECORD_DOUBLES + field] = ms;
  }

  /**
   * Finds or creates the record, and returns its slot. The table stays locked until `close` is called. If the table is
   * full or the lock is unavailable, this method increments the eviction count and returns -1 without holding the lock.
   */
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

  /**
   * Calls `view` for every record that has not expired, and returns the results. Unless `withPorts` is set, it visits
   * only the records for a whole address (port 0).
   */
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

  /** The number of records that were evicted before they expired, or could not be stored. */
  evictions(): number {
    return Atomics.load(this.#header, EVICTIONS) >>> 0;
  }

  /** When a record was last evicted early or could not be stored, or 0. Those of unknown peers do not count. */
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
    // The sequence number must be read after the record's key and timestamps. A weakly ordered CPU could execute a
    // plain load too early, so this uses a read-modify-write.
    return before % 2 === 0 && Atomics.add(this.#ints, slot * RECORD_INTS, 0) === before;
  }

  #hasKey(slot: number, address: Uint8Array, port: number): boolean {
    if (Atomics.load(this.#ints, slot * RECORD_INTS + PORT_INT) !== port + 1) return false;
    const at = slot * RECORD_BYTES + ADDRESS_AT;
    for (let i = 0; i < ADDRESS_BYTES; i++) if (this.#bytes[at + i] !== address[i]) return false;
    return true;
  }

  /** Looks up the key of `place` in the hash table, and caches the result in `place`. */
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

  /** Returns `worthOf` for the slot's record, or -1 for a free slot. */
  #worth(slot: number, nowMs: number): number {
    if (Atomics.load(this.#ints, slot * RECORD_INTS + PORT_INT) === 0) return -1;
    this.#current = slot;
    return worthOf(this.#time, nowMs, this.#life);
  }

  /**
   * Returns the key's slot. A new key evicts the least valuable record in its bucket. Returns -1 if no record may be
   * evicted. The lock must be held.
   */
  #claim(place: RecordRef, nowMs: number, by: Writer): number {
    const { address, port } = place;
    if (place.slot >= 0 && this.#seq(place.slot) === place.stamp) return place.slot;
    const found = this.#slotOf(address, port);
    if (found >= 0) {
      // If the sequence number is odd although we hold the lock, a thread died while writing this key.
      if (this.#seq(found) % 2 !== 0) this.#rekey(found, address, port);
      return found;
    }
    let victim = bucketOf(address, port, this.#slots);
    let least = this.#worth(victim, nowMs);
    for (let slot = victim + 1, end = victim + WAYS; slot < end; slot++) {
      const value = this.#worth(slot, nowMs);
      if (value < least) {
        victim = slot;
        least = value;
      }
    }
    const refused = least >= PROVEN && by !== 'proven';
    if (least > 0) this.#countLoss(refused ? by !== 'unknown' : least >= UNLABELLED, nowMs);
    if (refused) return -1;
    this.#rekey(victim, address, port);
    return victim;
  }

  /**
   * Gives a slot a new key, and resets its timestamps to zero. The caller must hold the lock. The key is written with
   * atomic stores, so that a thread that sees the new key also sees the reset timestamps.
   */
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
    // KEYS_GIVEN must increase only after the key is written. A reader that searched too early to see the key then
    // finds the counter changed, and searches again.
    Atomics.add(this.#header, KEYS_GIVEN, 1);
  }
}

/** Hashes the key with FNV-1a, and returns the first slot of its bucket. */
function bucketOf(address: Uint8Array, port: number, slots: number): number {
  let hash = 0x811c9dc5;
  for (let i = 0; i < ADDRESS_BYTES; i++) hash = Math.imul(hash ^ (address[i] as number), 0x01000193);
  hash = Math.imul(hash ^ (port & 0xff), 0x01000193);
  hash = Math.imul(hash ^ (port >> 8), 0x01000193);
  hash ^= hash >>> 15;
  return (hash & (slots / WAYS - 1)) * WAYS;
}

/** The offsets of a record's fields, in doubles from its start. All are times except `unlabelledCount`. */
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
  heard: 12,
} as const;
type TimeField = (typeof FIELD)[keyof typeof FIELD];

export type ReadTime = (field: TimeField) => number;

/**
 * After we send a frame to a peer, a datagram from that peer may count as the response for this long. memberlist's
 * probes finish within ProbeInterval, which is 1 s for a LAN and 5 s for a WAN.
 */
export const ANSWER_WINDOW_MS = 5_000;

/** A key with its cached slot, for callers that access the same record repeatedly. Only Records changes it. */
export class RecordRef {
  /** The address, ADDRESS_BYTES long. It must not be modified. */
  readonly address: Uint8Array;
  readonly port: number;
  /**
   * The cached result of the last search:
   * - 0 or more: the record's slot. This is valid while the slot's sequence number equals `stamp`.
   * - -1: there is no record. This is valid while the KEYS_GIVEN counter equals `stamp`.
   * - -2: nothing is cached.
   */
  slot = -2;
  stamp = 0;

  constructor(address: Uint8Array, port: number) {
    this.address = address;
    this.port = port;
  }
}

/**
 * How long an observation about a peer, such as the label that it sent, stays valid. During that time, the observation
 * protects the peer's record from eviction.
 */
interface RecordLife {
  readonly windowMs: number;
  /** How long the fence remembers that a peer sent another ring's cluster label. */
  readonly foreignMs: number;
}

/**
 * Eviction priorities. `worthOf` adds one of them to a record's newest timestamp. Each is far larger than any
 * timestamp, so the timestamp only breaks ties.
 */
const UNLABELLED = 2 ** 46;
const FOREIGN = 2 ** 48;
const AWAITED = 2 ** 50;
const PROVEN = 2 ** 52;

/**
 * Returns a record's eviction rank. From lowest to highest: expired records (0), unknown peers, unlabelled members,
 * foreign members, peers that owe us a response, and peers that recently sent our label. Within a rank, the oldest
 * record is evicted first.
 */
function worthOf(time: ReadTime, nowMs: number, { windowMs, foreignMs }: RecordLife): number {
  const own = time(FIELD.own);
  const sent = time(FIELD.sent);
  const foreign = time(FIELD.foreign);
  const unlabelled = time(FIELD.unlabelled);
  const newest = Math.max(own, sent, foreign, unlabelled, time(FIELD.none));
  if (nowMs - newest > Math.max(windowMs, foreignMs, ANSWER_WINDOW_MS)) return 0;
  // Peers that sent our cluster label are evicted last. An unknown peer never gets this priority, so a flood of unknown
  // peers cannot evict them.
  if (own > 0 && nowMs - own <= windowMs) return PROVEN + newest;
  // A flood of inbound connections from unknown peers must not evict peers that owe us a response.
  if (sent > 0 && nowMs - sent <= ANSWER_WINDOW_MS) return AWAITED + newest;
  // A foreign member's record is based on evidence that cannot be spoofed. A flood of spoofed unlabelled datagrams must
  // not evict it.
  if (foreign > 0 && nowMs - foreign <= foreignMs) return FOREIGN + newest;
  return unlabelled > 0 && nowMs - unlabelled <= windowMs ? UNLABELLED + newest : newest;
}

/**
 * How many attempts to make at taking the lock before giving up. A thread holds the lock for only a few dozen
 * instructions.
 */
const LOCK_TRIES_MAX = 10_000;

/** If a thread has held the lock for longer than this, the thread has died, and another thread takes the lock over. */
export const LOCK_STALE_MS = 5_000;

/**
 * A lock token is the time at which the lock was taken. It wraps around after this period (12 days), so that it fits
 * into a 32-bit cell.
 */
const CLOCK_TURN_MS = 2 ** 30;

/**
 * Takes the lock in `cells[at]` (0 = free). It spins but never blocks. Returns the token for releasing the lock, or 0
 * on failure. The token encodes when the lock was taken, so that other threads can distinguish a dead holder from a
 * busy one. `nowMs` must therefore be comparable across threads.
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
  // An age above half of CLOCK_TURN_MS means that the holder's clock is slightly ahead of ours.
  if (ageMs <= LOCK_STALE_MS || ageMs > CLOCK_TURN_MS / 2) return 0;
  return Atomics.compareExchange(cells, at, held, token) === held ? token : 0;
}

/** Frees the lock, unless another thread has taken it over. */
export function releaseLock(cells: Int32Array, at: number, token: number): void {
  Atomics.compareExchange(cells, at, token, 0);
}

const WORD_BITS = 32;

/** `slots` is a multiple of 8. */
export function usedSlotsBytes(slots: number): number {
  return Math.ceil(slots / WORD_BITS) * 4;
}

/**
 * A bitmap of the slots that were ever used, so that iteration can skip the rest. A bit is set before its slot is
 * filled, and is never cleared.
 */
export class UsedSlots {
  readonly #words: Int32Array;

  /**
   * The bitmap occupies `usedSlotsBytes(slots)` bytes of `buffer`, which must start out zeroed. It begins at `offset`,
   * which must be a multiple of 4.
   */
  constructor(buffer: ArrayBufferLike, offset: number, slots: number) {
    this.#words = new Int32Array(buffer, offset, usedSlotsBytes(slots) / 4);
  }

  add(slot: number): void {
    Atomics.or(this.#words, Math.floor(slot / WORD_BITS), 1 << (slot % WORD_BITS));
  }

  /** Calls `visit` for each used slot. It may miss a slot that another thread adds at the same time. */
  each(visit: (slot: number) => void): void {
    for (let word = 0; word < this.#words.length; word++) {
      for (let bits = this.#words[word] as number; bits !== 0; bits &= bits - 1) {
        visit(word * WORD_BITS + WORD_BITS - 1 - Math.clz32(bits & -bits));
      }
    }
  }
}

/**
 * Decodes dskit's gossip: key-value pairs, and the hash rings that are stored in their values. Mirrors dskit
 * kv/memberlist/kv.pb.go `Unmarshal`, memberlist_client.go `NotifyMsg`, `LocalState` and `MergeRemoteState`, and
 * ring/ring.proto.
 */

import { ByteQueue } from './codec/byte-queue.ts';
import { encodeProto, ProtoReader, protoParts } from './codec/protobuf.ts';
import { decodeSnappy } from './codec/snappy.ts';
import { KV_PAIR_MAX_BYTES, RING_DESC_MAX_BYTES, RING_ENTRIES_MAX } from './limits.ts';
import { type CodecFailure, failed, type Parsed } from './reason.ts';
import { Scratch } from './scratch.ts';
import { join, type Work } from './work.ts';

/** `KeyValuePair{1 key, 2 value, 3 codec, 4 deleted, 5 update_time_millis}`. */
export interface KvPair {
  readonly key: string;
  /** A view of the input's memory, in the encoding given by `codec`. decodeRingDesc decodes hash rings. */
  readonly value: Uint8Array;
  readonly codec: string;
  readonly deleted: boolean;
  /** When the pair was last changed, or 0 if the writer did not set it. */
  readonly updateTimeMs: number;
}

/**
 * Decodes one KV pair. A dskit user message consists of exactly one pair. The key may be empty: dskit drops a pair with
 * an empty key from a user message, but accepts it in a push/pull. Never throws.
 */
export function decodeKvPair(bytes: Uint8Array): Parsed<KvPair> {
  const reader = new ProtoReader(bytes);
  let key = '';
  let value = bytes.subarray(0, 0);
  let codec = '';
  let deleted = false;
  let updateTimeMs = 0;
  while (reader.next()) {
    if (reader.field === 1) key = reader.text();
    else if (reader.field === 2) value = reader.bytes();
    else if (reader.field === 3) codec = reader.text();
    else if (reader.field === 4) deleted = reader.bool();
    else if (reader.field === 5) updateTimeMs = reader.int64();
  }
  return reader.failure ?? { ok: true, value: { key, value, codec, deleted, updateTimeMs } };
}

/** Encodes a pair as dskit does, into a new buffer. */
export function encodeKvPair({ key, value, codec, deleted, updateTimeMs }: KvPair): Work<Uint8Array> {
  const parts = protoParts([
    [1, key],
    [2, value],
    [3, codec],
    [4, deleted],
    [5, updateTimeMs],
  ]);
  return join(parts);
}

const LENGTH_BYTES = 4;

/** Encodes the length prefix that precedes `pair` in the user state of a push/pull. */
export function encodeLength(pair: Uint8Array): Uint8Array {
  const length = new Uint8Array(LENGTH_BYTES);
  new DataView(length.buffer).setUint32(0, pair.length);
  return length;
}

export interface KvResult {
  readonly pairs: number;
  /** How many pairs were skipped because they exceeded `maxPairBytes`. */
  readonly oversize: number;
  /**
   * Why reading stopped early. Like dskit, the reader stops at the first unreadable pair. The reason is `truncated` if
   * the last pair is incomplete.
   */
  readonly failure: CodecFailure | undefined;
}

/**
 * A streaming reader for the user state of a push/pull. It buffers at most one pair, and never allocates more than
 * twice the bytes received.
 */
export interface KvReader {
  /** Reads the next bytes, without keeping a reference to them. */
  push(piece: Uint8Array): void;
  end(): KvResult;
}

/** Calls `onPair` with each complete pair, which it may keep. Pairs over `maxPairBytes` are skipped. */
export function createKvReader(onPair: (pair: KvPair) => void, maxPairBytes = KV_PAIR_MAX_BYTES): KvReader {
  /** The start of an incomplete pair. */
  let held = new ByteQueue();
  /** Bytes of an oversize pair that are still to come. */
  let skipLeft = 0;
  /** The number of bytes of the user state that were consumed. */
  let done = 0;
  let pairs = 0;
  let oversize = 0;
  let failure: CodecFailure | undefined;

  /** Called when the length prefix or the pair in `held` is complete. */
  const read = (bytes: Uint8Array): void => {
    const missing = missingBytes(bytes);
    if (missing > 0 && missing <= maxPairBytes) return;
    held = new ByteQueue();
    const pair = missing > 0 ? undefined : decodeKvPair(bytes.subarray(LENGTH_BYTES));
    if (pair?.ok === false) failure = failed(pair.reason, done + LENGTH_BYTES + pair.at);
    else if (pair === undefined) {
      oversize++;
      skipLeft = missing;
    } else {
      pairs++;
      onPair(pair.value);
    }
    done += bytes.length;
  };

  return {
    push(piece) {
      let rest = piece;
      while (rest.length > 0 && failure === undefined) {
        const wanted = skipLeft > 0 ? skipLeft : missingBytes(held.view());
        const next = rest.subarray(0, wanted);
        rest = rest.subarray(next.length);
        if (skipLeft > 0) {
          skipLeft -= next.length;
          done += next.length;
        } else {
          held.append(next);
          if (next.length === wanted) read(held.view());
        }
      }
    },
    end() {
      const missing = held.length > 0 ? held.length + missingBytes(held.view()) : skipLeft;
      return { pairs, oversize, failure: failure ?? (missing > 0 ? failed('truncated', done + missing) : undefined) };
    },
  };
}

/** Returns how many more bytes are needed to complete the length prefix or, once that is complete, the pair. */
function missingBytes(start: Uint8Array): number {
  if (start.length < LENGTH_BYTES) return LENGTH_BYTES - start.length;
  return LENGTH_BYTES + new DataView(start.buffer, start.byteOffset).getUint32(0) - start.length;
}

/**
 * The codec name for a KV pair that holds a hash ring. The value is a Snappy-compressed protobuf `Desc`, which is a map
 * of instances (dskit kv/codec/codec.go `Proto`).
 */
export const RING_CODEC = 'ringDesc';

/**
 * ring.proto `InstanceState`, indexed by number. Any other number is decoded as `unknown`. Add new values only at the
 * end.
 */
export const INSTANCE_STATES = ['ACTIVE', 'LEAVING', 'PENDING', 'JOINING', 'LEFT'] as const;

export interface RingInstance {
  /** The key in the hash ring's map of instances. Since 2023, dskit repeats it in the map's value. */
  readonly id: string;
  /** `host:port` as the instance wrote it. */
  readonly address: string;
  readonly zone: string;
  readonly state: (typeof INSTANCE_STATES)[number] | 'unknown';
  /** Unix seconds of the last heartbeat. */
  readonly timestamp: number;
  /** When the instance registered, in Unix seconds, or 0 if unknown. */
  readonly registered: number;
  readonly readOnly: boolean;
  readonly tokens: number;
}

export type KeyedInstance = RingInstance & { readonly key: string };

/**
 * Decodes the instances in a hash ring's value. Fails with `entries_limit` above RING_ENTRIES_MAX instances, and with
 * `type_unexpected` for any codec but RING_CODEC. The declared length is checked against `maxBytes` before
 * decompression. Never throws.
 */
export function* decodeRingDesc(
  codec: string,
  value: Uint8Array,
  maxBytes = RING_DESC_MAX_BYTES,
): Work<Parsed<RingInstance[]>> {
  if (codec !== RING_CODEC) return failed('type_unexpected', 0);
  using scratch = new Scratch();
  const desc = yield* decodeSnappy(value, maxBytes, scratch);
  if (!desc.ok) return desc;
  const reader = new ProtoReader(desc.value);
  // If a key is repeated, its last entry wins.
  const instances = new Map<string, RingInstance>();
  for (let at = 0; reader.next(); at = reader.nextAt) {
    yield reader.nextAt - at;
    const instance = reader.field === 1 ? readInstance(reader, true) : undefined;
    if (instance === undefined) continue;
    if (instances.size >= RING_ENTRIES_MAX && !instances.has(instance.id)) {
      return failed('entries_limit', reader.valueAt);
    }
    instances.set(instance.id, instance);
  }
  return reader.failure ?? { ok: true, value: [...instances.values()] };
}

const ZERO_INSTANCE: RingInstance = {
  id: '',
  address: '',
  zone: '',
  state: 'ACTIVE',
  timestamp: 0,
  registered: 0,
  readOnly: false,
  tokens: 0,
};

/** Reads the current map entry, which may lack its key or its value. Sets `desc.failure` if it is malformed. */
function readInstance(desc: ProtoReader, countsTokens: boolean): RingInstance | undefined {
  const entry = desc.entry('bytes', 'bytes');
  let id = '';
  let instance = ZERO_INSTANCE;
  while (entry.next()) {
    if (entry.field === 1) id = entry.text();
    else if (entry.field === 2) instance = readInstanceDesc(entry, countsTokens);
  }
  desc.failure ??= entry.failure;
  return desc.failure === undefined ? { ...instance, id } : undefined;
}

/** dskit drops a hash ring in which any field is malformed, so the fields that we do not use are checked too. */
function readInstanceDesc(entry: ProtoReader, countsTokens: boolean): RingInstance {
  const instance: { -readonly [K in keyof RingInstance]: RingInstance[K] } = { ...ZERO_INSTANCE };
  const reader = entry.message();
  while (reader.next()) {
    if (reader.field === 1) instance.address = reader.text();
    else if (reader.field === 2) instance.timestamp = reader.int64();
    else if (reader.field === 3) instance.state = INSTANCE_STATES[reader.int32()] ?? 'unknown';
    else if (reader.field === 6 && countsTokens) instance.tokens += reader.countPacked();
    else if (reader.field === 6) reader.skipPacked();
    else if (reader.field === 7) instance.zone = reader.text();
    else if (reader.field === 8) instance.registered = reader.int64();
    else if (reader.field === 9) reader.bytes();
    else if (reader.field === 10) reader.int64();
    else if (reader.field === 11) instance.readOnly = reader.bool();
    else if (reader.field === 12) {
      const version = reader.entry('number', 'number');
      while (version.next());
      reader.failure ??= version.failure;
    }
  }
  entry.failure ??= reader.failure;
  return instance;
}

/** Most of a large entry is tokens, which the filter skips. */
const ENTRY_COST_MAX = 128;

interface InstanceFilter {
  /**
   * A first check by ID alone. If it returns false, the instance is kept without being decoded. Otherwise `drops`
   * decides.
   */
  mayDrop(id: string): boolean;
  drops(instance: Omit<RingInstance, 'tokens'>): boolean;
}

/**
 * `desc` is a decompressed hash ring (`Desc`). Removes the instances that `filter` drops, and keeps the exact bytes of
 * the others. Returns `desc` itself if no instance is dropped, or undefined if dskit could not parse `desc`.
 */
export function* filterRingDesc(desc: Uint8Array, filter: InstanceFilter): Work<Uint8Array | undefined> {
  const reader = new ProtoReader(desc);
  const parts: Uint8Array[] = [];
  let keptFrom = 0;
  for (let at = 0; reader.next(); at = reader.nextAt) {
    yield Math.min(reader.nextAt - at, ENTRY_COST_MAX);
    if (reader.field !== 1 || !filter.mayDrop(readId(reader))) continue;
    const instance = readInstance(reader, false);
    if (instance === undefined || !filter.drops(instance)) continue;
    parts.push(desc.subarray(keptFrom, at));
    keptFrom = reader.nextAt;
  }
  if (reader.failure !== undefined) return undefined;
  return keptFrom === 0 ? desc : yield* join([...parts, desc.subarray(keptFrom)]);
}

function readId(desc: ProtoReader): string {
  const entry = desc.entry('bytes', 'bytes');
  let id = '';
  while (entry.next()) if (entry.field === 1) id = entry.text();
  return id;
}

/**
 * Encodes a tombstone: a `Desc` that removes one instance when dskit merges it into a hash ring. dskit's `Merge`
 * (ring/model.go) keeps the entry with the newer heartbeat, and prefers LEFT in a tie. The tombstone carries the
 * instance's own `timestamp`, so it removes exactly that entry and never a newer one.
 */
export function encodeTombstone({
  id,
  address,
  timestamp,
}: Pick<RingInstance, 'id' | 'address' | 'timestamp'>): Uint8Array {
  const instance = encodeProto([
    [1, address],
    [2, timestamp],
    [3, INSTANCE_STATES.indexOf('LEFT')],
    [9, id],
  ]);
  const entry = encodeProto([
    [1, id],
    [2, instance],
  ]);
  return encodeProto([[1, entry]]);
}

/**
 * What dskit gossips: key-value pairs, and the ring of instances that is the value of a ring key. Mirrors dskit kv/memberlist/kv.pb.go
 * `Unmarshal`, memberlist_client.go `NotifyMsg`, `LocalState` and `MergeRemoteState`, and ring/ring.proto.
 */

import { ByteQueue } from './codec/byte-queue.ts';
import { encodeProto, ProtoReader } from './codec/protobuf.ts';
import { decodeSnappy } from './codec/snappy.ts';
import { KV_PAIR_MAX_BYTES, RING_DESC_MAX_BYTES, RING_ENTRIES_MAX } from './limits.ts';
import { type CodecFailure, failed, type Parsed } from './reason.ts';

/** `KeyValuePair{1 key, 2 value, 3 codec, 4 deleted, 5 update_time_millis}`. */
export interface KvPair {
  readonly key: string;
  /** Encoded as `codec` says; for ring keys see decodeRingDesc. A view of the input's memory. */
  readonly value: Uint8Array;
  readonly codec: string;
  readonly deleted: boolean;
  /** When the pair was last changed; 0 when the writer does not say. */
  readonly updateTimeMs: number;
}

/** Reads one pair: a whole user message. Never throws. A pair may have no key: dskit drops it from a message and accepts it in a push/pull. */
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

/** A pair as dskit writes it, a new buffer. */
export function encodeKvPair({ key, value, codec, deleted, updateTimeMs }: KvPair): Uint8Array {
  return encodeProto([
    [1, key],
    [2, value],
    [3, codec],
    [4, deleted],
    [5, updateTimeMs],
  ]);
}

const LENGTH_BYTES = 4;

/** The length that precedes `pair` in the user state of a push/pull. */
export function encodeLength(pair: Uint8Array): Uint8Array {
  const length = new Uint8Array(LENGTH_BYTES);
  new DataView(length.buffer).setUint32(0, pair.length);
  return length;
}

export interface KvResult {
  readonly pairs: number;
  /** Pairs over the limit, which were skipped. */
  readonly oversize: number;
  /** Why the rest was not read: dskit too stops at the first pair that it cannot read. `truncated` when the last one is incomplete. */
  readonly failure: CodecFailure | undefined;
}

/** Reads the user state of a push/pull as it arrives. Holds at most one pair, and never more than twice what has arrived of it. */
export interface KvReader {
  /** The next bytes, which are not kept. */
  push(piece: Uint8Array): void;
  end(): KvResult;
}

/** `onPair` is called with each complete pair, whose `value` is valid until it returns. Pairs over `maxPairBytes` are skipped and counted. */
export function createKvReader(onPair: (pair: KvPair) => void, maxPairBytes = KV_PAIR_MAX_BYTES): KvReader {
  /** The start of an incomplete pair. */
  let held = new ByteQueue();
  /** Bytes of an oversize pair that are still to come. */
  let skipLeft = 0;
  /** Bytes of the user state that are done with. */
  let done = 0;
  let pairs = 0;
  let oversize = 0;
  let failure: CodecFailure | undefined;

  /** Reads the complete pairs at the start of `bytes`; returns how many bytes they take. */
  const read = (bytes: Uint8Array): number => {
    let from = 0;
    const advance = (count: number): void => {
      from += count;
      done += count;
    };
    while (failure === undefined) {
      const skipped = Math.min(skipLeft, bytes.length - from);
      skipLeft -= skipped;
      advance(skipped);
      if (skipLeft > 0 || bytes.length - from < LENGTH_BYTES) break;
      const pairBytes = LENGTH_BYTES + new DataView(bytes.buffer, bytes.byteOffset + from).getUint32(0);
      if (pairBytes > LENGTH_BYTES + maxPairBytes) {
        oversize++;
        skipLeft = pairBytes;
        continue;
      }
      if (bytes.length - from < pairBytes) break;
      const pair = decodeKvPair(bytes.subarray(from + LENGTH_BYTES, from + pairBytes));
      if (pair.ok) {
        pairs++;
        onPair(pair.value);
        advance(pairBytes);
      } else failure = failed(pair.reason, done + LENGTH_BYTES + pair.at);
    }
    return from;
  };

  return {
    push(piece) {
      let rest = piece;
      while (held.length > 0 && rest.length > 0 && failure === undefined) {
        // Only what completes the length, then the pair: what follows is read in place.
        const next = rest.subarray(0, missingBytes(held.view()));
        held.append(next);
        rest = rest.subarray(next.length);
        if (read(held.view()) > 0) held = new ByteQueue();
      }
      if (rest.length > 0 && failure === undefined) held.append(rest.subarray(read(rest)));
    },
    end() {
      const missing = held.length > 0 ? held.length + missingBytes(held.view()) : skipLeft;
      return { pairs, oversize, failure: failure ?? (missing > 0 ? failed('truncated', done + missing) : undefined) };
    },
  };
}

/** How many bytes an incomplete pair lacks: of its length prefix if that is incomplete, otherwise of the pair. */
function missingBytes(start: Uint8Array): number {
  if (start.length < LENGTH_BYTES) return LENGTH_BYTES - start.length;
  return LENGTH_BYTES + new DataView(start.buffer, start.byteOffset).getUint32(0) - start.length;
}

/** The codec of a key whose value is a ring: Snappy around a protobuf `Desc`, a map of instances (dskit kv/codec/codec.go `Proto`). */
export const RING_CODEC = 'ringDesc';

/** ring.proto `InstanceState`, by number; any other number is `unknown` here. Only append. */
export const INSTANCE_STATES = ['ACTIVE', 'LEAVING', 'PENDING', 'JOINING', 'LEFT'] as const;

export interface RingInstance {
  /** The map's key. Since 2023 writers repeat it in the value. */
  readonly id: string;
  /** `host:port` as the instance wrote it. */
  readonly address: string;
  readonly zone: string;
  readonly state: (typeof INSTANCE_STATES)[number] | 'unknown';
  /** Unix seconds of the last heartbeat. */
  readonly timestamp: number;
  /** Unix seconds; 0 when unknown. */
  readonly registered: number;
  readonly readOnly: boolean;
  readonly tokens: number;
}

/** `key` names its ring. */
export type KeyedInstance = RingInstance & { readonly key: string };

/**
 * The instances of a ring key's value, at most RING_ENTRIES_MAX (`entries_limit`); `type_unexpected` for any codec but RING_CODEC. Never throws. The
 * length that the value claims is checked against `maxBytes` before it is decompressed.
 */
export function decodeRingDesc(
  codec: string,
  value: Uint8Array,
  maxBytes = RING_DESC_MAX_BYTES,
): Parsed<RingInstance[]> {
  if (codec !== RING_CODEC) return failed('type_unexpected', 0);
  const desc = decodeSnappy(value, maxBytes);
  if (!desc.ok) return desc;
  const reader = new ProtoReader(desc.value);
  // Of a repeated key the last entry counts.
  const instances = new Map<string, RingInstance>();
  while (reader.next()) {
    const instance = reader.field === 1 ? readInstance(reader) : undefined;
    if (instance === undefined) continue;
    if (instances.size >= RING_ENTRIES_MAX && !instances.has(instance.id)) {
      return failed('entries_limit', reader.valueAt);
    }
    instances.set(instance.id, instance);
  }
  return reader.failure ?? { ok: true, value: [...instances.values()] };
}

const ZERO_INSTANCE: RingInstance = {
  ...{ id: '', address: '', zone: '', state: 'ACTIVE' },
  ...{ timestamp: 0, registered: 0, readOnly: false, tokens: 0 },
};

/**
 * Reads the map entry at the cursor of `desc`, which may lack its key or its value. If it cannot be read, this fails `desc` and returns
 * undefined.
 */
function readInstance(desc: ProtoReader): RingInstance | undefined {
  const entry = desc.entry('bytes', 'bytes');
  let id = '';
  let instance = ZERO_INSTANCE;
  while (entry.next()) {
    if (entry.field === 1) id = entry.text();
    else if (entry.field === 2) instance = readInstanceDesc(entry);
  }
  desc.failure ??= entry.failure;
  return desc.failure === undefined ? { ...instance, id } : undefined;
}

/** Reads all fields, also those that nobody needs: dskit drops a ring that it cannot read whole. */
function readInstanceDesc(entry: ProtoReader): RingInstance {
  const instance: { -readonly [K in keyof RingInstance]: RingInstance[K] } = { ...ZERO_INSTANCE };
  const reader = entry.message();
  while (reader.next()) {
    if (reader.field === 1) instance.address = reader.text();
    else if (reader.field === 2) instance.timestamp = reader.int64();
    else if (reader.field === 3) instance.state = INSTANCE_STATES[reader.int32()] ?? 'unknown';
    else if (reader.field === 6) instance.tokens += reader.countPacked();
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

interface InstanceFilter {
  /** Whether an instance of this id may be dropped; the others stay, unread. */
  mayDrop(id: string): boolean;
  drops(instance: RingInstance): boolean;
}

/**
 * A decompressed `Desc` without the instances that `filter` drops; the others keep their bytes. The same object when none is dropped,
 * undefined when dskit could not read it.
 */
export function filterRingDesc(desc: Uint8Array, filter: InstanceFilter): Uint8Array | undefined {
  const reader = new ProtoReader(desc);
  const parts: Uint8Array[] = [];
  let keptFrom = 0;
  for (let at = 0; reader.next(); at = reader.nextAt) {
    if (reader.field !== 1 || !filter.mayDrop(readId(reader))) continue;
    const instance = readInstance(reader);
    if (instance === undefined || !filter.drops(instance)) continue;
    parts.push(desc.subarray(keptFrom, at));
    keptFrom = reader.nextAt;
  }
  if (reader.failure !== undefined) return undefined;
  return keptFrom === 0 ? desc : Buffer.concat([...parts, desc.subarray(keptFrom)]);
}

function readId(desc: ProtoReader): string {
  const entry = desc.entry('bytes', 'bytes');
  let id = '';
  while (entry.next()) if (entry.field === 1) id = entry.text();
  return id;
}

/**
 * A `Desc` that removes one instance from rings that it is merged into. dskit's `Merge` (ring/model.go) takes the newer heartbeat, and LEFT if
 * both are the same: with the instance's own `timestamp` this removes that very entry, and none that is newer.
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

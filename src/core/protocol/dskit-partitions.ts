/**
 * Decodes dskit's partition ring, which routes data in Tempo 3, and in Mimir and Loki with Kafka. Mirrors
 * ring/partition_ring_desc.proto.
 */

import { ProtoReader } from './codec/protobuf.ts';
import { decodeSnappy } from './codec/snappy.ts';
import { RING_DESC_MAX_BYTES, RING_ENTRIES_MAX } from './limits.ts';
import { failed, type Parsed } from './reason.ts';
import type { Work } from './work.ts';

/** The codec of a KV pair that holds a partition ring: a Snappy-compressed protobuf `PartitionRingDesc`. */
export const PARTITION_RING_CODEC = 'partitionRingDesc';

/** `PartitionState`, by number. The JSON of dskit's /memberlist page has the same numbers. */
export const PARTITION_STATES = ['unknown', 'pending', 'active', 'inactive', 'deleted'] as const;
export type PartitionState = (typeof PARTITION_STATES)[number];

/** The `OwnerState` of an owner that was removed. */
export const OWNER_DELETED = 2;

export interface Partition {
  readonly id: number;
  readonly state: PartitionState;
  /** When the state last changed, in Unix seconds. */
  readonly stateChangedS: number;
}

export interface PartitionOwner {
  /**
   * The ID of the hash ring instance that owns the partition. If the instance owns several partitions, the ID has the
   * suffix `/PARTITION`.
   */
  readonly id: string;
  readonly partition: number;
  readonly isDeleted: boolean;
  /** When this owner was added or deleted, in Unix seconds. Owners have no heartbeat. */
  readonly updatedS: number;
}

/**
 * A decoded partition ring. It includes deleted partitions and owners (tombstones), which dskit gossips for some
 * minutes after a deletion.
 */
export interface PartitionRingDesc {
  readonly partitions: readonly Partition[];
  readonly owners: readonly PartitionOwner[];
}

/**
 * Decodes the value of a key with PARTITION_RING_CODEC. Accepts at most RING_ENTRIES_MAX partitions and owners
 * together. Never throws.
 */
export function* decodePartitionRing(
  value: Uint8Array,
  maxBytes = RING_DESC_MAX_BYTES,
): Work<Parsed<PartitionRingDesc>> {
  const desc = yield* decodeSnappy(value, maxBytes);
  if (!desc.ok) return desc;
  const reader = new ProtoReader(desc.value);
  // If a key is repeated, its last entry counts.
  const partitions = new Map<number, Partition>();
  const owners = new Map<string, PartitionOwner>();
  for (let at = 0; reader.next(); at = reader.nextAt) {
    yield reader.nextAt - at;
    if (reader.field === 1) {
      const partition = readPartition(reader);
      partitions.set(partition.id, partition);
    } else if (reader.field === 2) {
      const owner = readOwner(reader);
      owners.set(owner.id, owner);
    }
    if (partitions.size + owners.size > RING_ENTRIES_MAX) return failed('entries_limit', reader.valueAt);
  }
  return reader.failure ?? { ok: true, value: { partitions: [...partitions.values()], owners: [...owners.values()] } };
}

/** Reads the current map entry, which may lack its key or its value. Sets `desc.failure` if it is malformed. */
function readPartition(desc: ProtoReader): Partition {
  const entry = desc.entry('number', 'bytes');
  let id = 0;
  let value: Omit<Partition, 'id'> = { state: 'unknown', stateChangedS: 0 };
  while (entry.next()) {
    if (entry.field === 1) id = entry.int32();
    else if (entry.field === 2) value = readPartitionDesc(entry);
  }
  desc.failure ??= entry.failure;
  return { id, ...value };
}

/** dskit drops a partition ring in which any field is malformed, so unused fields are checked too. */
function readPartitionDesc(entry: ProtoReader): Omit<Partition, 'id'> {
  const reader = entry.message();
  let state: PartitionState = 'unknown';
  let stateChangedS = 0;
  while (reader.next()) {
    if (reader.field === 1) reader.countPacked();
    else if (reader.field === 2) state = PARTITION_STATES[reader.int32()] ?? 'unknown';
    else if (reader.field === 3) stateChangedS = reader.int64();
    else if (reader.field <= 6) reader.int64();
  }
  entry.failure ??= reader.failure;
  return { state, stateChangedS };
}

function readOwner(desc: ProtoReader): PartitionOwner {
  const entry = desc.entry('bytes', 'bytes');
  let id = '';
  let value: Omit<PartitionOwner, 'id'> = { partition: 0, isDeleted: false, updatedS: 0 };
  while (entry.next()) {
    if (entry.field === 1) id = entry.text();
    else if (entry.field === 2) value = readOwnerDesc(entry);
  }
  desc.failure ??= entry.failure;
  return { id, ...value };
}

function readOwnerDesc(entry: ProtoReader): Omit<PartitionOwner, 'id'> {
  const reader = entry.message();
  const owner = { partition: 0, isDeleted: false, updatedS: 0 };
  while (reader.next()) {
    if (reader.field === 1) owner.partition = reader.int32();
    else if (reader.field === 2) owner.isDeleted = reader.int32() === OWNER_DELETED;
    else if (reader.field === 3) owner.updatedS = reader.int64();
  }
  entry.failure ??= reader.failure;
  return owner;
}

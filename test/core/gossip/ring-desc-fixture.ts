/** Values of dskit ring keys for the tests. */

import { encodeProto, type ProtoField } from '../../../src/core/protocol/codec/protobuf.ts';
import { encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';
import {
  OWNER_DELETED,
  PARTITION_RING_CODEC,
  PARTITION_STATES,
  type Partition,
  type PartitionOwner,
  type PartitionRingDesc,
} from '../../../src/core/protocol/dskit-partitions.ts';
import type { KvPair } from '../../../src/core/protocol/dskit-ring.ts';
import { finish } from '../../../src/core/protocol/work.ts';

export interface DescInstance {
  readonly id: string;
  readonly address: string;
  readonly zone: string;
  /** Unix seconds. */
  readonly timestamp: number;
  /** Unix seconds; 0 where the writer does not say. */
  readonly registered?: number;
  /** ring.proto `InstanceState`; 0 = ACTIVE. */
  readonly state?: number;
}

/** A `Desc` with these instances, as dskit stores it. */
export function ringDesc(instances: readonly DescInstance[]): Uint8Array {
  const entries = instances.map(({ id, address, zone, timestamp, state = 0, registered = 0 }) =>
    encodeProto([
      [1, id],
      [
        2,
        encodeProto([
          [1, address],
          [2, timestamp],
          [3, state],
          [7, zone],
          [8, registered],
        ]),
      ],
    ]),
  );
  return finish(encodeSnappy(encodeProto(entries.map((entry) => [1, entry]))));
}

export function partition(id: number, state: Partition['state'] = 'active', stateChangedS = 1): Partition {
  return { id, state, stateChangedS };
}

/** The owner of the partition whose number ends `id`. */
export function owner(id: string, updatedS = 1, isDeleted = false): PartitionOwner {
  return { id, partition: Number(/\d+$/.exec(id)), isDeleted, updatedS };
}

/** A `PartitionRingDesc` as dskit stores it, without tokens. */
export function partitionRingDesc({ partitions = [], owners = [] }: Partial<PartitionRingDesc>): Uint8Array {
  const entry = (key: number | string, value: readonly ProtoField[]) =>
    encodeProto([
      [1, key],
      [2, encodeProto(value)],
    ]);
  const partitionFields = partitions.map(
    ({ id, state, stateChangedS }): ProtoField => [
      1,
      entry(id, [
        [2, PARTITION_STATES.indexOf(state)],
        [3, stateChangedS],
        [4, id],
      ]),
    ],
  );
  const ownerFields = owners.map(
    ({ id, partition, isDeleted, updatedS }): ProtoField => [
      2,
      entry(id, [
        [1, partition],
        [2, isDeleted ? OWNER_DELETED : 1],
        [3, updatedS],
      ]),
    ],
  );
  return finish(encodeSnappy(encodeProto([...partitionFields, ...ownerFields])));
}

/** Tempo's partition ring as gossip carries it. */
export function partitionPair(desc: Partial<PartitionRingDesc>): KvPair {
  const value = partitionRingDesc(desc);
  return {
    key: 'collectors/livestore-partitions',
    value,
    codec: PARTITION_RING_CODEC,
    deleted: false,
    updateTimeMs: 0,
  };
}

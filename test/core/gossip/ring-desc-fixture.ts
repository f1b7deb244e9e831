/** Values of dskit ring keys for the tests. */
import { encodeProto } from '../../../src/core/protocol/codec/protobuf.ts';
import { encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';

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
  return encodeSnappy(encodeProto(entries.map((entry) => [1, entry])));
}

/** The limits of the partition ring's decoder. The golden vectors show that it reads what dskit reads. */

import t from 'tap';
import { encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';
import { decodePartitionRing } from '../../../src/core/protocol/dskit-partitions.ts';
import { RING_ENTRIES_MAX } from '../../../src/core/protocol/limits.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { owner, partition, partitionRingDesc } from '../gossip/ring-desc-fixture.ts';
import { unhex } from './golden.ts';

function reasonOf(value: Uint8Array, maxBytes?: number): string | undefined {
  const read = finish(decodePartitionRing(value, maxBytes));
  return read.ok ? undefined : read.reason;
}

t.test('the last entry of a repeated key counts', async (t) => {
  const value = partitionRingDesc({
    partitions: [partition(0, 'pending'), partition(0, 'inactive', 9)],
    owners: [owner('store-0'), owner('store-0', 7, true)],
  });
  t.strictSame(finish(decodePartitionRing(value)), {
    ok: true,
    value: { partitions: [partition(0, 'inactive', 9)], owners: [owner('store-0', 7, true)] },
  });
});

t.test('a malformed ring is not read', async (t) => {
  t.equal(reasonOf(finish(encodeSnappy(unhex('0a05080112')))), 'protobuf_truncated', 'an entry that is cut off');
  t.equal(
    reasonOf(finish(encodeSnappy(unhex('0a06080112023200')))),
    'protobuf_invalid',
    'a lock time that is not a number',
  );
  t.equal(
    reasonOf(finish(encodeSnappy(unhex('12070a016112021200')))),
    'protobuf_invalid',
    "an owner's state that is not one",
  );
});

t.test('size and entries are limited', async (t) => {
  const partitions = Array.from({ length: RING_ENTRIES_MAX }, (_, id) => partition(id));
  const full = partitionRingDesc({ partitions });
  t.equal(reasonOf(full), undefined);
  t.equal(reasonOf(full, 1_000), 'expanded_limit');
  t.equal(reasonOf(partitionRingDesc({ partitions, owners: [owner('store-0')] })), 'entries_limit');
});

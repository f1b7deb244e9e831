/** dskit's partition rings: the decoder, the merge in the gossip view, and the judge. */

import { deepStrictEqual, strictEqual } from 'node:assert';
import { checkPartitions } from '../../../src/control/ring/partitions.ts';
import { quarantinePacket } from '../../../src/core/gossip/merge/quarantine-messages.ts';
import { PartitionRings } from '../../../src/core/gossip/partition-rings.ts';
import { decodeSnappy, encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';
import { decodePartitionRing, PARTITION_RING_CODEC } from '../../../src/core/protocol/dskit-partitions.ts';
import { decodeKvPair, encodeKvPair } from '../../../src/core/protocol/dskit-ring.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { frame, START_MS } from '../../core/gossip/frames.ts';
import { owner, partition, partitionPair } from '../../core/gossip/ring-desc-fixture.ts';
import { value } from '../../core/protocol/golden.ts';
import { allocatingAtMost } from '../checks.ts';
import { FOREIGNER, goldenSeeds, QUARANTINE } from '../gossip.ts';
import { defineTarget } from '../target.ts';

const DESC_MAX_BYTES = 128 * 1024;

const PAIR = partitionPair({
  partitions: [partition(0), partition(1, 'inactive')],
  owners: [owner('a-0'), owner('a-1', 5, true), owner(`${FOREIGNER.name}/1`)],
});

export const target = defineTarget({
  choices: { bodyIs: ['desc', 'value'], kind: ['change', 'whole_of_app'] },
  quickRuns: 500,
  seeds() {
    const golden = goldenSeeds('kv').map((pair) => value(decodeKvPair(pair)));
    return [PAIR, ...golden.filter(({ codec }) => codec === PARTITION_RING_CODEC)].flatMap((pair) => [
      [value(finish(decodeSnappy(pair.value, DESC_MAX_BYTES)))] as const,
      [pair.value, { bodyIs: 'value' }] as const,
    ]);
  },
  run(body, { bodyIs, kind }) {
    const pair = { ...PAIR, value: bodyIs === 'desc' ? finish(encodeSnappy(body)) : body };
    const packet = encodeMessage({ type: 'user', data: finish(encodeKvPair(pair)) });
    strictEqual(finish(quarantinePacket(packet, QUARANTINE, frame({ transport: 'dskit' }))).packet, packet);
    if (!allocatingAtMost(2 * DESC_MAX_BYTES, () => finish(decodePartitionRing(pair.value, DESC_MAX_BYTES))).ok) return;
    const rings = new PartitionRings();
    finish(rings.note(PAIR, START_MS, 'whole_of_peer'));
    if (!finish(rings.note(pair, START_MS + 60_000, kind))) return;
    const once = rings.all();
    finish(rings.note(pair, START_MS + 60_000, kind));
    deepStrictEqual(rings.all(), once, 'a repeated value changes nothing');
    const instances = [{ id: FOREIGNER.name, heartbeatS: 0, hasLeft: false, isForeign: true }];
    checkPartitions(once, { instances, members: [], pods: [{ name: 'a-0' }], nowS: START_MS / 1_000 });
  },
});

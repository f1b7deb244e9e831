/** dskit's key-value pairs and ring descriptors, and quarantine's rewriting of them. */

import { deepStrictEqual, ok } from 'node:assert';
import { stripsInstance } from '../../../src/core/gossip/merge/quarantine.ts';
import { quarantinePacket } from '../../../src/core/gossip/merge/quarantine-messages.ts';
import { decodeSnappy, encodeSnappy } from '../../../src/core/protocol/codec/snappy.ts';
import {
  createKvReader,
  decodeKvPair,
  decodeRingDesc,
  encodeKvPair,
  type KvPair,
  type RingInstance,
} from '../../../src/core/protocol/dskit-ring.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { frame, recordPair } from '../../core/gossip/frames.ts';
import { value } from '../../core/protocol/golden.ts';
import { allocatingAtMost, CHUNKINGS, chunksOf } from '../checks.ts';
import { FOREIGNER, goldenSeeds, QUARANTINE, RING, ringPair, viewAfter } from '../gossip.ts';
import { defineTarget } from '../target.ts';

/** Low bounds, which short inputs reach. */
const DESC_MAX_BYTES = 128 * 1024;
const PAIR_MAX_BYTES = 500;

function readRun(chunks: readonly Uint8Array[]): unknown {
  const pairs: Buffer[] = [];
  const reader = createKvReader((pair) => pairs.push(Buffer.from(finish(encodeKvPair(pair)))), PAIR_MAX_BYTES);
  for (const chunk of chunks) reader.push(chunk);
  return [reader.end(), pairs];
}

function instancesOf({ codec, value: desc }: KvPair): RingInstance[] | undefined {
  const instances = allocatingAtMost(2 * DESC_MAX_BYTES, () => finish(decodeRingDesc(codec, desc, DESC_MAX_BYTES)));
  return instances.ok ? instances.value : undefined;
}

function descsOf(pairs: readonly Uint8Array[]): Uint8Array[] {
  const descs = pairs.map((pair) => finish(decodeSnappy(value(decodeKvPair(pair)).value, DESC_MAX_BYTES)));
  return descs.flatMap((desc) => (desc.ok ? [desc.value] : []));
}

export const target = defineTarget({
  choices: { bodyIs: ['desc', 'pair', 'run'], direction: ['inbound', 'outbound'], chunking: CHUNKINGS },
  quickRuns: 500,
  seeds() {
    const pairs = [finish(encodeKvPair(ringPair(RING))), ...goldenSeeds('kv')];
    return [
      ...descsOf(pairs).map((desc) => [desc] as const),
      ...pairs.map((pair) => [pair, { bodyIs: 'pair' }] as const),
      ...goldenSeeds('kv-run').map((run) => [run, { bodyIs: 'run' }] as const),
    ];
  },
  run(body, { bodyIs, direction, chunking }) {
    if (bodyIs === 'run') {
      deepStrictEqual(readRun(chunksOf(body, chunking)), readRun([body]));
      return;
    }
    const data = bodyIs === 'pair' ? body : finish(encodeKvPair(ringPair(finish(encodeSnappy(body)))));
    const source = frame({ transport: 'dskit', direction });
    const { packet } = finish(quarantinePacket(encodeMessage({ type: 'user', data }), QUARANTINE, source));
    const pair = decodeKvPair(data);
    if (!pair.ok) return;
    viewAfter((view) => recordPair(view, source, pair.value));
    const before = instancesOf(pair.value);
    if (before === undefined) return;
    ok(packet !== undefined, 'a user message is never dropped');
    const after = instancesOf(value(decodeKvPair(packet.subarray(1))));
    ok(after !== undefined, 'what quarantine writes is a ring');
    const isStripped = (instance: RingInstance): boolean =>
      stripsInstance(instance, QUARANTINE, direction === 'inbound');
    deepStrictEqual(after.filter(isStripped), []);
    const others = (instances: readonly RingInstance[]) => instances.filter(({ id }) => id !== FOREIGNER.name);
    deepStrictEqual(others(after), others(before));
  },
});

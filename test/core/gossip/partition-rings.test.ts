/** Partition rings from gossip to the view, and quarantine's indifference to them. */

import t from 'tap';
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { KV_SILENT_MS } from '../../../src/core/gossip/instances.ts';
import { createQuarantine, NO_QUARANTINE_RULES } from '../../../src/core/gossip/merge/quarantine.ts';
import { quarantinePacket, quarantinePushPull } from '../../../src/core/gossip/merge/quarantine-messages.ts';
import { PARTITION_ENTRIES_MAX, PARTITION_RINGS_MAX } from '../../../src/core/gossip/partition-rings.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import type { PartitionRingDesc } from '../../../src/core/protocol/dskit-partitions.ts';
import { encodeKvPair, type KvPair } from '../../../src/core/protocol/dskit-ring.ts';
import { encodeMessage, encodePushPull } from '../../../src/core/protocol/messages.ts';
import { finish } from '../../../src/core/protocol/work.ts';
import { encodeKvRun } from '../protocol/wire-kit.ts';
import { frame, recordPair, row, START_MS } from './frames.ts';
import { ringPair } from './merged-ring.ts';
import { owner, partition, partitionPair } from './ring-desc-fixture.ts';

const WRITERS = {
  broadcast: { kind: 'packet', direction: 'inbound' },
  peer: { kind: 'stream', direction: 'inbound' },
  app: { kind: 'stream', direction: 'outbound' },
  rejected: { kind: 'stream', direction: 'inbound', rejected: true },
} satisfies Record<string, Partial<FrameSource>>;

function createView() {
  const identity = { cidrs: [], names: [] };
  const view = createGossipView({ startedMs: START_MS, identity, graceMs: 0, proven: () => false });
  return {
    view,
    hear(writer: keyof typeof WRITERS, desc: Partial<PartitionRingDesc>, afterMs = 0, change: Partial<KvPair> = {}) {
      const source = frame({ transport: 'dskit', atMs: START_MS + afterMs, ...WRITERS[writer] });
      recordPair(view, source, { ...partitionPair(desc), ...change });
    },
    ring: () => view.partitionRings()[0],
  };
}

t.test('the later entry wins, and a deletion within the same second', async (t) => {
  const { hear, ring } = createView();
  hear('broadcast', { partitions: [partition(0, 'active', 5), partition(1, 'active', 5)], owners: [owner('a-0', 5)] });
  hear('broadcast', { partitions: [partition(0, 'pending', 4), partition(1, 'inactive', 6)] });
  hear('broadcast', { partitions: [partition(0, 'inactive', 5)], owners: [owner('a-0', 5, true)] });
  hear('broadcast', { owners: [owner('a-0', 5)] });
  hear('rejected', { owners: [owner('a-0', 9)] });
  t.strictSame(ring()?.partitions, [partition(0, 'active', 5), partition(1, 'inactive', 6)]);
  t.strictSame(ring()?.owners, [owner('a-0', 5, true)]);
  t.equal(ring()?.wholeMs, 0, 'broadcasts do not show the whole ring');
  hear('peer', { partitions: [partition(1, 'deleted', 6)] }, 60_000);
  t.strictSame(ring()?.partitions, [partition(0, 'active', 5), partition(1, 'deleted', 6)]);
  t.equal(ring()?.wholeMs, START_MS + 60_000);
});

t.test("the app's whole value corrects what the fence has missed", async (t) => {
  const { hear, ring } = createView();
  hear('peer', { owners: [owner('missed-0'), owner('left-1', 5, true), owner('revived-2', 5, true)] });
  hear('broadcast', { owners: [owner('new-3')] }, 55_000);
  hear('app', { owners: [owner('revived-2', 1)] }, 60_000);
  t.strictSame(ring()?.owners, [owner('left-1', 5, true), owner('revived-2', 1), owner('new-3')]);
});

t.test('deleted keys, silent rings and old tombstones are forgotten', async (t) => {
  const { view, hear, ring } = createView();
  hear('peer', { partitions: [partition(0)], owners: [owner('a-0', 5, true)] });
  hear('peer', {}, KV_SILENT_MS, { value: new Uint8Array(0) });
  hear('peer', {}, KV_SILENT_MS);
  view.instances(START_MS + KV_SILENT_MS + 1);
  t.strictSame([ring()?.partitions, ring()?.owners, ring()?.unread], [[partition(0)], [], undefined]);
  view.instances(START_MS + 2 * KV_SILENT_MS + 1);
  t.equal(ring(), undefined);
  hear('peer', { partitions: [partition(0)] });
  hear('peer', { partitions: [partition(0)] }, 0, { deleted: true });
  t.equal(ring(), undefined);
});

t.test('a malformed value is counted, and changes nothing', async (t) => {
  const { view, hear, ring } = createView();
  hear('peer', { partitions: [partition(0)] });
  hear('app', {}, 60_000, { value: Uint8Array.of(2, 4, 0x0a, 0x7f) });
  t.strictSame([ring()?.partitions, ring()?.wholeMs], [[partition(0)], START_MS]);
  t.strictSame(ring()?.unread, { atMs: START_MS + 60_000, reason: 'protobuf_truncated' });
  t.equal(view.instances(START_MS).keys[0]?.unreadable, 1);
});

t.test('a ring that does not fit is not kept in part', async (t) => {
  const { view, hear } = createView();
  const sizes = () => view.partitionRings().map((one) => [one.partitions.length, one.wholeMs, one.unread?.reason]);
  hear('peer', { partitions: Array.from({ length: PARTITION_ENTRIES_MAX - 1 }, (_, id) => partition(id)) });
  hear('peer', { partitions: [partition(0), partition(1)] }, 0, { key: 'second' });
  t.strictSame(sizes(), [
    [PARTITION_ENTRIES_MAX - 1, START_MS, undefined],
    [0, 0, 'entries_limit'],
  ]);
  hear('peer', { owners: [owner(`${'a'.repeat(600)}-0`)] });
  t.strictSame(sizes().at(-1), [0, 0, 'entries_limit'], 'an ID that is too long');
  for (let i = 0; i < 2 * PARTITION_RINGS_MAX; i++) hear('peer', {}, 0, { key: `key-${i}` });
  t.equal(sizes().length, PARTITION_RINGS_MAX);
});

t.test("quarantine strips a foreign member's instance, and leaves its partition and its ownership", async (t) => {
  const foreign = { name: 'other-1', address: '10.9.9.9', port: 7946 };
  const set = createQuarantine({
    ...NO_QUARANTINE_RULES,
    foreign: [foreign],
    instances: [{ key: 'collectors/ring', id: foreign.name, address: `${foreign.address}:9095`, timestamp: 1 }],
  });
  const whole = partitionPair({ partitions: [partition(1)], owners: [owner(foreign.name)] });
  const pairs = [whole, { ...whole, value: Uint8Array.of(0xff) }, { ...whole, codec: 'unknown' }];
  for (const direction of ['inbound', 'outbound'] as const) {
    const source = frame({ transport: 'dskit', direction });
    for (const pair of pairs) {
      const packet = encodeMessage({ type: 'user', data: finish(encodeKvPair(pair)) });
      t.equal(finish(quarantinePacket(packet, set, source)).packet, packet);
    }
    const userState = encodeKvRun([ringPair(foreign.name, foreign.address), ...pairs]);
    const { message, stripped } = finish(
      quarantinePushPull(encodePushPull({ join: false, nodes: [row('a')], userState }), set, source),
    );
    t.ok(stripped > 0);
    t.ok(Buffer.from(message ?? []).includes(Buffer.from(encodeKvRun(pairs))));
  }
});

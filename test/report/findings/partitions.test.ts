/** The findings about partition rings, from gossip to the GossipRing. test/interop/partitions.test.ts has real members. */

import t from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { RingPod } from '../../../src/control/ring/orphans.ts';
import type { KvPair } from '../../../src/core/protocol/dskit-ring.ts';
import { eventsOf } from '../../../src/modes/leader/status/events.ts';
import { isNotable } from '../../../src/report/findings/finding.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { frame, recordPair, START_MS } from '../../core/gossip/frames.ts';
import { ringPair } from '../../core/gossip/merged-ring.ts';
import { owner, partition, partitionPair } from '../../core/gossip/ring-desc-fixture.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { overNodes, overviewAt, UNFENCED } from './scenes.ts';

const HEALTHY = { partitions: [partition(0), partition(1)], owners: [owner('prod-0'), owner('prod-1')] };
const PODS: readonly RingPod[] = ['prod-0', 'prod-1', 'prod-2'].map((name) => ({ name, ready: true }));

/** A fence that reads the pairs in a push/pull, `afterMs` after its start. */
function fenceWith(pairs: readonly KvPair[], afterMs = 60_000, kind: 'stream' | 'packet' = 'stream') {
  const fence = fedFence();
  fence.pass(afterMs);
  for (const pair of pairs) recordPair(fence.inspection.gossip, frame({ atMs: fence.context.now(), kind }), pair);
  return fence;
}

/** The owner of partition 7 has left at the fence's start. */
function scaledDown(state: 'active' | 'inactive' = 'active'): KvPair {
  return partitionPair({
    partitions: [...HEALTHY.partitions, partition(7, state, START_MS / 1_000)],
    owners: [...HEALTHY.owners, owner('prod-7', START_MS / 1_000, true)],
  });
}

async function findingsOf(fence: FenceState, pods?: readonly RingPod[]) {
  const gateway = pods && gatewayState({ podsOf: () => pods });
  const { rings } = await overviewAt({ ...processOf(fence), ...(gateway && { gateway }) });
  return rings[0]?.findings ?? [];
}

async function notableCodesOf(...given: Parameters<typeof findingsOf>): Promise<string[]> {
  return (await findingsOf(...given)).filter(isNotable).map(({ code }) => code);
}

t.test('a scale-down is reported after a minute where the pods are known, and else after ten', async (t) => {
  t.strictSame(await notableCodesOf(fenceWith([scaledDown()], 60_000), PODS), ['isolated']);
  t.strictSame(await notableCodesOf(fenceWith([scaledDown()], 61_000), PODS), ['partition_without_owner']);
  t.strictSame(await notableCodesOf(fenceWith([scaledDown()], 600_000)), ['isolated']);
  const late = fenceWith([scaledDown()], 601_000);
  const [before, { object }] = [await overNodes([fenceWith([])]), await overNodes([late])];
  matches(t, object, { verdict: 'PartitionWithoutOwner', findings: { text: /^Partition 7 in .* Start the ingester/ } });
  matches(t, object.conditions[0], { type: 'Ready', status: 'False', reason: 'PartitionWithoutOwner' });
  matches(t, eventsOf(before.object, object), [{ type: 'Warning', reason: 'PartitionWithoutOwner' }]);
  matches(t, (await findingsOf(late, [...PODS, { name: 'prod-7' }]))[0]?.text, /Find out why prod-7 has not joined/);
});

t.test('a ring is not judged from a part of it, from old gossip, or while members are missing', async (t) => {
  const isReported = async (fence: FenceState) => (await notableCodesOf(fence)).includes('partition_without_owner');
  const fence = fenceWith([scaledDown()], 601_000);
  t.equal(await isReported(fence), true);
  t.equal(await isReported(fenceWith([scaledDown()], 601_000, 'packet')), false);
  t.equal(await isReported(changed(fence, { adoption: { cutOffs: () => [UNFENCED] } })), false);
  const missing = () => [{ name: 'prod-7', address: '10.0.0.7', isApart: true }];
  t.equal(await isReported(changed(fence, { adoption: { missing } })), false);
  fence.pass(fence.config.memory.windowMs + 1);
  t.equal(await isReported(fence), false);
});

t.test("an inactive partition without an owner is only a note, except in Tempo's ring", async (t) => {
  const ofMimir = fenceWith([{ ...scaledDown('inactive'), key: 'ingester-partitions' }], 601_000);
  t.strictSame(await notableCodesOf(ofMimir), ['isolated']);
  t.ok((await findingsOf(ofMimir)).some(({ code }) => code === 'inactive_partition_without_owner'));
  t.strictSame(await notableCodesOf(fenceWith([scaledDown('inactive')], 601_000)), ['partition_without_owner']);
});

t.test("another cluster's owners are named, escaped, unless we use their IDs too", async (t) => {
  const textOf = async (id: string) => {
    const fence = fedFence();
    fence.merge(`${id}-0a1b2c3d`, '10.9.0.1');
    const source = frame({ atMs: fence.context.now(), kind: 'stream' });
    recordPair(fence.inspection.gossip, source, ringPair(id, '10.9.0.1', source.atMs));
    recordPair(fence.inspection.gossip, source, partitionPair({ ...HEALTHY, owners: [...HEALTHY.owners, owner(id)] }));
    return (await findingsOf(fence)).find(({ code }) => code === 'foreign_partition_owners')?.text;
  };
  matches(t, await textOf('dev\u001b-1'), /own partitions in collectors\/livestore-partitions: dev\\x1b-1\. /);
  t.equal(await textOf('prod-1'), undefined);
});

t.test('a malformed ring is a warning, and another codec only a note', async (t) => {
  const healthy = partitionPair(HEALTHY);
  const malformed = fenceWith([{ ...healthy, value: Uint8Array.of(2, 4, 0x0a, 0x7f) }]);
  t.strictSame(await notableCodesOf(malformed), ['isolated', 'partition_ring_unread']);
  malformed.pass(malformed.config.memory.windowMs + 1);
  t.strictSame(await notableCodesOf(malformed), ['isolated']);
  const seed = { ...healthy, key: 'usagestats_token', codec: 'usagestats.jsonCodec' };
  const withOthers = fenceWith([healthy, seed, { ...healthy, key: 'a\n', codec: 'new' }]);
  t.strictSame(await notableCodesOf(withOthers), ['isolated']);
  const note = (await findingsOf(withOthers)).find(({ code }) => code === 'codec_unread');
  matches(t, note?.text, /: a\\\w+ \(new\) and usagestats_token \(usagestats.jsonCodec\)\.$/);
});

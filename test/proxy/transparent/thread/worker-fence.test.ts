/** What a fence in the engine's thread looks with: rules that change by message, and rings for what it saw. */
import t from 'tap';
import { keyOfRing, noteSealOfMember } from '../../../../src/proxy/app.ts';
import type { PayloadAccess } from '../../../../src/proxy/contract.ts';
import { createInspectionQueues } from '../../../../src/proxy/inspection/inspection.ts';
import { createQueueReader } from '../../../../src/proxy/inspection/queue.ts';
import { createWorkerPayload } from '../../../../src/proxy/transparent/thread/worker-fence.ts';
import { createRecorder, source } from '../../inspection/kit.ts';

const offer = ({ packet }: PayloadAccess, bytes: Uint8Array, of = source()) => packet(of, bytes, 0, bytes.length);
/** Reads what waits in a ring. */
function read(ring: ArrayBufferLike) {
  const { packets, streams, inspector } = createRecorder();
  const reader = createQueueReader(ring, inspector);
  while (reader.inspectNext() !== undefined);
  return [...packets, ...streams].map(({ source: { kind, rejected }, bytes }) => [kind, rejected, bytes.toString()]);
}
const now = () => source().atMs;
const NONE = { keys: [], reseal: false, quarantine: undefined };
const rules = {
  foreign: [{ name: 'b-1', address: '10.0.0.9', port: 7946 }],
  own: [],
  identity: { cidrs: [], names: [] },
};

t.test('rules come and go', async (t) => {
  const inside = createWorkerPayload(NONE, undefined, now);
  t.equal(inside.keyring(), undefined);
  t.equal(inside.quarantine(), undefined);
  t.equal(inside.reseal(), false);
  inside.change({ keys: [new Uint8Array(32), new Uint8Array(16)], reseal: true, quarantine: structuredClone(rules) });
  t.equal(inside.keyring()?.size, 2);
  t.equal(inside.reseal(), true);
  t.equal(inside.quarantine()?.foreignAlive('b-1', Uint8Array.of(10, 0, 0, 9), 7946), true);
  inside.change(NONE);
  t.equal(inside.keyring(), undefined);
  t.equal(inside.quarantine(), undefined);
});

t.test('which key the members seal with is told once for each change, and lives as long as the keys', async (t) => {
  const keys = [new Uint8Array(32).fill(1), new Uint8Array(16).fill(2)];
  const told: (number | undefined)[] = [];
  const inside = createWorkerPayload({ ...NONE, keys }, undefined, now, (key) => told.push(key[0]));
  const seen = (key: number) => {
    const keyring = inside.keyring();
    noteSealOfMember(keyring === undefined ? undefined : { keyring, key });
  };
  for (const key of [0, 0, 1, 1]) seen(key);
  t.strictSame(told, [1, 2]);
  inside.change({ ...NONE, reseal: true, keys: keys.map((key) => Uint8Array.from(key)) });
  const kept = inside.keyring();
  t.equal(kept === undefined ? undefined : keyOfRing(kept), 1, 'other rules, the same keys');
  inside.change({ ...NONE, keys: [...keys].reverse() });
  seen(0);
  t.strictSame(told, [1, 2, 2], 'by the key and not its place');
});

t.test('streams and rejected frames are urgent, what passed only when its ring fills', async (t) => {
  const rings = createInspectionQueues();
  const inside = createWorkerPayload(NONE, rings, now);
  const isUrgentWithout = (ring: ArrayBufferLike) => {
    read(ring);
    return inside.isUrgent();
  };
  offer(inside, Buffer.alloc(1_000), source());
  t.notOk(inside.isUrgent());
  for (let i = 0; i < 100; i++) offer(inside, Buffer.alloc(1_000), source());
  t.ok(inside.isUrgent(), 'more than a third of the ring');
  t.notOk(isUrgentWithout(rings.own), 'read');
  offer(inside, Buffer.from('x'), source({ rejected: true }));
  t.ok(inside.isUrgent(), 'rejected');
  t.notOk(isUrgentWithout(rings.rejected));
  for (const rejected of [false, true]) {
    inside.stream(source({ kind: 'stream', rejected }))?.end(true);
    t.ok(inside.isUrgent(), `a stream, ${rejected ? 'rejected' : 'passed'}`);
    t.notOk(isUrgentWithout(rejected ? rings.rejectedStreams : rings.ownStreams));
  }
  t.notOk(createWorkerPayload(NONE, undefined, now).isUrgent(), 'nothing is inspected');
});

t.test('packets and streams go to the ring of their kind; without rings nowhere', async (t) => {
  const rings = createInspectionQueues();
  const inside = createWorkerPayload(NONE, rings, now);
  offer(inside, Buffer.from('passed'), source());
  offer(inside, Buffer.from('rejected'), source({ rejected: true }));
  for (const rejected of [false, true]) {
    const tap = inside.stream(source({ kind: 'stream', rejected }));
    tap?.push(Buffer.from('bytes'));
    tap?.end(true);
  }
  t.strictSame(read(rings.own), [['packet', false, 'passed']]);
  t.strictSame(read(rings.rejected), [['packet', true, 'rejected']]);
  t.strictSame(read(rings.ownStreams), [['stream', false, 'bytes']]);
  t.strictSame(read(rings.rejectedStreams), [['stream', true, 'bytes']]);
  t.equal(createWorkerPayload(NONE, undefined, now).stream(source({ kind: 'stream' })), undefined);
  t.doesNotThrow(() => offer(createWorkerPayload(NONE, undefined, now), Buffer.from('x')));
});

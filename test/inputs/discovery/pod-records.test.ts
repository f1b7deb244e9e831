import t from 'tap';
import { DNS_AGE_MS } from '../../../src/core/policy/admission.ts';
import { CONFIRM_TIMEOUT_MS, CONFIRMATIONS_MAX, FORMER_PODS_MAX } from '../../../src/inputs/discovery/pod-records.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { mockCluster, RING, refOf } from './mock-cluster.ts';

const ADDRESS = '10.0.0.3';

function setUp() {
  const clock = createFakeClock();
  return { clock, ...mockCluster(clock) };
}

t.test('a pod that leaves the watch is requested only on demand, by name, and once at a time', async (t) => {
  const cluster = setUp();
  const { records, server } = cluster;
  cluster.put('a', [ADDRESS]);
  cluster.delete('a');
  t.strictSame([records.get('uid-a')?.state, records.at(ADDRESS), server.requests], ['missing', [], []]);
  await Promise.all([records.confirm({ uid: 'uid-a' }), records.confirm({ uid: 'uid-a' })]);
  t.equal(records.get('uid-a')?.state, 'gone');
  await cluster.clock.pass(DNS_AGE_MS);
  await records.confirm(refOf('a'));
  t.strictSame(server.requests, ['/api/v1/namespaces/default/pods?metadata.name=a']);
});

t.test('an unknown UID without a name is never taken for deleted', async (t) => {
  const { records, server } = setUp();
  await records.confirm({ uid: 'of-another-cluster' });
  t.strictSame([records.get('of-another-cluster'), server.requests], [undefined, []]);
});

t.test('the watch overrides a request', async (t) => {
  const cluster = setUp();
  const request = cluster.records.confirm(refOf('a'));
  cluster.put('a', [ADDRESS]);
  await request;
  t.equal(cluster.records.get('uid-a')?.state, 'watched');
});

t.test('a pod that was requested just before it entered the watch is requested again when it leaves', async (t) => {
  const cluster = setUp();
  cluster.put('a', [ADDRESS], { isWatched: false });
  await cluster.records.confirm(refOf('a'));
  cluster.put('a', [ADDRESS]);
  cluster.delete('a');
  await cluster.records.confirm(refOf('a'));
  t.equal(cluster.records.get('uid-a')?.state, 'gone');
});

t.test('a pod keeps the time of its address while other fields change', async (t) => {
  const { clock, records, put } = setUp();
  const placedMs = clock.now();
  put('a', [ADDRESS]);
  await clock.pass(1_000);
  put('a', [ADDRESS]);
  t.strictSame([records.get('uid-a')?.placedMs, records.at(ADDRESS).length], [placedMs, 1]);
  put('a', ['10.0.0.4']);
  t.strictSame([records.get('uid-a')?.placedMs, records.at(ADDRESS).length], [clock.now(), 0]);
});

t.test('the last holder of an address is a pod of the same ring that had it at about that time', async (t) => {
  const { clock, records, put } = setUp();
  const holder = (atMs = clock.now()) => records.lastHolder(RING, ADDRESS, atMs)?.name;
  put('other', [ADDRESS], { ring: 'green' });
  t.equal(holder(), undefined);
  put('a', [ADDRESS]);
  t.equal(holder(), 'a');
  put('a', [ADDRESS], { finished: true });
  const leftMs = clock.now();
  await clock.pass(DNS_AGE_MS + 1);
  t.strictSame([holder(leftMs), holder()], ['a', undefined]);
});

t.test('records and requests are limited', async (t) => {
  const cluster = setUp();
  for (let i = 0; i <= FORMER_PODS_MAX; i++) {
    cluster.put(`${i}`, []);
    cluster.delete(`${i}`);
  }
  t.strictSame([cluster.records.get('uid-0'), cluster.records.get('uid-1')?.state], [undefined, 'missing']);
  cluster.server.mode = 'hanging';
  const requests = Array.from({ length: 2 * CONFIRMATIONS_MAX }, (_, i) => cluster.records.confirm(refOf(`${i}`)));
  await cluster.clock.pass(CONFIRM_TIMEOUT_MS);
  await Promise.all(requests);
  t.equal(cluster.server.requests.length, CONFIRMATIONS_MAX);
});

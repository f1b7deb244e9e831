import t from 'tap';
import { DNS_AGE_MS } from '../../../src/core/policy/admission.ts';
import { AllowanceTable, GRANTED_MAX } from '../../../src/inputs/discovery/allowance-table.ts';
import { CONFIRM_INTERVAL_MS } from '../../../src/inputs/discovery/pod-records.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { mockCluster, RING, refOf } from './mock-cluster.ts';

const ADDRESS = '10.0.0.3';
const WAIT_MS = 250;

function setUp() {
  const clock = createFakeClock();
  const cluster = mockCluster(clock);
  const answeredMs = clock.now();
  let published: readonly string[] = [];
  const table: AllowanceTable = new AllowanceTable({
    clock,
    ring: RING,
    pods: cluster.records,
    arePodsCurrent: () => true,
    answeredMs: () => answeredMs,
    isListedPod: () => false,
    onChange() {
      published = table.addresses();
    },
  });
  const claimOf = (name: string) => ({ address: ADDRESS, holder: refOf(name), asOfMs: clock.now() });
  const grant = (name: string) => table.grant(claimOf(name), 'probe', 600_000);
  const isAllowedAfter = async (ms: number) => {
    await clock.pass(ms);
    return published.includes(ADDRESS);
  };
  return { clock, cluster, table, claimOf, grant, isAllowedAfter };
}

t.test('an allowance ends as soon as the API server refutes it', async (t) => {
  const events: Record<string, (cluster: ReturnType<typeof mockCluster>) => void> = {
    'the holder is deleted': (cluster) => cluster.delete('a'),
    'the holder finishes': (cluster) => cluster.put('a', [ADDRESS], { finished: true }),
    'the holder has another address': (cluster) => cluster.put('a', ['10.0.0.4']),
    'a new pod has the same name': (cluster) => cluster.put('a', [], { uid: 'next' }),
    "another ring's pod has the address": (cluster) => cluster.put('b', [ADDRESS], { ring: 'green' }),
  };
  for (const [event, apply] of Object.entries(events)) {
    const { cluster, grant, isAllowedAfter } = setUp();
    cluster.put('a', []);
    grant('a');
    t.equal(await isAllowedAfter(100), true);
    apply(cluster);
    t.equal(await isAllowedAfter(0), false, event);
  }
});

t.test('an allowance keeps its expiry if the pod only leaves the watch', async (t) => {
  for (const mode of ['up', 'down', 'hanging'] as const) {
    const { cluster, grant, isAllowedAfter } = setUp();
    cluster.put('a', []);
    grant('a');
    cluster.server.mode = mode;
    if (mode === 'up') cluster.relabel('a');
    else cluster.delete('a');
    t.equal(await isAllowedAfter(DNS_AGE_MS - 1_000), true, `the API server is ${mode}`);
    t.equal(await isAllowedAfter(2_000), false);
    const { length } = cluster.server.requests;
    t.ok(length > 1 && length <= 1 + DNS_AGE_MS / CONFIRM_INTERVAL_MS, `${length} requests`);
    await isAllowedAfter(DNS_AGE_MS);
    t.equal(cluster.server.requests.length, length, 'the requests end with the allowance');
  }
});

t.test('the deletion of a holder that was never in the watch is noticed', async (t) => {
  const { cluster, grant, isAllowedAfter } = setUp();
  cluster.put('a', [], { isWatched: false });
  grant('a');
  t.equal(await isAllowedAfter(5_000), true);
  cluster.delete('a');
  t.equal(await isAllowedAfter(CONFIRM_INTERVAL_MS + 1_000), false);
});

t.test('a claim waits briefly for the API server, and only if the watch lacks its holder', async (t) => {
  const { clock, cluster, table, claimOf } = setUp();
  cluster.put('new', []);
  t.equal(await table.accepts(claimOf('new'), WAIT_MS), true);
  t.strictSame(cluster.server.requests, []);
  t.equal(await table.accepts(claimOf('deleted'), WAIT_MS), false);
  cluster.server.mode = 'hanging';
  const accepted = table.accepts(claimOf('unknown'), WAIT_MS);
  await clock.pass(WAIT_MS);
  t.equal(await accepted, true);
  cluster.server.mode = 'down';
  cluster.delete('new');
  t.equal(await table.accepts(claimOf('new'), WAIT_MS), false, 'a pod that has left the watch needs a response');
});

t.test('a new holder replaces the old one, whose deletion then changes nothing', async (t) => {
  const { cluster, grant, isAllowedAfter } = setUp();
  cluster.put('old', []);
  cluster.put('new', []);
  grant('old');
  grant('new');
  cluster.delete('old');
  t.equal(await isAllowedAfter(5_000), true);
});

t.test('the grace period ends with the pod that had the address', async (t) => {
  const { clock, cluster, table } = setUp();
  cluster.put('a', [ADDRESS]);
  cluster.delete('a');
  // DNS listed this pod, which the gateway knows under another ring name.
  cluster.put('b', ['10.0.0.9'], { ring: 'green' });
  const review = async (addresses: readonly string[]) => {
    table.setGrace(addresses);
    table.review();
    await clock.pass(0);
    return table.addresses();
  };
  t.strictSame(await review([ADDRESS, '10.0.0.9']), ['10.0.0.9']);
  await clock.pass(2 * DNS_AGE_MS);
  t.strictSame(await review([ADDRESS, '10.0.0.9']), ['10.0.0.9'], 'it does not start again');
  t.strictSame(await review([]), []);
  t.strictSame(await review([ADDRESS]), [ADDRESS], 'a later owner of the address has its own grace period');
});

t.test('the oldest allowance is dropped at the limit, and a stopped table sends no requests', async (t) => {
  const { clock, cluster } = setUp();
  const options = { ring: RING, answeredMs: () => undefined, isListedPod: () => false, onChange() {} };
  const table = new AllowanceTable({ ...options, clock, pods: cluster.records, arePodsCurrent: () => true });
  for (let i = 0; i <= GRANTED_MAX; i++)
    table.grant({ address: `${i}`, holder: refOf('a'), asOfMs: 0 }, 'probe', 600_000);
  t.strictSame([table.addresses().length, table.addresses()[0]], [GRANTED_MAX, '1']);
  table.stop();
  await clock.pass(5_000);
  t.strictSame(cluster.server.requests, []);
});

t.test('no grace period begins for an address that its pod had already left', async (t) => {
  const { clock, cluster, table } = setUp();
  cluster.put('a', [ADDRESS]);
  await clock.pass(1_000);
  cluster.put('a', ['10.0.0.4']);
  table.setGrace([ADDRESS]);
  table.review();
  t.strictSame(table.addresses(), []);
});

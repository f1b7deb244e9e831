/** Gateways compete for one Lease on a mock API server. */
import t from 'tap';
import type { WatchEvent, WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { Election, LEADER_LEASE_MS, RENEW_MS } from '../../../src/inputs/kubernetes/election.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

interface LeasePatch {
  readonly metadata: { readonly resourceVersion: string; readonly annotations: object };
  readonly spec: { readonly holderIdentity: string };
}

/** Each gateway polls once a second. */
const POLL_MS = 1_000;

function setUp() {
  const clock = createFakeClock();
  let lease = { metadata: { uid: 'lease', resourceVersion: '1', annotations: {} }, spec: { holderIdentity: '' } };
  const watchers: (() => void)[] = [];
  const write = ({ metadata, spec }: LeasePatch) => {
    if (metadata.resourceVersion !== lease.metadata.resourceVersion) throw new ApiError('conflict', { status: 409 });
    lease = {
      metadata: { ...metadata, uid: 'lease', resourceVersion: `${Number(metadata.resourceVersion) + 1}` },
      spec,
    };
    for (const wake of watchers.splice(0)) wake();
    return lease;
  };
  const start = (identity: string) => {
    const gateway = { mayLead: true, problem: undefined as string | undefined, link: 'up', writes: 0 };
    const nextEvent = async (): Promise<IteratorResult<WatchEvent>> => {
      await new Promise<void>((wake) => watchers.push(wake));
      return gateway.link === 'cut' ? new Promise(() => {}) : { value: { type: 'MODIFIED', object: lease } };
    };
    const api: WritableApi = {
      async get(_path, _query, take) {
        take(lease);
        return { metadata: lease.metadata, items: [] };
      },
      watch: async () => ({ [Symbol.asyncIterator]: () => ({ next: nextEvent }) }),
      async send(_method, _path, body) {
        gateway.writes++;
        if (gateway.link === 'cut') throw new ApiError('no connection');
        if (gateway.link === 'forbidden') throw new ApiError('leases is forbidden', { status: 403 });
        return write(body as LeasePatch);
      },
    };
    const names = { namespace: 'ringfence', name: 'ours', identity };
    const election = new Election({
      api,
      clock,
      ...names,
      mayLead: () => gateway.mayLead,
      problem: () => gateway.problem,
    });
    election.start();
    return Object.assign(gateway, { election });
  };
  /** Starts `a`, lets it take the Lease, and then starts `b`. */
  const startTwo = async () => {
    const a = start('a');
    await clock.pass(POLL_MS);
    const b = start('b');
    await clock.pass(POLL_MS);
    return { a, b, leaders: () => [a.election.isLeader(), b.election.isLeader()] };
  };
  return { clock, start, startTwo };
}

t.test('the leader keeps the Lease by renewing it, and the other gateway only watches', async (t) => {
  const { clock, startTwo } = setUp();
  const { a, b, leaders } = await startTwo();
  a.writes = 0;
  await clock.pass(12 * RENEW_MS);
  t.strictSame([leaders(), a.writes, b.writes], [[true, false], 12, 0]);
  t.strictSame(b.election.leader(), { holder: 'a' });
});

t.test('a leader that cannot renew its Lease steps down before another gateway takes over', async (t) => {
  const { clock, startTwo } = setUp();
  const { a, leaders } = await startTwo();
  a.link = 'cut';
  const phases = new Set<string>();
  for (let ms = 0; ms < LEADER_LEASE_MS + 2 * POLL_MS; ms += 100) {
    phases.add(leaders().join());
    await clock.pass(100);
  }
  t.strictSame([...phases], ['true,false', 'false,false', 'false,true']);
});

t.test('a leader that stops hands over at once, and another gateway that stops leaves the Lease alone', async (t) => {
  const { clock, start, startTwo } = setUp();
  const { a, leaders } = await startTwo();
  const { signal } = new AbortController();
  const c = start('c');
  await clock.pass(POLL_MS);
  await c.election.stop(signal);
  await a.election.stop(signal);
  await clock.pass(POLL_MS);
  t.strictSame([leaders(), c.writes], [[false, true], 0]);
});

t.test('a gateway does not take a free Lease until it is able to lead', async (t) => {
  const { clock, start } = setUp();
  const a = start('a');
  a.mayLead = false;
  await clock.pass(2 * LEADER_LEASE_MS + POLL_MS);
  t.strictSame([a.writes, a.election.leader()], [0, { why: 'no gateway holds the Lease' }]);
  a.mayLead = true;
  await clock.pass(POLL_MS);
  t.equal(a.election.isLeader(), true);
});

t.test('a missing RBAC permission is the reason for having no leader, and is rarely retried', async (t) => {
  const { clock, start } = setUp();
  const a = start('a');
  a.link = 'forbidden';
  await clock.pass(45_000);
  t.strictSame([a.writes, a.election.leader()], [2, { why: 'leases is forbidden' }]);
  a.link = 'up';
  await clock.pass(30_000);
  t.strictSame(a.election.leader(), { holder: 'a' });
});

t.test("the leader's problem reaches the other gateways through the Lease, until it is fixed", async (t) => {
  const { clock, startTwo } = setUp();
  const { a, b } = await startTwo();
  a.problem = 'the CRD is missing';
  await clock.pass(RENEW_MS);
  t.strictSame(b.election.leader(), { why: 'a reports: the CRD is missing' });
  a.problem = undefined;
  await clock.pass(RENEW_MS);
  t.strictSame(b.election.leader(), { holder: 'a' });
});

/** When a gateway makes the Lease. rig/chart-lifecycle.test.ts shows that on a real API server, and rig/leader.test.ts the election. */
import t from 'tap';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { ApiError } from '../../../src/inputs/kubernetes/api-error.ts';
import { Election, LEADER_LEASE_MS } from '../../../src/inputs/kubernetes/election.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { MockApi } from './mock-api.ts';

const OWNER = { apiVersion: 'apps/v1', kind: 'DaemonSet', name: 'ours', uid: 'of-the-set' };

t.test('a missing Lease is made, after Helm has had time to make its own', async (t) => {
  const clock = createFakeClock();
  const made: unknown[] = [];
  let renewTime = '';
  const api: WritableApi = {
    async get(path, _, take) {
      if (path.endsWith('/pods'))
        take({ metadata: { ownerReferences: [{ ...OWNER, controller: true, blockOwnerDeletion: true }] } });
      return { metadata: { resourceVersion: '1' }, items: [] };
    },
    watch: async () => ({ [Symbol.asyncIterator]: () => ({ next: () => new Promise<never>(() => {}) }) }),
    async send(method, _, body) {
      if (method === 'POST') made.push((body as { metadata: { ownerReferences: unknown } }).metadata.ownerReferences);
      ({ renewTime } = (body as { spec: { renewTime: string } }).spec);
      return { ...(body as object), metadata: { uid: 'made', resourceVersion: '2' } };
    },
  };
  const names = { namespace: 'ringfence', name: 'ours', identity: 'gateway' };
  const election = new Election({ api, clock, ...names, mayLead: () => true, problem: () => undefined });
  await clock.pass(2 * LEADER_LEASE_MS);
  election.start();
  await clock.pass(LEADER_LEASE_MS - 1);
  t.strictSame(made, []);
  matches(t, election.leader(), { why: /there is no Lease/ });
  await clock.pass(LEADER_LEASE_MS);
  t.strictSame(made, [[OWNER]]);
  t.strictSame([election.uid(), election.isLeader()], ['made', true]);
  clock.stepWall(3_600_000);
  await clock.pass(LEADER_LEASE_MS);
  t.ok(
    Math.abs(clock.wallNow() - Date.parse(renewTime)) < LEADER_LEASE_MS,
    'renewTime follows a correction of the wall clock',
  );
  await election.stop(AbortSignal.abort());
});

const leaseOf = (holderIdentity: string) => ({
  metadata: { uid: 'lease', resourceVersion: '1' },
  spec: { holderIdentity },
});

/** A candidate beside a free Lease. Each write waits for `respond`. */
function startCandidate(respond: () => Promise<unknown>) {
  const clock = createFakeClock();
  const api = new MockApi();
  const writes: string[] = [];
  api.put('leases', leaseOf(''));
  api.send = async (_method, path, body) => {
    const { holderIdentity } = (body as ReturnType<typeof leaseOf>).spec;
    writes.push(`${path} ${holderIdentity}`);
    await respond();
    return leaseOf(holderIdentity);
  };
  const names = { namespace: 'ringfence', name: 'ours', identity: 'gateway' };
  const election = new Election({ api, clock, ...names, mayLead: () => true, problem: () => undefined });
  election.start();
  return { clock, api, election, writes };
}

t.test('a candidate that stops during its write waits for it, and then releases the Lease', async (t) => {
  let respond = () => {};
  const response = new Promise<void>((resolve) => (respond = resolve));
  const { clock, api, election, writes } = startCandidate(() => response);
  await clock.pass(4_000);
  const stopped = election.stop(new AbortController().signal);
  respond();
  await stopped;
  const path = '/apis/coordination.k8s.io/v1/namespaces/ringfence/leases/ours';
  t.strictSame([writes, api.watches.size], [[`${path} gateway`, `${path} `], 0]);
});

t.test('a leader stops leading as soon as it sees another holder', async (t) => {
  const { clock, api, election } = startCandidate(async () => {});
  await clock.pass(2_000);
  t.ok(election.isLeader());
  api.put('leases', leaseOf('other'));
  await clock.pass(0);
  t.notOk(election.isLeader());
});

t.test('a forbidden write is retried rarely and reported, and any other failure is retried soon', async (t) => {
  for (const status of [403, 500]) {
    const { clock, election, writes } = startCandidate(() => Promise.reject(new ApiError('denied', { status })));
    await clock.pass(2 * LEADER_LEASE_MS + 10_000);
    t.equal(writes.length <= 2, status === 403);
    t.strictSame(election.leader(), { why: status === 403 ? 'denied' : 'no gateway holds the Lease' });
  }
});

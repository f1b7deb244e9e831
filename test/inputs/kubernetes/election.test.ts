/** When a gateway makes the Lease. rig/chart-lifecycle.test.ts shows that on a real API server, and rig/leader.test.ts the election. */
import t from 'tap';
import type { WritableApi } from '../../../src/inputs/kubernetes/api.ts';
import { Election, LEADER_LEASE_MS } from '../../../src/inputs/kubernetes/election.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';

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

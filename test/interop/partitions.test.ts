/** dskit's real partition ring: what the fences find in it, and the fixes that docs/oncall/partition-rings.md gives. */
import t, { type Test } from 'tap';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist } from '../lab/dist.ts';
import type { Fence } from '../lab/fence.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { buildDskitPod } from './build.ts';
import { eventually } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go']);
const BOUND_MS = 200_000;
const DELETE_AFTER_S = 8;
const FLAGS = [
  '-memberlist.pullpush-interval=3s',
  '-memberlist.leave-timeout=2s',
  '-partition.pending-for=1s',
  '-partition.heartbeat-period=1s',
  '-partition.heartbeat-timeout=5s',
  `-partition.delete-inactive-after=${DELETE_AFTER_S}s`,
];
t.jobs = 2;

/** A querier's host, and helpers to start members that join it. */
async function createRing(t: Test, name: string) {
  const program = await buildDskitPod();
  const lab = createLab({ name });
  t.teardown(() => lab.close());
  const querier = lab.addHost('querier');
  let starts = 0;
  const start = (host: Host, role = 'partition-owner') => {
    const member = `${host.name}-${String(starts++).padStart(8, '0')}`;
    const env = { ...process.env, INGESTER_FLAGS: FLAGS.join(' ') };
    return host.spawn(program, [`-role=${role}`, member, host.name, host.ipv4, querier.ipv4], { env });
  };
  const ask = async (path: string, ...options: string[]) =>
    (await querier.run('curl', ['-s', '--noproxy', '*', ...options, `http://127.0.0.1:3200${path}`])).output;
  const expect = async (path: string, wanted: RegExp) => {
    await eventually(`${wanted} at ${path}`, BOUND_MS, async () => {
      const answer = await ask(path);
      return wanted.test(answer) ? undefined : answer.slice(0, 200);
    });
    t.pass(`${path} answers ${wanted}`);
  };
  return { lab, querier, start, ask, expect };
}

/** Waits for a finding in the ring `red`, and returns its text. */
async function finding(gateway: Pick<Fence, 'get'>, wanted: string): Promise<string> {
  let text = '';
  await eventually(wanted, BOUND_MS, async () => {
    const { rings } = (await gateway.get('/api/v1/overview')) as Overview;
    const findings = rings.find(({ id }) => id === 'red.default')?.findings ?? [];
    text = findings.find(({ code }) => code === wanted)?.text ?? '';
    return text === '' ? findings.map(({ code }) => code).join() : undefined;
  });
  return text;
}

t.test(
  'a gateway reports a scale-down until the owner is back, and the owners that a merge brings',
  { skip },
  async (t) => {
    const { lab, querier, start, expect } = await createRing(t, 'part-find');
    const dist = copyDist();
    t.teardown(dist.remove);
    const [kept, removed, foreign] = [lab.addHost('store-0'), lab.addHost('store-1'), lab.addHost('other-2')];
    const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'observe' });
    const pod = (host: Host) => ({ host, name: host.name, release: host === foreign ? 'blue' : 'red', isReady: true });
    await gateway.setPods([querier, kept, removed].map(pod));
    start(querier, 'client');
    await expect('/ready', /ready/);
    start(kept);
    const owner = start(removed);
    await expect('/query?lookback=1s', /^\["store-0","store-1"\]/);
    await finding(gateway, 'isolated');

    await owner.kill('SIGTERM');
    await gateway.setPods([querier, kept].map(pod));
    await expect('/query', /^partition 1: too many unhealthy/);
    const unowned = await finding(gateway, 'partition_without_owner');
    t.comment(`NOTE: ${unowned}`);
    matches(
      t,
      unowned,
      /Partition 1 in collectors\/livestore-partitions has no live owner.*Start the ingester or live-store/,
    );
    await gateway.setPods([querier, kept, removed].map(pod));
    start(removed);
    await expect('/query', /^\["store-0","store-1"\]/);
    await finding(gateway, 'isolated');

    await gateway.setPods([querier, kept, removed, foreign].map(pod));
    start(foreign);
    await expect('/query', /"other-2"/);
    const foreignOwners = await finding(gateway, 'foreign_partition_owners');
    t.comment(`NOTE: ${foreignOwners}`);
    matches(t, foreignOwners, /livestore-partitions: other-2\. /);
  },
);

t.test('the fixes work on dskit, and making a partition inactive is not enough', { skip }, async (t) => {
  const { lab, querier, start, ask, expect } = await createRing(t, 'part-fix');
  const [kept, foreign, own] = [lab.addHost('store-0'), lab.addHost('other-1'), lab.addHost('store-1')];
  start(querier, 'client');
  await expect('/ready', /ready/);
  start(kept);
  const foreignOwner = start(foreign);
  await expect('/query?lookback=1s', /^\["other-1","store-0"\]/);

  // Separated rings lose each other's owners as if those had been killed.
  await foreignOwner.kill('SIGKILL');
  await expect('/query', /^partition 1: too many unhealthy/);
  const ownOwner = start(own);
  await expect('/query', /^\["store-0","store-1"\]/);

  await ask('/partition-ring', '-d', 'action=change_state&partition_id=1&partition_state=PartitionInactive');
  await ownOwner.kill('SIGTERM');
  await expect('/query?lookback=1s', /^\["store-0"\]/);
  await new Promise((resolve) => setTimeout(resolve, 2 * DELETE_AFTER_S * 1_000));
  matches(t, await ask('/query'), /^partition 1: too many unhealthy/);

  // The registered owner has kept the partition from being deleted.
  const standIn = start(foreign);
  await expect('/query', /^\["other-1","store-0"\]/);
  await standIn.kill('SIGTERM');
  await expect('/query', /^\["store-0"\]/);
});

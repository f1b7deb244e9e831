/** Three serf rings behind a gateway that is held to a fifth of a core. After a burst of gossip they settle, and no member is taken for a new owner. */
import { existsSync, mkdirSync, rmdirSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Status } from '../../src/admin/status.ts';
import { type Agent, assertRing, startRing } from '../interop/serf-agents.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';

const CPU = '/sys/fs/cgroup/cpu';
const skip =
  requireTools([...LAB_TOOLS, 'setcap', 'serf']) || (!existsSync(`${CPU}/cpu.cfs_quota_us`) && 'needs cgroup v1');
const SIZE = 5;
const BURST_S = 20;
const SETTLE_MS = 20_000;
const QUIET_MS = 20_000;

t.test('a starved gateway', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-starved' });
  const dist = copyDist();
  const cgroup = `${CPU}/ringfence-test-${process.pid}`;
  mkdirSync(cgroup);
  t.teardown(() =>
    lab
      .close()
      .then(dist.remove)
      .then(() => rmdirSync(cgroup)),
  );
  const ringOf = (name: string) =>
    startRing(
      lab,
      Array.from({ length: SIZE }, (_, i) => lab.addHost(`${name}-${i}`)),
      'ipv4',
    );
  const [control, ...rings] = await Promise.all([ringOf('control'), ringOf('red'), ringOf('green'), ringOf('blue')]);
  const fenced = rings.flat();
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'accept' });
  await gateway.setPods(fenced.map(({ host, name }) => ({ host, name, release: name.replace(/-\d+$/, '') })));
  const fences = async () => ((await gateway.get('/api/v1/status')) as Status).fences;
  await until('all fences', async () => (await fences()).length === fenced.length);
  // A fence asks members by name once it has seen their table.
  for (const ring of rings) for (const agent of ring) await agent.join(ring.find((one) => one !== agent) as Agent);

  writeFileSync(`${cgroup}/cpu.cfs_quota_us`, '20000');
  writeFileSync(`${cgroup}/cgroup.procs`, `${gateway.process().pid}`);
  const count = (agents: readonly Agent[], pattern: RegExp) =>
    agents.flatMap((agent) => agent.alarms()).filter((line) => pattern.test(line)).length;
  const suspicions = (agents: readonly Agent[]) => count(agents, /Suspect \S+ has failed/);
  for (let second = 0; second < BURST_S; second++) {
    const speakers = [control, ...rings].map((ring) => ring[second % SIZE] as Agent);
    await Promise.all([
      sleep(1_000),
      ...speakers.map(({ host }) => host.run('serf', ['tags', '-set', `second=${second}`])),
    ]);
  }
  await sleep(SETTLE_MS);
  const unsettled = suspicions(fenced);
  await sleep(QUIET_MS);
  t.comment(`NOTE: suspicions: ${suspicions(fenced)} in the fenced rings, ${suspicions(control)} in the control ring`);
  t.equal(suspicions(fenced), unsettled, 'the rings have settled');
  t.equal(count(fenced, /EventMemberFailed/), 0, 'nobody is given up');
  t.strictSame(
    gateway
      .process()
      .lines()
      .filter((line) => line.includes('peer_changed'))
      .slice(0, 3),
    [],
    'no member is taken for a new owner',
  );
  for (const ring of [control, ...rings]) await assertRing(t, ring, 'the ring is whole');
});

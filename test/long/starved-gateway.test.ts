/** Three serf rings behind a gateway that is held to a fifth of a core. After a burst of gossip they settle, and no member is taken for a new owner. */
import { existsSync, mkdirSync, readFileSync, rmdirSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { type Agent, assertRing, startRing } from '../interop/serf-agents.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';

const CPU = '/sys/fs/cgroup/cpu';
const skip =
  requireTools([...LAB_TOOLS, 'setcap', 'serf']) || (!existsSync(`${CPU}/cpu.cfs_quota_us`) && 'needs cgroup v1');
/** Three rings of this size take 7% of a core when they are quiet, and more than the fifth in a burst. */
const SIZE = 7;
/** Until the news of the joins has been told, ms. */
const WARM_UP_MS = 15_000;
const BURST_S = 20;
const SETTLE_MS = 20_000;
/** Each member begins one push/pull in this time. In a shorter one, the control ring's packets would depend on how many fall into it. */
const QUIET_MS = 30_000;

/** What the hosts of `agents` have sent so far, on average. `packets` includes those of TCP, and so the questions of the fences. */
function sentBy(agents: readonly Agent[]): { readonly datagrams: number; readonly packets: number } {
  const mean = (protocol: string, counter: string): number => {
    const counts = agents.map((agent) => {
      const [names = [], values = []] = readFileSync(`/proc/${agent.process().pid}/net/snmp`, 'utf8')
        .split('\n')
        .filter((line) => line.startsWith(`${protocol}:`))
        .map((line) => line.split(' '));
      return Number(values[names.indexOf(counter)]);
    });
    return counts.reduce((sum, count) => sum + count, 0) / agents.length;
  };
  // Where a kernel has OutTransmits, OutRequests also counts what its rules drop, such as the orders of the hold.
  const packets = mean('Ip', 'OutTransmits') || mean('Ip', 'OutRequests');
  return { datagrams: mean('Udp', 'OutDatagrams'), packets };
}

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
  await sleep(WARM_UP_MS);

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
  const before = { fenced: sentBy(fenced), control: sentBy(control) };
  await sleep(QUIET_MS);
  const timesControl = (what: 'datagrams' | 'packets') =>
    (sentBy(fenced)[what] - before.fenced[what]) / (sentBy(control)[what] - before.control[what]);
  const [datagrams, packets] = [timesControl('datagrams'), timesControl('packets')];
  t.comment(`NOTE: suspicions: ${suspicions(fenced)} in the fenced rings, ${suspicions(control)} in the control ring`);
  t.equal(suspicions(fenced), unsettled, 'nobody is suspected any more');
  t.ok(datagrams < 1.5, `a fenced member sends ${datagrams.toFixed(1)} times the datagrams of an unfenced one`);
  // Fences ping every member now and then, and each of their connections takes ten packets.
  t.ok(packets < 5, `and ${packets.toFixed(1)} times the packets`);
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

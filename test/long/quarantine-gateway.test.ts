/** Two rings of serf merge behind a gateway. An operator who does what the overview says parts them again, and restarts nobody. */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { eventually } from '../interop/peers.ts';
import { type Agent, startRing } from '../interop/serf-agents.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

/** A step waits for a full member table, which serf exchanges every 30 s. */
const STEP_MS = 120_000;
const RETRY_MS = 3_000;

t.test('the remedy of the overview', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-part' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = (ring: string) => [1, 2, 3].map((number) => lab.addHost(`${ring}-${number}`));
  const blue = await startRing(lab, hosts('blue'), 'ipv4');
  const pink = await startRing(lab, hosts('pink'), 'ipv4');
  const node = lab.addHost('node');
  const gateway = await startGateway(node, dist, { stage: 'observe' });
  const annotate = (annotations: Record<string, string>) =>
    gateway.setPods(
      [...blue, ...pink].map(({ host, name }) => ({ host, name, release: name.slice(0, 4), annotations })),
    );
  const fenced = (quarantine: boolean) =>
    eventually('all pods are fenced', STEP_MS, async () => {
      const { fences } = (await gateway.get('/api/v1/status')) as Status;
      const count = fences.filter((fence) => fence.ready && fence.quarantine.on === quarantine).length;
      return count === 6 ? undefined : `${count} are`;
    });
  const rings = async () => ((await gateway.get('/api/v1/overview')) as Overview).rings;
  const merged = (expected: boolean) =>
    eventually(`merged: ${expected}`, STEP_MS, async () => {
      return (await rings()).find(({ merge }) => (merge?.certain === true) !== expected)?.verdict.text;
    });
  await annotate({});
  await fenced(false);
  await (blue[0] as Agent).join(pink[0] as Agent);
  await merged(true);

  const remedies = (await rings()).map(({ merge }) => merge?.remedy.steps.flatMap(({ code }) => code ?? []) ?? []);
  const [key = '', value = ''] = remedies[0]?.[0]?.split('=') ?? [];
  await annotate({ [key]: value });
  await fenced(true);
  const started = gateway
    .process()
    .lines()
    .filter((line) => line.includes('fence started'));
  t.equal(started.length, 6, 'the same fences run on, and know their foreigners');
  const commands = remedies[0]?.slice(1) ?? [];
  t.equal(commands.length, 2, 'the remedy of one ring parts both');
  for (const command of commands) {
    await eventually(command, STEP_MS, async () => {
      const { ok, output } = await node.run(dist.node, [dist.entry, ...command.split(' ').slice(1)]);
      if (!ok) await sleep(RETRY_MS);
      return ok ? undefined : output;
    });
  }

  for (const ring of [blue, pink]) {
    const names = ring.map(({ name }) => name);
    for (const agent of ring) {
      await eventually(`${agent.name} has only its own ring`, STEP_MS, async () => {
        const alive = Object.entries(await agent.members()).flatMap(([name, state]) => (state === 'alive' ? name : []));
        return `${alive.sort()}` === `${names}` ? undefined : `${alive}`;
      });
      const lost = agent.alarms().filter((line) => names.some((name) => line.includes(`EventMemberFailed: ${name}`)));
      t.strictSame(lost, [], `${agent.name} gave up no member of its own ring`);
    }
  }
  await t.resolves(merged(false), 'the overview says that the merge is over');
});

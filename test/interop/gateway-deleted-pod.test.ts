/** The address of a deleted pod leaves the allowlist, even if an app still gossips there. */
import { existsSync, readFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { ADMIN_PORT, startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';
import { type Agent, startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

t.test("a deleted pod is rejected in a fence's first minute, while stored members are pinged", { skip }, async (t) => {
  const lab = createLab({ name: 'gw-deleted' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const start = (name: string) => startAgent(lab, lab.addHost(name), 'ipv4');
  const [survivor, deleted] = await Promise.all([start('survivor'), start('deleted')]);
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'accept' });
  const setPods = (...agents: Agent[]) =>
    gateway.setPods(agents.map(({ host, name }) => ({ host, name, release: 'red' })));
  const stages = async () => ((await gateway.get('/api/v1/status')) as Status).fences.map(({ stage }) => stage).join();

  await setPods(survivor, deleted);
  await until('two fences', async () => (await stages()) === 'accept,accept');
  t.equal((await deleted.join(survivor)).ok, true);
  const isStored = () =>
    existsSync(gateway.stateFile) && /"name":\s*"deleted"/.test(readFileSync(gateway.stateFile, 'utf8'));
  await until('the member is stored', isStored);

  await setPods(survivor);
  await until('its fence has stopped', () => !deleted.host.exec('ss', ['-Hltn']).includes(`:${ADMIN_PORT} `));
  t.equal((await deleted.join(survivor)).ok, false);

  await setPods(survivor, deleted);
  await until('a listed pod joins again', async () => (await deleted.join(survivor)).ok);
});

async function checkQueuedJoins(t: Test, stallMs: number): Promise<void> {
  const lab = createLab({ name: 'gw-stalled' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const start = (name: string) => startAgent(lab, lab.addHost(name), 'ipv4');
  const [member, heir, newcomer] = await Promise.all([start('member'), start('heir'), start('newcomer')]);
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'accept' });
  const podOf = ({ host, name }: Agent) => ({
    host,
    name,
    release: 'red',
    node: host === member.host ? 'node' : 'far',
  });
  await gateway.setPods([member, heir].map(podOf));
  await until('the fence is ready', async () => {
    const { fences } = (await gateway.get('/api/v1/status')) as Status;
    return fences[0]?.stage === 'accept' && gateway.isReady();
  });

  process.kill(gateway.process().pid, 'SIGSTOP');
  await gateway.setPods([member, newcomer].map(podOf));
  await sleep(stallMs / 2);
  const joins = Promise.all([heir.join(member), newcomer.join(member)]);
  await sleep(stallMs / 2);
  process.kill(gateway.process().pid, 'SIGCONT');

  t.strictSame(
    (await joins).map(({ ok }) => ok),
    [false, true],
  );
  t.strictSame(await member.members(), { member: 'alive', newcomer: 'alive' });
}

for (const seconds of [1, 2, 6]) {
  const title = `after a stall of ${seconds} s, a queued connection is checked against the pods that exist then`;
  t.test(title, { skip }, (t) => checkQueuedJoins(t, 1_000 * seconds));
}

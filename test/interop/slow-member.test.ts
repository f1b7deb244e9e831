/** A member that gets no CPU for some seconds is no new owner of its address: a table for it waits, and is not rejected. */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';
import { startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);
/** Twice as long as an answer usually may take. */
const FROZEN_MS = 3_600;

t.test('a join with a frozen member that has no fence to speak for it', { skip }, async (t) => {
  const lab = createLab({ name: 'slow' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const start = (name: string) => startAgent(lab, lab.addHost(name), 'ipv4', { profile: 'wan' });
  const [fenced, slow] = await Promise.all([start('fenced'), start('slow')]);
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'accept' });
  await gateway.setPods([
    { host: fenced.host, name: 'fenced', release: 'red' },
    { host: slow.host, name: 'slow', release: 'red', node: 'elsewhere' },
  ]);
  await until('the fence', async () => ((await gateway.get('/api/v1/status')) as Status).fences.length === 1);
  const knowsMember = async () => JSON.stringify(await gateway.get('/api/v1/members')).includes('"name":"slow"');
  await until('the fence knows the member', async () => (await fenced.join(slow)).ok && (await knowsMember()));
  process.kill(slow.process().pid, 'SIGSTOP');
  // The member's last answer counts for a moment.
  await sleep(500);
  const joining = fenced.join(slow);
  await sleep(FROZEN_MS);
  process.kill(slow.process().pid, 'SIGCONT');
  const { ok, output } = await joining;
  t.equal(ok, true, output);
});

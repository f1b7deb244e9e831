/** An app that joins only once is starved of CPU just when its fence asks which cluster label it uses. */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { startKv } from './kv-peers.ts';
import { eventually, type Peer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go']);
/** Longer than the timeout of the fence's ping, and shorter than that of the app's join. */
const STALL_MS = 4_500;
const DIAL_MS = 500;

async function whilePaused(pid: number, work: () => Promise<unknown>): Promise<void> {
  process.kill(pid, 'SIGSTOP');
  await work().finally(() => process.kill(pid, 'SIGCONT'));
}

/** `app` sends its join while the process `receiver` is paused, and is itself paused before that process continues. */
async function joinAndStall(app: Peer, seed: Peer, receiver: number): Promise<void> {
  process.kill(receiver, 'SIGSTOP');
  const joining = app.command(`join ${seed.endpoint}`);
  await sleep(DIAL_MS);
  await whilePaused(app.process.pid, () => {
    process.kill(receiver, 'SIGCONT');
    return sleep(STALL_MS);
  });
  await joining;
}

t.test('the app ends up in its ring, as it does without a fence', { skip }, async (t) => {
  const [lab, dist] = [createLab({ name: 'slow-app' }), copyDist()];
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = ['a', 'b', 'c', 'control-a', 'control-b'].map((name) => lab.addHost(name));
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'enforce' });
  await gateway.setPods(hosts.slice(0, 3).map((host) => ({ host, name: host.name, node: 'node', release: 'red' })));
  await eventually('three fences', PATIENCE_MS, async () => {
    const { fences } = (await gateway.get('/api/v1/status')) as { fences: unknown[] };
    return fences.length === 3 ? undefined : 'fewer';
  });
  const start = (host: Host) => startKv(lab, host, { family: 'ipv4', label: 'x', skipCheck: false });
  const [a, b, c, controlA, controlB] = (await Promise.all(hosts.map(start))) as [Peer, Peer, Peer, Peer, Peer];
  await c.command(`join ${a.endpoint}`);
  await a.command(`join ${c.endpoint}`);
  await a.waitForMembers(['a', 'c']);

  await joinAndStall(controlB, controlA, controlA.process.pid);
  await t.resolves(controlA.waitForMembers(['control-a', 'control-b']), 'the control');
  await joinAndStall(b, a, gateway.process().pid);
  await t.resolves(Promise.all([a, b, c].map((app) => app.waitForMembers(['a', 'b', 'c']))), 'the fenced ring');
});

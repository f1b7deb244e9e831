/** With default settings, auto takes a ring of fenced pods to enforce in minutes, and does not undo a forced opening. */
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Status } from '../../src/report/admin/status.ts';
import { startRing } from '../interop/serf-agents.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

/** Longer than auto needs for the step to accept, ms. */
const HELD_MS = 65_000;

t.test('a fully fenced ring of serf', { skip, timeout: 600_000 }, async (t) => {
  const lab = createLab({ name: 'gw-soon' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = ['one', 'two', 'three'].map((name) => lab.addHost(name));
  await startRing(lab, hosts, 'ipv4');
  const node = lab.addHost('node');
  const gateway = await startGateway(node, dist, { stage: 'auto' });
  const setPods = (annotations: Record<string, string>) =>
    gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'red', annotations })));
  const stages = async () => ((await gateway.get('/api/v1/status')) as Status).fences.map(({ stage }) => stage);
  await setPods({});
  const startMs = performance.now();
  const reaches = async (wanted: RegExp, withinMs: number) => {
    const isThere = async () => (await stages()).filter((stage) => wanted.test(stage)).length === hosts.length;
    while (!(await isThere()) && performance.now() - startMs < withinMs) await sleep(500);
    t.ok(await isThere(), `${wanted.source} after ${Math.round((performance.now() - startMs) / 1_000)} s`);
  };
  await reaches(/accept|label|enforce/, 60_000);
  await reaches(/enforce/, 240_000);

  const opened = await node.run(dist.node, [dist.entry, 'stage', 'observe', '--fleet', '--force']);
  t.ok(opened.ok, opened.output);
  await gateway.process().kill('SIGTERM');
  gateway.start();
  await gateway.process().waitFor(/guards default\//);
  // This setting replaces the fences.
  await setPods({ 'ringfence.dev/when-down': 'open' });
  await sleep(HELD_MS);
  const held = { stage: 'observe', waitsFor: /manually lowered from enforce/ };
  matches(t, await gateway.get('/api/v1/adoption?brief=true'), { fences: [held, held, held] });
});

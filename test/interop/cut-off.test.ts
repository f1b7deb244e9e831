/** Fences hurt real members in several ways. Each is named at both ends, and the printed remedy ends it. The scenes mostly wait, so they run side by side. */
import t, { type Test } from 'tap';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist } from '../lab/dist.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { type Gateway, startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { startKv } from './kv-peers.ts';
import { eventually } from './peers.ts';
import { allAlive, startAgent, startRing } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'go']);
const BOUND_MS = 180_000;
t.jobs = 6;

function stand(t: Test, name: string) {
  const [lab, dist] = [createLab({ name }), copyDist()];
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = ['a', 'b', 'c'].map((one) => lab.addHost(one)) as [Host, Host, Host];
  const admit = { cidrs: hosts.map(({ ipv4 }) => ipv4) };
  const sidecar = (host: Host, stage: string, more: object = {}) =>
    startFence(host, dist, {
      admin: { address: '0.0.0.0:9746' },
      fences: [{ name: 'ring', cluster: 'red', stage, transparent: { port: 7946 }, admit, ...more }],
    });
  return { lab, dist, hosts, sidecar };
}

/** Waits until the fence says "cut off", or no longer does. Resolves to its sentences. */
async function verdictOf(t: Test, fence: Pick<Fence, 'get'>, isCutOff = true): Promise<string> {
  const startMs = Date.now();
  for (;;) {
    const { kind, head, text } = ((await fence.get('/api/v1/overview')) as Overview).verdict;
    const said = `after ${Math.round((Date.now() - startMs) / 1_000)} s: ${head}. ${text}`;
    if (Date.now() - startMs > BOUND_MS) throw new Error(said);
    if ((kind === 'cut_off') === isCutOff) {
      t.comment(said);
      return text;
    }
    await new Promise((resolve) => setTimeout(resolve, 2_000));
  }
}

/** The apps set `label`, and `stage` is the remedy. */
async function podWithoutFence(t: Test, label: string, stage: string) {
  const { lab, dist, hosts } = stand(t, `cut-pod${label}`);
  const [a, b, c] = hosts;
  const foreign = lab.addHost('foreign');
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'enforce' });
  const pod = (host: Host, node = 'node', name = host.name) => ({ host, name, node, release: 'red' });
  await gateway.setPods([pod(a), pod(b), pod(c, 'elsewhere'), pod(foreign, 'elsewhere', 'd')]);
  const fences = async () => ((await gateway.get('/api/v1/status')) as { fences: { name: string }[] }).fences;
  await eventually('two fences', BOUND_MS, async () => ((await fences()).length === 2 ? undefined : 'fewer'));
  const apps = await Promise.all(
    [...hosts, foreign].map((host) => startKv(lab, host, { family: 'ipv4', label, skipCheck: false })),
  );
  // This gateway has no leader to tell it of other apps' labels, so each app must show its own by a join.
  const joins = label === '' ? [] : [await apps[0]?.command(`join ${b.ipv4}:7946`)];
  for (const app of apps.slice(1)) joins.push(await app.command(`join ${a.ipv4}:7946`));
  matches(
    t,
    await verdictOf(t, gateway),
    RegExp(
      `^Ringfence is blocking gossip between c \\([\\d.]+\\) and the ring.* without a working fence.*"ringfence stage ${stage} `,
    ),
  );
  for (const { name } of await fences()) await gateway.post('/api/v1/stage', { fence: name, stage, force: true });
  await eventually('the join is made up for', BOUND_MS, async () => {
    const views = await Promise.all(apps.map(async (app) => (await app.members()).toSorted().join('')));
    if (views.join() === 'abc,abc,abc,foreign') return undefined;
    return [views.join(), `joins: ${JSON.stringify(joins)}`, ...gateway.process().lines()].join('\n');
  });
  await verdictOf(t, gateway, false);
}

t.test('a dskit pod has no fence, and a foreigner knocks from a listed address', { skip }, (t) =>
  podWithoutFence(t, '', 'accept'),
);

t.test('the same happens to apps whose label the fences replace', { skip }, (t) => podWithoutFence(t, 'x', 'observe'));

t.test('a sidecar restarts two stages below the others', { skip }, async (t) => {
  const { lab, hosts, sidecar } = stand(t, 'cut-stage');
  const [upper, , third] = (await Promise.all(hosts.map((host) => sidecar(host, 'label')))) as [Fence, Fence, Fence];
  const ring = await startRing(lab, hosts, 'ipv4');
  await third.stop();
  const lower = await sidecar(hosts[2], 'observe');
  const [above, below] = await Promise.all([verdictOf(t, upper), verdictOf(t, lower)]);
  matches(t, above, /between c \(.* at observe and others are at label/);
  matches(t, below, /between this fence's own app .* at observe and others are at label/);
  t.ok((await lower.run(...(/"ringfence (.*)"/.exec(below)?.[1] ?? '').split(' '))).ok, 'the printed command');
  await Promise.all(ring.map((agent) => agent.waitForMembers(allAlive(ring))));
  await Promise.all([upper, lower].map((fence) => verdictOf(t, fence, false)));
});

t.test('a member is outside of the rules of the others, and also dials a foreigner', { skip }, async (t) => {
  const { lab, hosts, sidecar } = stand(t, 'cut-rules');
  const [a, b, c] = hosts;
  const foreigner = await startAgent(lab, c, 'ipv4');
  const [strict, own] = await Promise.all([
    sidecar(a, 'accept', { admit: { cidrs: [a.ipv4] } }),
    sidecar(b, 'accept', { admit: { cidrs: [a.ipv4, b.ipv4] } }),
  ]);
  await startAgent(lab, a, 'ipv4');
  await startAgent(lab, b, 'ipv4', { retry_join: [c.ipv4, a.ipv4], retry_interval: '3s' });
  for (const text of await Promise.all([verdictOf(t, strict), verdictOf(t, own)]))
    t.ok(text.includes(`Add ${b.ipv4} to admit.cidrs`), text);
  t.strictSame(await foreigner.members(), { c: 'alive' });
});

t.test('a sidecar that is closed while it is down has died', { skip }, async (t) => {
  const { lab, hosts, sidecar } = stand(t, 'cut-away');
  const closed = { transparent: { port: 7946, whenDown: 'closed' }, limits: { probeInterval: '1s' } };
  const [other, dying] = await Promise.all([sidecar(hosts[0], 'accept', closed), sidecar(hosts[1], 'accept', closed)]);
  const ring = await startRing(lab, hosts.slice(0, 2), 'ipv4');
  await eventually('the fences know each other', BOUND_MS, async () => {
    const { verdict } = (await other.get('/api/v1/overview')) as Overview;
    return verdict.kind === 'own' ? undefined : verdict.head;
  });
  await new Promise((resolve) => setTimeout(resolve, 6_000));
  await dying.kill9();
  matches(t, await verdictOf(t, other), /between b \(.*fence.* is down/);
  await dying.start();
  await Promise.all(ring.map((agent) => agent.waitForMembers(allAlive(ring))));
  await verdictOf(t, other, false);
});

t.test('a pod that starts while the gateway of all other members is down is not cut off', { skip }, async (t) => {
  const { lab, dist, hosts } = stand(t, 'cut-new');
  const [a, b] = hosts;
  const [away, running] = (await Promise.all(
    ['away', 'running'].map((node) => startGateway(lab.addHost(node), dist, { stage: 'enforce' })),
  )) as [Gateway, Gateway];
  const pods = [
    { host: a, name: 'a', node: 'away', release: 'red' },
    { host: b, name: 'b', node: 'running', release: 'red' },
  ];
  await away.setPods(pods.slice(0, 1));
  await away.process().waitFor(/guards default\/a/);
  const first = await startAgent(lab, a, 'ipv4');
  await away.process().kill();
  await Promise.all([away.setPods(pods), running.setPods(pods)]);
  await running.process().waitFor(/guards default\/b/);
  const ring = [first, await startAgent(lab, b, 'ipv4', { retry_join: [a.ipv4], retry_interval: '3s' })];
  const meeting = Promise.all(ring.map((agent) => agent.waitForMembers(allAlive(ring))));
  await t.resolves(meeting, 'the members meet without that gateway');
  await verdictOf(t, running, false);
});

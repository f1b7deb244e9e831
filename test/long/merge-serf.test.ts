/**
 * The merge alarm with real serf agents: a cluster whose fences watch is merged with another by a member whose label was taken back. The alarm
 * says who brought it; what a healthy ring does raises none.
 */

import type { Test } from 'tap';
import t from 'tap';
import { RESTING_SCAN_INTERVAL_MS } from '../../src/control/fence/scan-throttle.ts';
import { eventually } from '../interop/peers.ts';
import { type Agent, allAlive, startAgent, startRing } from '../interop/serf-agents.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab, type Lab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireTools([...LAB_TOOLS, 'serf']);
/** Shorter than the default of a minute: the test starts its rings before it ends. */
const WARM_UP = '3s';
const ALARM_MS = 60_000;
const POLL_MS = 250;

interface Row {
  readonly name: string;
  readonly text: string;
  readonly since: string;
  readonly broughtBy: { readonly peer: string; readonly message: string };
}
interface RingView {
  readonly warmingUp: boolean;
  readonly members: {
    readonly rows: readonly { name: string; address: string; state: string; labelState: string | null }[];
  };
  readonly foreign: { readonly rows: readonly { name: string; label: string }[] };
  readonly alarms: { readonly total: number; readonly rows: readonly Row[] };
}

const config = (cluster: string, stage: string, cidrs: readonly string[] = []) => ({
  fences: [{ name: cluster, cluster, stage, transparent: {}, admit: { cidrs }, limits: { mergeWarmUp: WARM_UP } }],
});

async function ringOf(fence: Fence): Promise<RingView> {
  const { fences } = (await fence.get('/api/v1/members')) as { fences: [{ ring: RingView }] };
  return fences[0].ring;
}

async function foreignExcerpt(fence: Fence): Promise<string | undefined> {
  const { fences } = (await fence.get('/api/v1/rejections')) as {
    fences: [{ rejections: { reason: string; excerpt: string }[] }];
  };
  return fences[0].rejections.find(({ reason }) => reason === 'label_foreign')?.excerpt;
}

async function waitFor(
  fence: Fence,
  what: string,
  holds: (ring: RingView) => boolean,
  withinMs: number,
): Promise<RingView> {
  const deadlineMs = Date.now() + withinMs;
  let ring = await ringOf(fence);
  while (!holds(ring)) {
    if (Date.now() > deadlineMs) throw new Error(`${what}: not within ${withinMs} ms: ${JSON.stringify(ring)}`);
    await new Promise((resolve) => setTimeout(resolve, POLL_MS));
    ring = await ringOf(fence);
  }
  return ring;
}

const knowsForeign = ({ foreign }: RingView) => foreign.rows.some(({ name }) => name === 'b2');
const alarmed = (ring: RingView) => ring.alarms.rows.some(({ name }) => name === 'b2');

/** Cluster B, behind fences that label and admit everyone. */
async function startB(lab: Lab) {
  const hosts = ['b1', 'b2'].map((name) => lab.addHost(name));
  const [, fence] = await Promise.all(hosts.map((host) => host.fence(config('b', 'label'))));
  const [b1, b2] = await startRing(lab, hosts, 'ipv4');
  if (b1 === undefined || b2 === undefined || fence === undefined) throw new Error('B has two agents');
  return { b1, b2, fence };
}

/** The label of b2 is taken back, and nothing keeps it from joining somebody else's ring. */
async function mergeInto(other: Agent, { b2, fence }: Awaited<ReturnType<typeof startB>>): Promise<void> {
  fence.setStage('observe', '--force');
  const { ok, output } = await b2.join(other);
  if (!ok) throw new Error(output);
}

/** What an operator reads: the API, the metric, one line in the log. */
async function assertTold(t: Test, fence: Fence, bringer: string): Promise<void> {
  const ring = await ringOf(fence);
  const row = ring.alarms.rows.find(({ name }) => name === 'b2');
  matches(
    t,
    row?.text,
    new RegExp(
      `^RINGS MERGED: b2 at [0-9.]+:7946 is alive in this ring but belongs to cluster "b". It was introduced by .* from ${bringer}`,
    ),
  );
  t.ok((await fence.metric('merge_alarms')) >= 1, 'the metric');
  await new Promise((resolve) => setTimeout(resolve, 4_000));
  const lines = fence.lines().filter((line) => line.includes('RINGS MERGED: b2 at'));
  t.equal(lines.length, 1, 'one line in the log');
  matches(t, lines[0], /"level":"error"/);
  matches(
    t,
    fence.cli('status', '--verbose', '--admin', 'http://127.0.0.1:9746'),
    /merge alarms {3}[1-9][\s\S]*RINGS MERGED: b2/,
  );
}

/** A member more, one that restarts, and one that takes the address of another that is gone. */
async function growAndChange(lab: Lab, [a1, a2]: readonly [Agent, Agent]): Promise<void> {
  const a3 = await startAgent(lab, lab.addHost('a3', { ipv4: '10.77.0.103' }), 'ipv4');
  await a3.join(a1);
  await a2.leave();
  await a2.start();
  await a2.join(a1);
  await Promise.all([a1, a2].map((agent) => agent.waitForMembers(allAlive([a1, a2, a3]), 20_000)));
  await a3.leave();
  await a3.host.remove();
  const a4 = await startAgent(lab, lab.addHost('a4', { ipv4: '10.77.0.103' }), 'ipv4');
  await a4.join(a1);
  const expected = { ...allAlive([a1, a2, a4]), a3: 'left' };
  await Promise.all([a1, a2].map((agent) => agent.waitForMembers(expected, 20_000)));
}

t.setTimeout(240_000);
t.jobs = 2;

t.test('at observe', { skip }, async (t) => {
  const lab = createLab({ name: 'mergeo' });
  t.teardown(() => lab.close());
  const hosts = ['a1', 'a2'].map((name) => lab.addHost(name));
  const [fence] = await Promise.all(hosts.map((host) => host.fence(config('a', 'observe'))));
  if (fence === undefined) throw new Error('a1 has a fence');
  const [[a1, a2], b] = await Promise.all([startRing(lab, hosts, 'ipv4'), startB(lab)]);
  if (a1 === undefined || a2 === undefined) throw new Error('A has two agents');
  await waitFor(fence, 'the warm-up ends', ({ warmingUp }) => !warmingUp, 20_000);
  await b.b1.join(a1);
  await waitFor(fence, "B's members are seen under its label", knowsForeign, 10_000);
  await growAndChange(lab, [a1, a2]);
  // The fence reads a frame after it has forwarded it, so serf knows of a new member first.
  const knowsNewest = ({ members }: RingView) => members.rows.some(({ name }) => name === 'a4');
  const healthy = await waitFor(fence, 'the newest member is seen', knowsNewest, 10_000);
  t.strictSame(
    healthy.members.rows.map(({ name, state }) => `${name} ${state}`).sort(),
    ['a1 alive', 'a2 alive', 'a3 left', 'a4 alive'],
    'the members are those that serf has',
  );
  t.equal(healthy.alarms.total, 0, 'growth, a restart, a recycled address, and foreign frames: no alarm');
  const startMs = Date.now();
  await mergeInto(a1, b);
  await waitFor(fence, 'the alarm', alarmed, ALARM_MS);
  t.comment(`alarm ${Date.now() - startMs} ms after the merge began`);
  await assertTold(t, fence, b.b2.endpoint.replace(/:\d+$/, ''));
});

t.test('at enforce: a careless fence lets the merge in, and the others name it', { skip }, async (t) => {
  const lab = createLab({ name: 'mergee' });
  t.teardown(() => lab.close());
  const hosts = ['a1', 'a2'].map((name) => lab.addHost(name));
  const [strict] = await Promise.all([hosts[0]?.fence(config('a', 'enforce')), hosts[1]?.fence(config('a', 'label'))]);
  if (strict === undefined) throw new Error('a1 has a fence');
  const [[a1, a2], b] = await Promise.all([startRing(lab, hosts, 'ipv4'), startB(lab)]);
  if (a1 === undefined || a2 === undefined) throw new Error('A has two agents');
  await waitFor(strict, 'the warm-up ends', ({ warmingUp }) => !warmingUp, 40_000);
  await b.b1.join(a1);
  await waitFor(strict, "B's members are seen in what is rejected", knowsForeign, 10_000);
  // The fence learns the members while it reads the stream, but adds the excerpt only when the stream has ended.
  await eventually('the excerpt', 10_000, async () => ((await foreignExcerpt(strict)) ? undefined : 'it is empty'));
  matches(t, await foreignExcerpt(strict), /push\/pull join 2 members .*b[12]/, 'the rejection says what it held');
  t.equal((await ringOf(strict)).alarms.total, 0);
  const startMs = Date.now();
  await mergeInto(a2, b);
  await waitFor(strict, 'the alarm', alarmed, ALARM_MS);
  t.comment(`alarm ${Date.now() - startMs} ms after the merge began`);
  await assertTold(t, strict, a2.endpoint.replace(/:\d+$/, ''));
});

t.test('a fence at rest logs a merge within 10 s, although no frame has a foreign label', { skip }, async (t) => {
  const lab = createLab({ name: 'merger' });
  t.teardown(() => lab.close());
  const hosts = ['a1', 'a2', 'b1'].map((name) => lab.addHost(name));
  const admin = { address: '0.0.0.0:9746' };
  const [fence] = await Promise.all(
    hosts.map((host, i) => host.fence({ ...config(i < 2 ? 'a' : 'b', 'observe'), admin })),
  );
  const [[, a2], [b1]] = await Promise.all([
    startRing(lab, hosts.slice(0, 2), 'ipv4'),
    startRing(lab, hosts.slice(2), 'ipv4'),
  ]);
  if (fence === undefined || a2 === undefined || b1 === undefined) throw new Error('the rings have not started');
  await new Promise((resolve) => setTimeout(resolve, 2.5 * RESTING_SCAN_INTERVAL_MS));
  await b1.join(a2);
  await t.resolves(fence.process().waitFor(/RINGS MERGED: b1 at/, 10_000));
});

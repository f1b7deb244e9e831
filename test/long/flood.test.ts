/** Floods of foreign packets at a fenced serf agent: nobody is suspected, no probe is late, and it costs next to nothing. */

import { readFileSync } from 'node:fs';
import { setPriority } from 'node:os';
import type { Test } from 'tap';
import t from 'tap';
import { STEADY_MS } from '../../src/proxy/transparent/hold/lease.ts';
import {
  addFlooder,
  CLUSTER,
  cpuSeconds,
  type FloodStand,
  flood,
  floodStand,
  probeDuring,
  routeScattered,
} from '../interop/flood-stand.ts';
import { type Agent, assertQuiet, assertRing, SERF_PORT, startAgent } from '../interop/serf-agents.ts';
import { marksOf, sleep } from '../interop/serf-stand.ts';
import { startDns } from '../lab/dns.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { rejections } from '../lab/rejections.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';

const skip = requireTools([...LAB_TOOLS, 'serf', 'gcc']);

const PER_SECOND = 50_000;
const FLOOD_S = 30;
/** What is to be seen of it by the kernel's drops: the flooder has two busy cores to share as well. */
const SEEN_SHARE = 0.5;
/** Of one core, for the whole process, while it is flooded. */
const CPU_SHARE_MAX = 0.15;
/** As `nice` counts. */
const PRIORITY = -10;
const CONTROL_S = 6;
/** The guard ends this long after a flood, with room for a busy machine. */
const QUIET_MS = 20_000;

const ONSET_PER_SECOND = 60_000;
const ONSET_S = 2;
const TRIP_MAX_MS = 100;

t.setTimeout(360_000);
// The ring inherits it: what else this machine does is no part of the flood, and a starved agent suspects others without one.
if (skip === false) setPriority(PRIORITY);

t.test('guarded', { skip }, async (t) => {
  const stand = await floodStand(t, 'flood', 'accept', {});
  const [a1] = stand.ring as [Agent];
  const [fence] = stand.fences as [Fence];
  const start = marksOf(stand.ring);
  await t.test('at accept: foreign, broken and unlabelled packets', (t) => flooded(t, stand, a1, fence));
  for (const stage of ['label', 'enforce']) for (const each of stand.fences) each.setStage(stage, '--force');
  await t.test('at enforce', (t) => flooded(t, stand, a1, fence));
  assertQuiet(t, stand.ring, start, 'nobody was suspected');
  await assertRing(t, stand.ring, 'after the floods');
  for (const other of stand.fences.slice(1)) {
    t.strictSame(await rejections(other), {}, 'nothing was rejected elsewhere');
    t.equal(await other.metric('overload_dropped_total', { reason: 'kernel_filter' }), 0);
  }
  await t.test('rules that pass more end the dropping at once', (t) => observed(t, stand, a1, fence));
});

/** One flood, with all that must hold during it and after. */
async function flooded(t: Test, stand: FloodStand, target: Agent, fence: Fence): Promise<void> {
  const marks = marksOf(stand.ring);
  const from = fence.process().mark();
  const before = await counts(fence);
  const cpuBefore = cpuSeconds(fence);
  const sending = flood(stand, target, 'mixed', PER_SECOND, FLOOD_S);
  await fence.process().waitFor(/flood guard on: \d+ packets/, 5_000, from);
  t.equal(await fence.metric('flood_guard_active'), 1, 'the guard is on');
  const sent = await sending;
  const share = (cpuSeconds(fence) - cpuBefore) / FLOOD_S;
  t.ok(sent > PER_SECOND * FLOOD_S * SEEN_SHARE, `${sent} packets were sent`);
  t.ok(share < CPU_SHARE_MAX, `the fence took ${(share * 100).toFixed(1)}% of a core meanwhile`);
  assertQuiet(t, stand.ring, marks, 'no suspicion during the flood');
  await assertRing(t, stand.ring, 'the ring is whole');
  await fence.process().waitFor(/flood guard off: /, QUIET_MS, from);
  t.equal(await fence.metric('flood_guard_active'), 0, 'the guard is off again');
  const after = await counts(fence);
  const filtered = after.filtered - before.filtered;
  t.ok(filtered > sent * SEEN_SHARE, `the kernel dropped ${filtered}`);
  const reasons = Object.keys(after.reasons).filter((key) => after.reasons[key] !== before.reasons[key]);
  const expected = ['label_double', 'label_empty', 'label_foreign', 'label_truncated'];
  const bare = after.stage === 'accept' ? 'peer_not_admitted' : 'label_missing';
  t.strictSame(
    reasons.sort(),
    [...expected, bare].map((reason) => `inbound native packet ${reason}`).sort(),
    'each reason is still seen, and nothing of the own cluster was rejected',
  );
  const sampled = reasons.reduce((sum, key) => sum + (after.reasons[key] ?? 0) - (before.reasons[key] ?? 0), 0);
  const lost = `overflow ${after.overflow - before.overflow}, backlog ${after.backlog - before.backlog}`;
  t.comment(`CPU ${(share * 100).toFixed(1)}%, sent ${sent}, filtered ${filtered}, rejected ${sampled}, ${lost}`);
  t.ok(filtered + sampled <= sent, 'nothing was counted twice');
}

async function counts(fence: Fence) {
  const { fences } = (await fence.status()) as { fences: readonly { stage: string }[] };
  return {
    stage: fences[0]?.stage,
    reasons: await rejections(fence),
    filtered: await fence.metric('overload_dropped_total', { reason: 'kernel_filter' }),
    overflow: await fence.metric('overload_dropped_total', { reason: 'socket_overflow' }),
    /** What this machine's network lost before any socket was asked, in all namespaces. */
    backlog: backlogDrops(),
  };
}

/** /proc/net/softnet_stat: a line for each CPU, the second number is what found no room in its backlog. */
function backlogDrops(): number {
  const lines = readFileSync('/proc/net/softnet_stat', 'utf8').trim().split('\n');
  return lines.reduce((sum, line) => sum + Number.parseInt(line.split(/\s+/)[1] ?? '0', 16), 0);
}

/** At `observe` everything passes: the filter must be gone when the stage is taken. */
async function observed(t: Test, stand: FloodStand, target: Agent, fence: Fence): Promise<void> {
  fence.setStage('accept', '--force');
  const from = fence.process().mark();
  const sending = flood(stand, target, 'foreign', PER_SECOND / 5, 6);
  await fence.process().waitFor(/flood guard on/, 5_000, from);
  fence.setStage('observe', '--force');
  const filtered = await fence.metric('overload_dropped_total', { reason: 'kernel_filter' });
  t.equal(await fence.metric('flood_guard_active'), 0, 'it ended with the stage');
  await sleep(1_000);
  t.equal(
    await fence.metric('overload_dropped_total', { reason: 'kernel_filter' }),
    filtered,
    'nothing more is dropped',
  );
  await sending;
}

// Each flood meets a new process, whose code is not compiled yet. DNS admits, because then outsiders without a label cost the most.
for (const stage of ['accept', 'enforce']) {
  for (const kind of ['foreign', 'bare', 'mixed'] as const) {
    for (const from of ['one', 'scattered'] as const) {
      t.test(`from its first packet on: ${stage}, ${kind}, ${from}`, { skip }, async (t) => {
        const lab = createLab({ name: 'onset' });
        t.teardown(() => lab.close());
        const [host, prober, flooder] = [lab.addHost('member'), lab.addHost('prober'), addFlooder(lab)];
        routeScattered(flooder, host);
        const dns = await startDns(lab);
        t.teardown(() => dns.close());
        dns.set('ring.test', [host.ipv4, prober.ipv4]);
        dns.use(host);
        const transparent = { port: SERF_PORT, whenDown: 'hold' };
        const admit = { dns: ['ring.test.'] };
        const fence = await host.fence({ fences: [{ name: 'a', cluster: CLUSTER, stage, transparent, admit }] });
        const target = await startAgent(lab, host, 'ipv4');
        await fence.waitUntil('ready');

        let sent = 0;
        const trips = await probeDuring(prober, target, ONSET_S + 1, async () => {
          await sleep(500);
          sent = await flood({ flooder }, target, kind, ONSET_PER_SECOND, ONSET_S, from);
        });
        t.ok(sent > ONSET_PER_SECOND * ONSET_S * 0.9, `${sent} packets were sent`);
        const answered = trips.filter(Number.isFinite);
        const longestMs = Math.max(...answered);
        t.equal(trips.length - answered.length, 0, 'no probe was lost');
        t.ok(longestMs <= TRIP_MAX_MS, `the longest round trip took ${longestMs} ms`);
        // A fence reports a lapse only when it takes its lease again.
        await sleep(STEADY_MS);
        const filtered = await fence.metric('overload_dropped_total', { reason: 'kernel_filter' });
        t.ok(filtered > sent * 0.9, `the filter dropped ${filtered}`);
        t.strictSame(
          fence.lines().filter((line) => line.includes('fence_was_away')),
          [],
          'the lease did not lapse',
        );
      });
    }
  }
}

t.test('control: without the guard the same flood costs many times as much', { skip }, async (t) => {
  const stand = await floodStand(t, 'flood0', 'enforce', { floodPacketsPerSecond: 0 });
  const [a1] = stand.ring as [Agent];
  const [fence] = stand.fences as [Fence];
  const before = cpuSeconds(fence);
  const sent = await flood(stand, a1, 'mixed', PER_SECOND, CONTROL_S);
  const share = (cpuSeconds(fence) - before) / CONTROL_S;
  t.comment(`CPU ${(share * 100).toFixed(1)}%, sent ${sent}`);
  t.ok(share > CPU_SHARE_MAX, `it took ${(share * 100).toFixed(1)}% of a core`);
  t.equal(await fence.metric('overload_dropped_total', { reason: 'kernel_filter' }), 0);
});

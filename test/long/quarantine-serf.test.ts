/**
 * Two real serf clusters of one network merged by one join, and healed live by the fences of one of them: at `label`, where bare
 * foreigners no longer understand ours but still reach us, quarantine keeps them buried. The control arm shows what happens without.
 */

import { readFileSync, writeFileSync } from 'node:fs';
import type { Test } from 'tap';
import t from 'tap';
import { askStage } from '../interop/adoption-kit.ts';
import { eventually } from '../interop/peers.ts';
import { type Agent, allAlive, startRing } from '../interop/serf-agents.ts';
import { sleep } from '../interop/serf-stand.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { transparentConfig } from '../lab/rejections.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';

const skip = requireTools([...LAB_TOOLS, 'serf']);

const MERGE_MS = 20_000;
/** Suspicion among six takes about 5 s, and the probes have to come round to everyone. */
const BURY_MS = 60_000;
/** Foreigners try to reconnect every 3 s all the while. */
const HOLD_MS = 20_000;
/** memberlist keeps the dead for 30 s, and then until its round of probes ends. */
const FORGET_MS = 40_000;
const SETTLE_MS = 5_000;

t.setTimeout(300_000);
t.jobs = 2;

interface Merged {
  readonly fences: readonly Fence[];
  readonly ours: readonly Agent[];
  readonly theirs: readonly Agent[];
}

const healed = ({ ours, theirs }: Merged) => ({
  ...allAlive(ours),
  ...Object.fromEntries(theirs.map(({ name }) => [name, 'failed'])),
});

async function mergeTwo(t: Test, name: string): Promise<Merged> {
  const lab = createLab({ name });
  t.teardown(() => lab.close());
  const hosts = ['a1', 'a2', 'a3', 'b1', 'b2', 'b3'].map((host) => lab.addHost(host));
  const config = transparentConfig({ cluster: 'a', stage: 'observe', cidrs: [] }) as { fences: [object] };
  // The app is there to stay: there is nothing to wait for when a fence stops.
  Object.assign(config.fences[0], { limits: { drainGrace: '0s' } });
  const fences = await Promise.all(hosts.slice(0, 3).map((host) => host.fence(config)));
  const [ours, theirs] = await Promise.all([
    startRing(lab, hosts.slice(0, 3), 'ipv4'),
    startRing(lab, hosts.slice(3), 'ipv4'),
  ]);
  await Promise.all(fences.map((fence) => fence.waitUntil('ready')));
  t.ok((await (theirs[0] as Agent).join(ours[0] as Agent)).ok, 'one join merges the rings');
  // Gossip tells each news four times, at random; whom it misses would learn it by a push/pull, in 30 s or in 60. A join is one now.
  for (const [first, ...others] of [ours, theirs]) {
    for (const agent of others) t.ok((await agent.join(first as Agent)).ok, `${agent.name} hears of it`);
  }
  const six = allAlive([...ours, ...theirs]);
  await Promise.all([...ours, ...theirs].map((agent) => agent.waitForMembers(six, MERGE_MS)));
  return { fences, ours, theirs };
}

/** As docs/oncall/merged-rings.md says: every fence reloads its rules, and then all climb. */
async function atLabel({ fences, ours }: Merged, quarantine: boolean): Promise<void> {
  for (const fence of fences) {
    const config = JSON.parse(readFileSync(fence.configFile, 'utf8'));
    Object.assign(config.fences[0], { quarantine, admit: { cidrs: ['0.0.0.0/0'], names: ['a*'] } });
    writeFileSync(fence.configFile, JSON.stringify(config));
    process.kill(fence.process().pid, 'SIGHUP');
    await fence.process().waitFor(/was reloaded and applied/);
  }
  for (const stage of ['accept', 'label'] as const) {
    for (const { ok, text } of await Promise.all(ours.map(({ host }) => askStage(host, stage, true))))
      if (!ok) throw new Error(text);
  }
}

t.test('quarantine heals the ring, and nobody is restarted', { skip }, async (t) => {
  const merged = await mergeTwo(t, 'qua');
  const { fences, ours } = merged;
  await atLabel(merged, true);
  await Promise.all(ours.map((agent) => agent.waitForMembers(healed(merged), BURY_MS)));
  const marks = ours.map((agent) => agent.process().mark());
  const endMs = Date.now() + HOLD_MS;
  while (Date.now() < endMs) {
    for (const agent of ours)
      t.strictSame(await agent.members(), healed(merged), `${agent.name}: the foreigners stay buried`);
    await sleep(2_000);
  }
  for (const [i, agent] of ours.entries()) {
    const failed = agent
      .process()
      .lines(marks[i])
      .filter((line) => /EventMemberFailed|EventMemberJoin/.test(line));
    t.strictSame(failed, [], `${agent.name}: nobody comes, nobody goes`);
  }
  for (const agent of ours) {
    const lost = agent
      .process()
      .lines()
      .filter((line) => /EventMemberFailed: a\d/.test(line));
    t.strictSame(lost, [], `${agent.name}: none of ours ever failed`);
  }
  let stripped = 0;
  for (const fence of fences) stripped += await fence.metric('quarantined_total');
  t.ok(stripped > 0, `${stripped} entries were taken out of gossip`);
  for (const fence of fences) fence.setStage('enforce', '--force');
  await sleep(5_000);
  for (const agent of ours) t.strictSame(await agent.members(), healed(merged), `${agent.name}: and so at enforce`);
});

/** Restarts every fence while all agents stand still, so that nobody misses a probe of ours for it. */
async function restartFences({ fences, ours, theirs }: Merged): Promise<void> {
  const signalAll = (signal: NodeJS.Signals) => {
    for (const agent of [...ours, ...theirs]) process.kill(agent.process().pid, signal);
  };
  for (const fence of fences) {
    const config = JSON.parse(readFileSync(fence.configFile, 'utf8'));
    config.fences[0].stage = 'label';
    writeFileSync(fence.configFile, JSON.stringify(config));
  }
  signalAll('SIGSTOP');
  const restarts = fences.map((fence) => fence.stop().then(() => fence.start()));
  await Promise.all(restarts).finally(() => signalAll('SIGCONT'));
}

t.test('fences that start anew know no foreigner, and keep their accusations out', { skip }, async (t) => {
  const merged = await mergeTwo(t, 'requa');
  const { fences, ours, theirs } = merged;
  await atLabel(merged, true);
  await Promise.all(ours.map((agent) => agent.waitForMembers(healed(merged), BURY_MS)));
  // Once memberlist has forgotten the buried, our apps' tables tell a new fence nothing of them.
  await sleep(FORGET_MS);
  await restartFences(merged);
  // A probe that was under way during the pause is lost, and its suspicion refuted.
  await sleep(SETTLE_MS);
  const dropped = async () => {
    const counts = await Promise.all(fences.map((fence) => fence.metric('quarantined_total', { action: 'dropped' })));
    return counts.reduce((sum, count) => sum + count);
  };
  const before = await dropped();
  const marks = ours.map((agent) => agent.process().mark());
  // Each join tells a foreigner that ours live. It finds them silent, and says so with the next.
  for (const endMs = Date.now() + HOLD_MS; Date.now() < endMs; await sleep(1_000)) {
    await Promise.all(theirs.map((agent, i) => agent.join(ours[i] as Agent)));
  }
  for (const [i, agent] of ours.entries()) {
    const refuted = agent
      .process()
      .lines(marks[i])
      .filter((line) => /Refuting|EventMemberFailed/.test(line));
    t.strictSame(refuted, [], `${agent.name}: nobody was accused`);
    t.strictSame(await agent.members(), healed(merged), `${agent.name}: the foreigners stay buried`);
  }
  t.ok((await dropped()) > before, 'accusations came, and were taken out');
});

t.test('control: without quarantine the foreigners come back', { skip }, async (t) => {
  const merged = await mergeTwo(t, 'noqua');
  await atLabel(merged, false);
  const { ours } = merged;
  await t.resolves(
    eventually('a foreigner that was buried is back', BURY_MS, () => {
      const back = ours.some((agent) => {
        const events = agent
          .process()
          .lines()
          .filter((line) => /EventMember(Failed|Join): b\d/.test(line));
        const failed = events.findIndex((line) => /Failed/.test(line));
        return failed >= 0 && events.slice(failed).some((line) => /Join/.test(line));
      });
      return back ? undefined : 'nobody came back';
    }),
  );
});

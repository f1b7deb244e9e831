/** Label handovers that go wrong. The status must say so, and its advice must work. */

import t from 'tap';
import { gapsIn } from '../../days/judge.ts';
import { lacks, matches } from '../../matches.ts';
import { play, recommendedLabel, removeFences, rollOut, SECOND_MS, status, waitForState } from '../handover-kit.ts';
import { AppPod } from '../model/pod.ts';
import type { World } from '../model/world.ts';
import type { SimulatedRing } from '../ring.ts';

async function handOver(world: World, ring: SimulatedRing): Promise<string> {
  const label = recommendedLabel(ring);
  await rollOut(world, ring, label);
  await waitForState(world, ring, 'removable');
  return label;
}

t.test('the fences are needed while they reject an unfenced ring that has copied the label', async (t) => {
  const seen = await play('knocking', ['agents'], async (world, ring) => {
    const label = await handOver(world, ring);
    await world.sleep(120 * SECOND_MS);
    const peers = ring.fences().map(({ pod }) => pod.sandbox?.address as string);
    const app = { label, resolvePeers: () => peers, rejoinIntervalMs: 15 * SECOND_MS, onMemberEvent() {} };
    const copy = new AppPod(world.gateway('1').node, {
      namespace: 'copy',
      name: 'copy-0',
      labels: {},
      annotations: {},
      app,
    });
    await copy.start();
    await world.sleep(30 * SECOND_MS);
    const handover = ring.status()?.labelHandover;
    const mergedBefore = ring.hasMetForeignMember;
    await removeFences(world);
    return { handover, address: copy.sandbox?.address, merged: [mergedBefore, ring.hasMetForeignMember] };
  });
  t.strictSame(seen.merged, [false, true], 'only the fences kept the rings apart');
  matches(t, seen.handover, { state: 'needed', sharedWith: [seen.address] });
});

for (const [owner, isCopy, state] of [
  ['has copied the label', true, 'needed'],
  ['has another label', false, 'removable'],
] as const) {
  t.test(`the apps keep dialling a lost member, whose address now ${owner}`, async (t) => {
    const seen = await play('dialling', ['agents'], async (world, ring) => {
      const label = await handOver(world, ring);
      await world.sleep(120 * SECOND_MS);
      const [pod] = ring.podsAt(1) as [AppPod];
      await pod.crash();
      await world.sleep(SECOND_MS);
      await ring.createForeignPod(ring.name, pod.node, 'quiet', isCopy ? label : 'other').start(pod.sandbox?.address);
      await ring.start([1]);
      await world.sleep(90 * SECOND_MS);
      return { handover: ring.status()?.labelHandover, hasMerged: ring.hasMetForeignMember };
    });
    matches(t, seen, { handover: { state }, hasMerged: false });
  });
}

/** Gives one pod a label at `observe`. Resolves with what is reported 30 s after that pod has started. */
async function splitByLabel(world: World, ring: SimulatedRing) {
  await world.gateway('1').runStageCommand('observe', { ring: ring.id, fleet: true, force: true });
  await world.sleep(20 * SECOND_MS);
  ring.exactLabel = 'new';
  await ring.replace([2]);
  await world.sleep(28 * SECOND_MS);
  const { verdict, findings } = ring.status() ?? {};
  await world.sleep(120 * SECOND_MS);
  return { verdict, findings, gaps: gapsIn(ring.look().fenced, 0), later: await status(world, ring) };
}

t.test('a label rollout at observe is reported as a split, and the way forward ends it', async (t) => {
  const seen = await play('forward', ['agents'], async (world, ring) => {
    const split = await splitByLabel(world, ring);
    await ring.replace([0, 1]);
    await world.sleep(30 * SECOND_MS);
    return { split, gaps: gapsIn(ring.look().fenced, 0), verdict: ring.status()?.verdict };
  });
  t.ok(seen.split.gaps.length > 0, 'the ring is split');
  t.equal(seen.split.verdict, 'Split');
  matches(t, seen.split.findings, {
    code: 'labels_differ',
    text: /^No label: .*agents-0 and .*agents-1\. Label "new": .*agents-2\. .* To finish the rollout, .* To roll back/,
  });
  lacks(t, seen.split.later, /firewall|MTU|another ring|rejoin|accept is|set cluster to/);
  t.strictSame([seen.gaps, seen.verdict], [[], 'Isolated']);
});

t.test('the way back ends that split too', async (t) => {
  const seen = await play('back', ['agents'], async (world, ring) => {
    await splitByLabel(world, ring);
    ring.exactLabel = undefined;
    await ring.replace([2]);
    await world.sleep(30 * SECOND_MS);
    return { gaps: gapsIn(ring.look().fenced, 0), code: ring.status()?.findings?.code };
  });
  t.strictSame(seen.gaps, []);
  t.not(seen.code, 'labels_differ');
});

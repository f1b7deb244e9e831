/** A ring goes from no cluster label to its own label and no Ringfence, by following its status. */

import t from 'tap';
import { gapsIn } from '../../days/judge.ts';
import { matches } from '../../matches.ts';
import { play, recommendedLabel, removeFences, rollOut, SECOND_MS, status, waitForState } from '../handover-kit.ts';
import type { World } from '../model/world.ts';
import type { SimulatedRing } from '../ring.ts';

/** Crashes a member, and gives its address to a foreign member that tries to join the ring. */
async function reuseAddress(world: World, ring: SimulatedRing, foreignLabel: string): Promise<void> {
  const [pod] = ring.podsAt(1);
  if (pod === undefined) throw new Error('the ring has no second pod');
  await pod.crash();
  await ring.createForeignPod(ring.name, pod.node, 'knocking', foreignLabel).start(pod.sandbox?.address);
  await ring.start([1]);
  await world.sleep(60 * SECOND_MS);
}

t.test('one rollout of the recommended label makes the fences removable, and splits the unfenced twin', async (t) => {
  const seen = await play('handover', ['agents'], async (world, ring) => {
    const label = recommendedLabel(ring);
    const offer = await status(world);
    const progress: string[] = [];
    const gaps = await rollOut(world, ring, label, async () => void progress.push(await status(world)));
    await waitForState(world, ring, 'removable');
    const finished = await status(world);
    await removeFences(world);
    const declaredDead = ring.declaredDead();
    await reuseAddress(world, ring, '');
    // A ring of the same name in another cluster may have that name as its label.
    await reuseAddress(world, ring, ring.id);
    const afterReuse = { hasMerged: ring.hasMetForeignMember, gaps: gapsIn(ring.look().fenced, 0) };
    await reuseAddress(world, ring, label);
    return {
      label,
      offer,
      progress,
      gaps,
      finished,
      declaredDead,
      afterReuse,
      mergesWithCopy: ring.hasMetForeignMember,
    };
  });
  matches(t, seen.label, /^prod\.agents-[0-9a-f]{8}$/);
  matches(t, seen.offer, new RegExp(`handover Optional: .* ${seen.label} .* you lose .* a privileged pod`));
  matches(t, seen.progress.slice(0, 2), [/verified by 1 of 3 members/, /verified by 2 of 3 members/]);
  t.strictSame(seen.gaps.fenced, []);
  t.ok(seen.gaps.twin.length > 0, 'the same rollout splits a ring without fences');
  matches(t, seen.finished, /handover The ring no longer needs its fences/);
  t.strictSame(seen.declaredDead, []);
  t.strictSame(seen.afterReuse, { hasMerged: false, gaps: [] });
  t.ok(seen.mergesWithCopy, 'only the label keeps the foreign members out');
});

t.test('a ring with a configured name is offered that name, which its fences already use', async (t) => {
  const scene = async (world: World, ring: SimulatedRing) => {
    const label = recommendedLabel(ring);
    const { fenced: gaps } = await rollOut(world, ring, label);
    await waitForState(world, ring, 'removable');
    await removeFences(world);
    return { label, gaps, declaredDead: ring.declaredDead() };
  };
  const seen = await play('named', ['agents'], scene, { 'ringfence.dev/cluster': 'prod.agents' });
  t.strictSame(seen, { label: 'prod.agents', gaps: [], declaredDead: [] });
});

t.test('an idle pod is named, and a node that does not report withdraws the answer', async (t) => {
  const seen = await play('idle', ['traces'], async (world, ring) => {
    const { fenced: gaps } = await rollOut(world, ring, recommendedLabel(ring));
    await waitForState(world, ring, 'idle_pods');
    const finished = await status(world);
    await world.gateway('2').deletePod();
    await waitForState(world, ring, 'needed');
    return { gaps, finished, withoutNode: ring.status()?.labelHandover };
  });
  t.strictSame(seen.gaps, []);
  matches(t, seen.finished, /Only idle pods may still need .* cannot be checked: traces\/traces-\d+\./);
  matches(t, seen.withoutNode, { done: 2, reasons: [/^No report for traces\/traces-1/] });
});

t.test('two rings that copy one label keep their fences, until one takes the label that it is offered', async (t) => {
  const seen = await play('copied', ['agents', 'logs'], async (world, agents, logs) => {
    const before = await status(world);
    await Promise.all([agents, logs].map((ring) => rollOut(world, ring, 'copied')));
    await world.sleep(60 * SECOND_MS);
    const shared = { table: await status(world), handover: agents.status()?.labelHandover };
    const { fenced: gaps } = await rollOut(world, logs, recommendedLabel(logs));
    for (const ring of [agents, logs]) await waitForState(world, ring, 'removable');
    return { before, shared, gaps, after: await status(world, agents) };
  });
  matches(t, seen.before, /prod\.agents .* can hand over .*prod\.logs .* can hand over/);
  matches(t, seen.shared.table, /prod\.agents .* keep fences .*prod\.logs .* keep fences/);
  matches(t, seen.shared.handover, { state: 'needed', reasons: [/same label: prod\.logs\.$/] });
  t.strictSame(seen.gaps, []);
  matches(t, seen.after, /no longer needs its fences.* check that no ring there has the same label/);
});

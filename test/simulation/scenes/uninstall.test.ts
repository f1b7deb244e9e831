/** The uninstall hook and the emergency command, with real gateways. */

import t from 'tap';
import { gapsIn } from '../../days/judge.ts';
import { matches } from '../../matches.ts';
import { blockAdminPort, play, recommendedLabel, rollOut, SECOND_MS, waitForState } from '../handover-kit.ts';
import type { Host } from '../model/network.ts';
import type { World } from '../model/world.ts';
import type { SimulatedRing } from '../ring.ts';
import { finishRemovers, runHook } from '../uninstall-hook.ts';

const READY = 'The fences are ready to be removed.';

const stagesOf = (ring: SimulatedRing) => [...new Set(ring.fences().map(({ stage }) => stage))].sort().join();
const hostOf = (world: World, node: string) => world.gateway(node).process?.host as Host;

/** Resolves with the ring's successive stages until `work` has settled. */
async function stagesDuring(world: World, ring: SimulatedRing, work: Promise<unknown>): Promise<readonly string[]> {
  let isSettled = false;
  void work.then(() => {
    isSettled = true;
  });
  const seen = new Set<string>();
  for (let ms = 0; !isSettled && ms < 60_000; ms++) {
    seen.add(stagesOf(ring));
    await world.sleep(1);
  }
  return [...seen.add(stagesOf(ring))];
}

t.test('only a ring that needs its fences is lowered, one stage at a time, and gets a warning', async (t) => {
  const seen = await play('lower', ['agents', 'logs'], async (world, agents, logs) => {
    await rollOut(world, logs, recommendedLabel(logs));
    await waitForState(world, logs, 'removable');
    await world.sleep(10 * SECOND_MS);
    const lowering = runHook(world, 'lower');
    const steps = await stagesDuring(world, agents, lowering);
    await world.sleep(120 * SECOND_MS);
    const stages = [stagesOf(agents), stagesOf(logs)];
    finishRemovers(world, ['node1', 'node2']);
    const removal = await runHook(world, 'remove');
    await world.sleep(60 * SECOND_MS);
    const losses = [agents, logs].flatMap((ring) => [...gapsIn(ring.look().fenced, 0), ...ring.declaredDead()]);
    return { lowering: await lowering, steps, stages, removal, losses, left: [stagesOf(agents), agents.status()] };
  });
  const warning = /^WARNING: prod\.agents: The ring needs its fences, because its apps set no cluster label\./;
  matches(t, seen.lowering, { code: 0, lines: [warning, READY] });
  // The gateways get each request up to a millisecond apart.
  const isBetween = (stages: string) => ['enforce,label', 'accept,label', 'accept,observe'].includes(stages);
  t.strictSame(
    seen.steps.filter((stages) => !isBetween(stages)),
    ['enforce', 'label', 'accept', 'observe'],
  );
  t.strictSame(seen.stages, ['observe', 'enforce'], 'auto does not advance the ring again');
  t.strictSame(seen.removal, { code: 0, lines: ['The nftables rules were removed on every node.'] });
  t.strictSame([seen.losses, seen.left], [[], ['', undefined]]);
});

t.test('one fence at observe does not make the others skip stages', async (t) => {
  const steps = await play('mixed', ['agents'], async (world, ring) => {
    await world.gateway('2').runStageCommand('observe', { ring: ring.id, force: true });
    return stagesDuring(world, ring, runHook(world, 'lower'));
  });
  t.strictSame(
    [steps[0], ...steps.filter((stages) => !stages.includes(','))],
    ['enforce,observe', 'label', 'accept', 'observe'],
  );
});

t.test('a ready gateway that does not respond fails each step', async (t) => {
  const seen = await play('silent', ['agents'], async (world, ring) => {
    const unblock = blockAdminPort(hostOf(world, '2'));
    const lowering = await runHook(world, 'lower');
    const stages = stagesOf(ring);
    finishRemovers(world, ['node1', 'node2']);
    const removal = await runHook(world, 'remove');
    unblock();
    return { lowering, stages, removal, again: await runHook(world, 'remove') };
  });
  const failure = { code: 1, lines: [/^Ringfence was not uninstalled.* gateway on node2 is ready, .*NetworkPolicy/] };
  matches(t, seen, { lowering: failure, stages: 'enforce', removal: failure, again: { code: 0 } });
});

t.test("a gateway that is down does not stop the hook, but its node's rules must be removed", async (t) => {
  const seen = await play('down', ['agents'], async (world) => {
    await world.gateway('2').deletePod();
    world.gateway('2').createPod();
    const lowering = await runHook(world, 'lower');
    finishRemovers(world, ['node1']);
    return { lowering, removal: await runHook(world, 'remove', { NETNS_DIR: '/run/own' }) };
  });
  matches(t, seen.lowering, { code: 0, lines: [/^WARNING: .* members outside the running gateways/, READY] });
  matches(t, seen.removal, {
    code: 1,
    lines: [/still have nftables rules/, /^kubectl debug node\/node2 .* --netns \/host\/run\/own$/, /--no-hooks$/],
  });
});

t.test('the emergency command keeps failing while a member that gossip calls dead still filters', async (t) => {
  const seen = await play('emergency', ['agents'], async (world, ring) => {
    for (const { node, process } of world.gateways) {
      blockAdminPort(process?.host as Host);
      for (const { sandbox } of node.pods.values()) blockAdminPort(sandbox as Host);
    }
    world.apiRoute.cut();
    await world.sleep(60 * SECOND_MS);
    const run = () => world.gateway('1').runStageCommand('observe', { ring: ring.id, fleet: true, force: true });
    const first = await run();
    await world.sleep(25 * SECOND_MS);
    return { first, again: await run(), stages: stagesOf(ring), isSplit: gapsIn(ring.look().fenced, 0).length > 0 };
  });
  const failure = { isOk: false, output: /FAILED {2}agents-1/ };
  matches(t, seen, { first: failure, again: failure, stages: /enforce/, isSplit: true });
});

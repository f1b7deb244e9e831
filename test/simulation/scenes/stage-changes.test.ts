/** How a ring reaches its target stage with the default timers, and how manual stage changes interact with that. */

import t from 'tap';
import { LEADER_LEASE_MS } from '../../../src/inputs/kubernetes/election.ts';
import { ROSTER_TTL_MS } from '../../../src/modes/leader/follower.ts';
import { matches } from '../../matches.ts';
import type { CommandResult, GatewayPod } from '../model/gateway.ts';
import type { Sandbox } from '../model/sandbox.ts';
import { Script } from '../script.ts';

const ADMIN_PORT = 9746;
/** Longer than `auto` needs to advance from `observe` to `accept`. */
const WATCH_MS = 90_000;
const AT_ENFORCE = 'at enforce, goal enforce from gateway.stage';

function leaderAndOther({ world }: Script): readonly [GatewayPod, GatewayPod] {
  const leader = world.gateway('leader');
  return [leader, world.gateways.find((gateway) => gateway !== leader) as GatewayPod];
}

function turnOffFiltering({ ring }: Script, gateway: GatewayPod): Promise<CommandResult> {
  return gateway.runStageCommand('observe', { ring: ring.id, fleet: true, force: true });
}

/** Repeats `ringfence stage` until its safety checks pass. */
function advance(script: Script, gateway: GatewayPod, stage: string, { fleet = true } = {}): Promise<void> {
  return script.waitFor(async () => {
    const { isOk, output } = await gateway.runStageCommand(stage, { ring: script.ring.id, fleet, force: false });
    if (isOk) return 'advanced';
    await script.world.sleep(5_000);
    return output;
  }, 'advanced');
}

async function replaceGateways({ world }: Script): Promise<void> {
  for (const gateway of world.gateways) {
    await gateway.deletePod();
    gateway.createPod();
    await gateway.startContainer();
    await world.sleep(5_000);
  }
}

/** Waits until the first fence is at `stage`, and then for the others. Resolves with the two times. */
async function timesOfStep(script: Script, stage: string): Promise<{ firstMs: number; lastMs: number }> {
  await script.waitFor(() => script.stages().includes(stage), true);
  const firstMs = script.world.nowMs;
  await script.waitForStages(stage);
  return { firstMs, lastMs: script.world.nowMs };
}

t.test('a running ring advances as a whole, although a policy blocks the admin port of its pods', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const seen = await script.play(async () => {
    await ring.scale(4);
    for (const index of ring.indices) {
      const sandbox = ring.podsAt(index)[0]?.sandbox as Sandbox;
      sandbox.firewall = { directions: ['in'], protocols: ['tcp'], port: ADMIN_PORT };
    }
    const installedMs = world.nowMs;
    await script.install('auto');
    const accept = await timesOfStep(script, 'accept');
    const enforce = await timesOfStep(script, 'enforce');
    return { installedMs, accept, enforce };
  });
  t.ok(seen.accept.lastMs - seen.installedMs <= 60_000, 'accept within a minute', seen);
  t.ok(seen.enforce.lastMs - seen.installedMs <= 240_000, 'enforce within four minutes', seen);
  for (const { firstMs, lastMs } of [seen.accept, seen.enforce]) {
    t.ok(lastMs - firstMs <= 2_000, 'all fences take the step within 2 s', seen);
  }
});

t.test('a running ring passes through every stage on its way to the configured one', async (t) => {
  const script = new Script('agents');
  await script.play(async () => {
    await script.ring.scale(4);
    await script.install('enforce');
    await script.waitForGoal(AT_ENFORCE);
  });
  t.strictSame(script.loggedStages(), ['observe', 'accept', 'label', 'enforce']);
});

t.test('a new ring starts at the configured stage', async (t) => {
  const script = new Script('agents');
  await script.play(() => script.startAtEnforce());
  t.strictSame(script.loggedStages(), ['enforce']);
});

t.test('a ring that was scaled to zero returns at its stage, and keeps a foreign member out', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const emptyMs = await script.play(async () => {
    await ring.scale(4);
    await script.install('observe');
    await script.waitFor(() => ring.status()?.fenced, 4);
    ring.setSpecStage('enforce');
    await script.waitForGoal('at enforce, goal enforce from spec');
    await ring.scale(0);
    await script.waitFor(() => ring.status()?.verdict, 'NoPods');
    const { nowMs } = world;
    await ring.scale(4);
    await ring.createForeignPod(ring.name, world.gateway('1').node, 'plain').start();
    return nowMs;
  });
  t.strictSame(script.loggedStages(emptyMs), ['enforce']);
});

t.test('a step down at one gateway moves only its node, until it is withdrawn', async (t) => {
  const script = new Script('agents');
  const goal = await script.play(async () => {
    await script.startAtEnforce();
    const [, other] = leaderAndOther(script);
    await other.runStageCommand('label', { ring: script.ring.id, fleet: false, force: false });
    await script.world.sleep(WATCH_MS);
    const lowered = script.goal();
    await advance(script, other, 'enforce', { fleet: false });
    await script.waitForGoal(AT_ENFORCE);
    return lowered;
  });
  t.equal(goal, 'at label,enforce, goal label from operator');
});

t.test('the emergency command overrides the spec, also after the gateways are replaced', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const seen = await script.play(async () => {
    await script.startAtEnforce();
    ring.setSpecStage('enforce');
    await script.waitForGoal('at enforce, goal enforce from spec');
    await turnOffFiltering(script, world.gateway('1'));
    await replaceGateways(script);
    await world.sleep(WATCH_MS);
    const stalled = ring.status()?.conditions.find(({ type }) => type === 'Stalled');
    const lowered = { stages: script.stages(), goal: script.goal(), stalled: stalled?.status };
    ring.setSpecStage('accept');
    await advance(script, world.gateway('1'), 'accept');
    await script.waitForGoal('at accept, goal accept from spec');
    return lowered;
  });
  t.strictSame(seen, { stages: 'observe', goal: 'at observe, goal observe from operator', stalled: 'True' });
});

t.test('the emergency command works long after the gateways have lost the API server', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const seen = await script.play(async () => {
    await script.startAtEnforce();
    world.apiRoute.cut();
    await world.sleep(LEADER_LEASE_MS + ROSTER_TTL_MS);
    await turnOffFiltering(script, world.gateway('1'));
    const lowered = { stages: script.stages(), goal: script.goal() };
    world.apiRoute.isUp = true;
    await script.waitFor(() => ring.status()?.heldAt, 'observe');
    await advance(script, world.gateway('1'), 'accept');
    await script.waitForGoal(AT_ENFORCE);
    return lowered;
  });
  t.strictSame(seen, { stages: 'observe', goal: AT_ENFORCE }, 'the fences move, but the GossipRing cannot be updated');
});

for (const hasApiServer of [true, false]) {
  const situation = hasApiServer ? 'with the API server' : 'without the API server';
  t.test(`a leader that missed the emergency command follows it ${situation}`, async (t) => {
    const script = new Script('agents');
    const { world } = script;
    const output = await script.play(async () => {
      await script.startAtEnforce();
      const [leader, other] = leaderAndOther(script);
      if (!hasApiServer) world.apiRoute.cut();
      // The frozen gateway is killed before it can read the request.
      leader.process?.freeze();
      const result = await turnOffFiltering(script, other);
      leader.kill();
      await leader.startContainer();
      await script.waitForStages('observe');
      world.apiRoute.isUp = true;
      await script.waitForGoal('at observe, goal observe from operator');
      await advance(script, other, 'accept');
      await script.waitForGoal(AT_ENFORCE);
      return result.output;
    });
    matches(t, output, /FAILED/);
  });
}

t.test('lower values move the whole ring, although they reach one node late', async (t) => {
  const script = new Script('agents');
  const { world } = script;
  const goals = await script.play(async () => {
    await script.startAtEnforce();
    const [leader, late] = leaderAndOther(script);
    world.values = { stage: 'observe' };
    leader.syncValues();
    await world.sleep(WATCH_MS);
    const lowered = script.goal();
    late.syncValues();
    await advance(script, leader, 'accept');
    await world.sleep(WATCH_MS);
    return [lowered, script.goal()];
  });
  t.strictSame(goals, ['at observe, goal observe from gateway.stage', 'at accept, goal accept from operator']);
});

t.test('a step is completed after the leader is killed in the middle of it', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const seen = await script.play(async () => {
    await ring.scale(4);
    await script.install('accept');
    await script.waitForGoal('at accept, goal accept from gateway.stage');
    const [leader] = leaderAndOther(script);
    // The leader dies as soon as it has written the step, so only the other node takes it.
    const unwatch = world.api.watch(world.api.version, () => {
      if (ring.status()?.step?.to === 'label' && leader.process?.isRunning) leader.kill();
    });
    ring.setSpecStage('enforce');
    await script.waitFor(() => leader.process?.isDead, true);
    unwatch();
    await world.sleep(3_000);
    const interrupted = script.stages();
    await leader.startContainer();
    await script.waitForGoal('at enforce, goal enforce from spec');
    return interrupted;
  });
  t.equal(seen, 'accept,label');
});

t.test('without a leader, auto reaches enforce and does not undo the emergency command', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  world.hasChart = false;
  const seen = await script.play(async () => {
    // All pods run on node 1.
    const indices = [0, 2, 4];
    for (const index of indices) await ring.start([index]);
    const installedMs = world.nowMs;
    await script.install('auto');
    await script.waitFor(() => /^(accept|label|enforce)/.test(script.stages()), true);
    const acceptMs = world.nowMs - installedMs;
    await script.waitForStages('enforce');
    const enforceMs = world.nowMs - installedMs;

    await turnOffFiltering(script, world.gateway('1'));
    await replaceGateways(script);
    const annotatedMs = world.nowMs;
    // This annotation replaces the fences.
    const annotations = { 'ringfence.dev/when-down': 'open' };
    for (const index of indices) {
      world.api.patch(
        { resource: 'pods', namespace: ring.name, name: `agents-${index}` },
        { metadata: { annotations } },
      );
    }
    await world.sleep(WATCH_MS);
    const log = world.lines.filter(({ atMs }) => atMs >= annotatedMs).map(({ text }) => text);
    return { acceptMs, enforceMs, stages: script.stages(), log: log.join('\n') };
  });
  t.ok(seen.acceptMs <= 60_000, `accept after ${seen.acceptMs} ms`);
  t.ok(seen.enforceMs <= 240_000, `enforce after ${seen.enforceMs} ms`);
  t.equal(seen.stages, 'observe');
  matches(t, seen.log, /fence started.*manually lowered from enforce/s);
});

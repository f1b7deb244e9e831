/** What `ringfence status` and the GossipRing say right after a ring has changed. */

import t from 'tap';
import { printFleet } from '../../../src/commands/cli/status/fleet.ts';
import { printStatus } from '../../../src/commands/cli/status/status.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { readPod } from '../../../src/inputs/kubernetes/pod.ts';
import { podDigestsOf } from '../../../src/modes/leader/status/pod-digests.ts';
import { gapsIn } from '../../days/judge.ts';
import { matches } from '../../matches.ts';
import { WRITE_TOKEN } from '../model/gateway.ts';
import { SimulatedProcess } from '../model/process.ts';
import { World } from '../model/world.ts';
import { SimulatedRing } from '../ring.ts';
import { StageModel } from '../stage-model.ts';

const SECOND_MS = 1_000;

/** Plays `scene` with a ring of three under `auto`, which has been at `enforce` for a minute. */
async function play(seed: string, scene: (world: World, ring: SimulatedRing) => Promise<void>): Promise<void> {
  const world = new World();
  const ring = new SimulatedRing(world, 'agents', 'serf', new StageModel(undefined, 'auto'));
  await world.run(seed, async () => {
    world.values = { stage: 'auto' };
    world.api.create('namespaces', { metadata: { name: ring.name } });
    for (const gateway of world.gateways) gateway.createPod();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await world.sleep(5 * SECOND_MS);
    await ring.create();
    await world.sleep(60 * SECOND_MS);
    await scene(world, ring);
  });
}

/** The output of `ringfence status --ring` in the gateway's pod on node 1, on one line. */
async function status(world: World, ring: SimulatedRing, print = printStatus): Promise<string> {
  const { node, process } = world.gateway('1');
  const command = new SimulatedProcess(world.scheduler, node, process?.host);
  await world.process.call(command, () =>
    print({ admin: `http://${process?.host?.address}:9746`, token: WRITE_TOKEN, ring: ring.id }),
  );
  command.kill();
  return command.output.replace(/\s+/g, ' ');
}

async function stepFleet(world: World, ring: SimulatedRing, stage: Stage, force: boolean): Promise<void> {
  const { isOk, output } = await world.gateway('1').runStageCommand(stage, { ring: ring.id, fleet: true, force });
  if (!isOk) throw new Error(output);
}

t.test('right after a --fleet command, the status shows the new stage of all fences', async (t) => {
  const said = { before: '', forced: '', forcedFleet: '', advanced: '' };
  const verdicts = new Set<string | undefined>();
  const messages = new Set<string | undefined>();
  await play('fleet', async (world, ring) => {
    said.before = await status(world, ring);
    await stepFleet(world, ring, 'observe', true);
    said.forced = await status(world, ring);
    said.forcedFleet = await status(world, ring, printFleet);
    await world.sleep(60 * SECOND_MS);
    await stepFleet(world, ring, 'accept', false);
    said.advanced = await status(world, ring);
    for (let seconds = 0; seconds < 60; seconds++) {
      verdicts.add(ring.status()?.next?.readiness);
      messages.add(ring.status()?.conditions[0]?.message);
      await world.sleep(SECOND_MS);
    }
  });
  matches(t, said.before, /healthy and protected.* agents-1-\w+ \S+ alive own enforce/);
  matches(t, said.forced, /observe on this node.* agents-1-\w+ \S+ alive own observe/);
  t.notOk(/enforce|and protected/.test(said.forced), said.forced);
  matches(t, said.forcedFleet, /known fences: 3 at observe /);
  matches(t, said.advanced, /agents-1-\w+ \S+ alive own accept/);
  t.notOk(/NOT SAFE|lowered the ring|at observe/.test(said.advanced), said.advanced);
  t.notOk(verdicts.has('unsafe'), 'the GossipRing never calls the next step unsafe');
  matches(t, said.advanced, /label is not known to be safe yet \(wait about 20 s\)/);
  matches(t, [...messages].join('\n'), /No action is needed: wait until about \d\d:\d\d UTC\./);
  matches(t, [...messages].join('\n'), /advances once that stage has stayed safe for 10 s\./);
});

t.test('the GossipRing identifies the pods that run now', async (t) => {
  const rounds: { written: unknown; expected: unknown }[] = [];
  await play('digests', async (world, ring) => {
    const compare = () => {
      const pods = world.api.list('pods').flatMap((object) => readPod(object) ?? []);
      const members = pods.filter(({ namespace }) => namespace === ring.name).map((pod) => ({ pod }));
      rounds.push({ written: ring.status()?.podDigests, expected: podDigestsOf(members) });
    };
    compare();
    await ring.replace([1]);
    await world.sleep(10 * SECOND_MS);
    compare();
  });
  for (const { written, expected } of rounds) t.strictSame(written, expected);
  t.strictNotSame(rounds[0]?.written, rounds[1]?.written);
});

t.test('a member without a fence does not lower its ring, and rejoins when its gateway runs', async (t) => {
  const stages = new Set<unknown>();
  const said = { cutOff: '', fenced: '', gaps: 'unknown' };
  await play('no way back', async (world, ring) => {
    const gateway = world.gateway('2');
    await gateway.deletePod();
    gateway.createPod();
    await ring.replace([1]);
    for (let seconds = 0; seconds < 180; seconds++) {
      stages.add(ring.status()?.stage);
      await world.sleep(SECOND_MS);
    }
    said.cutOff = ring.status()?.conditions[0]?.message ?? '';
    await gateway.startContainer();
    await world.sleep(60 * SECOND_MS);
    said.fenced = ring.status()?.verdict ?? '';
    said.gaps = gapsIn(ring.look().fenced, 0).join();
  });
  t.equal(said.gaps, '');
  t.strictSame([...stages], ['enforce']);
  matches(t, said, { cutOff: /is cut off/, fenced: 'Isolated' });
});

t.test('gateways that have lost the API server do not call the ring healthy, also after a restart', async (t) => {
  const said = { briefly: '', lost: '', restarted: '', back: '' };
  await play('lost', async (world, ring) => {
    world.apiRoute.cut();
    await world.sleep(20 * SECOND_MS);
    said.briefly = await status(world, ring);
    await world.sleep(70 * SECOND_MS);
    said.lost = await status(world, ring);
    for (const gateway of world.gateways) gateway.process?.kill();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await world.sleep(90 * SECOND_MS);
    said.restarted = await status(world, ring);
    world.apiRoute.isUp = true;
    await world.sleep(60 * SECOND_MS);
    said.back = await status(world, ring);
  });
  const isStale = /is out of date\. No recent response from the API server/;
  matches(t, said, {
    briefly: /healthy and protected/,
    lost: isStale,
    restarted: isStale,
    back: /healthy and protected/,
  });
});

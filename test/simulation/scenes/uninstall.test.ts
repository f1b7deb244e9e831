/** Turning Ringfence off, removing it, and the emergency command, with real gateways. */

import t from 'tap';
import { offServiceNameOf } from '../../../src/inputs/kubernetes/off-switch.ts';
import { gapsIn } from '../../days/judge.ts';
import { matches } from '../../matches.ts';
import { blockAdminPort, play, SECOND_MS } from '../handover-kit.ts';
import { RELEASE } from '../model/gateway.ts';
import type { Host } from '../model/network.ts';
import type { World } from '../model/world.ts';
import type { SimulatedRing } from '../ring.ts';

const SWITCH = { resource: 'services', namespace: RELEASE, name: offServiceNameOf(RELEASE) };
const DAEMON_SET = { resource: 'daemonsets', namespace: RELEASE, name: RELEASE };
const DELETING = { deletionTimestamp: '2030-01-01T00:00:00Z' };

const stagesOf = (ring: SimulatedRing) => [...new Set(ring.fences().map(({ stage }) => stage))].sort().join();
const lossesOf = (ring: SimulatedRing) => [...gapsIn(ring.look().fenced, 0), ...ring.declaredDead()];
const podsWithRules = ({ nodes }: World) =>
  nodes.flatMap(({ name, pods }) => [...pods.values()].flatMap(({ sandbox }) => (sandbox?.hasRules ? name : [])));
const turnOff = ({ api }: World) => api.create('services', { metadata: { namespace: RELEASE, name: SWITCH.name } });
const deleteGateways = ({ gateways }: World) => Promise.all(gateways.map((gateway) => gateway.deletePod()));

/** Creates the DaemonSet, which adopts the gateways' pods. */
async function createDaemonSet(world: World): Promise<void> {
  const { uid } = world.api.create('daemonsets', { metadata: { namespace: RELEASE, name: RELEASE } }).metadata;
  const ownerReferences = [{ apiVersion: 'apps/v1', kind: 'DaemonSet', name: RELEASE, uid }];
  for (const { key } of world.gateways) world.api.patch(key, { metadata: { ownerReferences } });
  await world.sleep(SECOND_MS);
}

async function startGateways({ gateways }: World): Promise<void> {
  for (const gateway of gateways) gateway.createPod();
  await Promise.all(gateways.map((gateway) => gateway.startContainer()));
}

/** Resolves with the stages that all of the ring's fences have had in turn. Fences two stages apart count too. */
async function stagesWithin(seconds: number, world: World, ring: SimulatedRing): Promise<readonly string[]> {
  const seen = new Set<string>();
  for (let ms = 0; ms < seconds * SECOND_MS; ms += 20) {
    seen.add(stagesOf(ring));
    await world.sleep(20);
  }
  return [...seen].filter((stages) => !['enforce,label', 'accept,label', 'accept,observe'].includes(stages));
}

t.test('off lowers one stage at a time and removes the rules, and on advances again', async (t) => {
  const seen = await play('off', ['agents'], async (world, ring) => {
    await world.sleep(120 * SECOND_MS);
    turnOff(world);
    const down = await stagesWithin(20, world, ring);
    const off = { rules: podsWithRules(world), verdict: ring.status()?.verdict };
    await ring.replace([0]);
    await world.gateway('2').deletePod();
    world.gateway('2').createPod();
    await world.gateway('2').startContainer();
    const whileOff = await stagesWithin(60, world, ring);
    world.api.delete(SWITCH);
    const up = await stagesWithin(400, world, ring);
    return { down, off, whileOff, up, verdict: ring.status()?.verdict, losses: lossesOf(ring) };
  });
  t.strictSame(seen, {
    down: ['enforce', 'label', 'accept', 'observe', ''],
    off: { rules: [], verdict: 'Off' },
    whileOff: [''],
    up: ['', 'observe', 'accept', 'label', 'enforce'],
    verdict: 'Isolated',
    losses: [],
  });
});

t.test('a ring that was raised by a command returns to that stage, and a lowered one stays', async (t) => {
  const seen = await play('manual', ['agents', 'logs'], async (world, agents, logs) => {
    const command = (ring: SimulatedRing, stage: string) =>
      world.gateway('1').runStageCommand(stage, { ring: ring.id, fleet: true, force: true });
    world.values = { stage: 'observe' };
    for (const gateway of world.gateways) gateway.syncValues();
    await world.sleep(60 * SECOND_MS);
    await command(agents, 'accept');
    await command(logs, 'observe');
    world.api.patch({ resource: 'gossiprings', namespace: 'logs', name: logs.id }, { spec: { stage: 'enforce' } });
    await world.sleep(30 * SECOND_MS);
    const before = [stagesOf(agents), stagesOf(logs)];
    turnOff(world);
    await world.sleep(30 * SECOND_MS);
    world.api.delete(SWITCH);
    await world.sleep(400 * SECOND_MS);
    return [before, [stagesOf(agents), stagesOf(logs)]];
  });
  t.strictSame(seen, Array(2).fill(['accept', 'observe']));
});

t.test('a gateway that was down cuts nobody off, and stays off when it returns', async (t) => {
  const seen = await play('down', ['agents'], async (world, ring) => {
    await world.sleep(120 * SECOND_MS);
    const down = world.gateway('leader');
    down.kill();
    await world.sleep(2 * SECOND_MS);
    turnOff(world);
    await world.sleep(90 * SECOND_MS);
    const whileDown = { losses: lossesOf(ring), verdict: ring.status()?.verdict };
    const linesBefore = world.lines.length;
    await down.startContainer();
    await world.sleep(30 * SECOND_MS);
    const rules = podsWithRules(world);
    // Without the API server, the pod file says that Ringfence is off.
    world.apiRoute.cut();
    down.kill();
    await down.startContainer();
    await world.sleep(30 * SECOND_MS);
    const fenced = world.lines.slice(linesBefore).filter(({ text }) => text.includes('guards '));
    world.apiRoute.isUp = true;
    world.api.delete(SWITCH);
    const up = await stagesWithin(400, world, ring);
    return { whileDown, rules, fenced, up, losses: lossesOf(ring) };
  });
  t.strictSame(seen, {
    whileDown: { losses: [], verdict: 'Off' },
    rules: [],
    fenced: [],
    up: ['', 'observe', 'accept', 'label', 'enforce'],
    losses: [],
  });
});

for (const name of ['agents', 'traces'] as const) {
  t.test(`off rejoins a member of ${name} that started without a fence, and does not retry its join`, async (t) => {
    const seen = await play(`cut-off ${name}`, [name], async (world, ring) => {
      await world.sleep(120 * SECOND_MS);
      const down = world.gateway('2');
      down.kill();
      ring.place(1, down.node);
      await ring.replace([1]);
      await world.sleep(90 * SECOND_MS);
      const wasCutOff = gapsIn(ring.look().fenced, 0).length > 0;
      turnOff(world);
      await world.sleep(60 * SECOND_MS);
      return { wasCutOff, gaps: gapsIn(ring.look().fenced, 0) };
    });
    t.strictSame(seen, { wasCutOff: true, gaps: [] });
  });
}

t.test('a gateway that has missed both off and on does not resume its stored stage', async (t) => {
  const seen = await play('missed', ['agents'], async (world, ring) => {
    await world.sleep(120 * SECOND_MS);
    const down = world.gateway('2');
    down.kill();
    await world.sleep(2 * SECOND_MS);
    turnOff(world);
    await world.sleep(30 * SECOND_MS);
    world.api.delete(SWITCH);
    await world.sleep(30 * SECOND_MS);
    await down.startContainer();
    await world.sleep(500);
    const first = stagesOf(ring);
    await world.sleep(400 * SECOND_MS);
    return { first, last: stagesOf(ring), losses: lossesOf(ring) };
  });
  t.strictSame(seen, { first: 'observe', last: 'enforce', losses: [] });
});

const REMOVALS: Readonly<Record<string, (world: World) => void>> = {
  'the DaemonSet': ({ api }) => api.delete(DAEMON_SET),
  'the DaemonSet in the foreground': ({ api }) =>
    api.patch(DAEMON_SET, { metadata: { ...DELETING, finalizers: ['foregroundDeletion'] } }),
  'the namespace': ({ api }) => api.create('namespaces', { metadata: { name: RELEASE, ...DELETING } }),
};

for (const [what, remove] of Object.entries(REMOVALS)) {
  t.test(`deleting ${what} removes the rules, and the next installation advances from observe`, async (t) => {
    const seen = await play(what, ['agents'], async (world, ring) => {
      await world.sleep(120 * SECOND_MS);
      await createDaemonSet(world);
      remove(world);
      const [down] = await Promise.all([stagesWithin(15, world, ring), deleteGateways(world)]);
      const left = { rules: podsWithRules(world), verdict: ring.status()?.verdict };
      await ring.replace([0]);
      await world.sleep(60 * SECOND_MS);
      world.api.delete({ resource: 'namespaces', name: RELEASE });
      await startGateways(world);
      return { down, left, up: await stagesWithin(400, world, ring), losses: lossesOf(ring) };
    });
    t.strictSame(seen, {
      down: ['enforce', 'label', 'accept', 'observe', ''],
      left: { rules: [], verdict: 'Uninstalled' },
      up: ['', 'observe', 'accept', 'label', 'enforce'],
      losses: [],
    });
  });
}

const NO_REMOVALS: Readonly<Record<string, (world: World) => Promise<unknown>>> = {
  'an eviction': async () => {},
  'an outage of the API server': async (world) => {
    world.apiRoute.cut();
    await world.sleep(60 * SECOND_MS);
    world.apiRoute.isUp = true;
  },
  '--cascade=orphan, even if the pods keep their owner for a while': async (world) => {
    world.api.patch(DAEMON_SET, { metadata: { ...DELETING, finalizers: ['orphan'] } });
    world.api.delete(DAEMON_SET);
    await world.sleep(60 * SECOND_MS);
  },
  '--cascade=orphan during an outage of the API server': async (world) => {
    world.apiRoute.cut();
    for (const { key } of world.gateways) world.api.patch(key, { metadata: { ownerReferences: null } });
    world.api.delete(DAEMON_SET);
    await world.sleep(10 * SECOND_MS);
    world.apiRoute.isUp = true;
    await world.sleep(60 * SECOND_MS);
  },
  'a DaemonSet that is replaced': async (world) => {
    world.api.delete(DAEMON_SET);
    void world.sleep(SECOND_MS).then(() => world.api.create('daemonsets', { metadata: DAEMON_SET }));
  },
};

for (const [what, act] of Object.entries(NO_REMOVALS)) {
  t.test(`${what} is no removal`, async (t) => {
    const seen = await play(what, ['agents'], async (world, ring) => {
      await world.sleep(120 * SECOND_MS);
      await createDaemonSet(world);
      const before = podsWithRules(world);
      await act(world);
      await deleteGateways(world);
      const after = podsWithRules(world);
      await startGateways(world);
      const stages = (await stagesWithin(30, world, ring)).filter((one) => one !== '');
      return { before, after, stages, losses: lossesOf(ring) };
    });
    t.equal(seen.before.length, 3);
    t.strictSame(seen, { before: seen.before, after: seen.before, stages: ['enforce'], losses: [] });
  });
}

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

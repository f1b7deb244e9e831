/** With `auto`, a ring that is installed after the gateways filters gossip from its first packet. */

import t from 'tap';
import { Script } from '../script.ts';

async function install(script: Script): Promise<void> {
  const { world } = script;
  world.hasWebhook = true;
  await script.install('auto');
  await world.sleep(30_000);
}

t.test('a new ring keeps out a foreign member that dials its first pod', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  await script.play(async () => {
    await install(script);
    await ring.scale(1);
    await ring.createForeignPod(ring.name, world.gateway('2').node, 'plain').start();
    await ring.scale(4);
    await script.waitForStages('enforce');
  });
  t.strictSame(script.loggedStages(), ['accept', 'label', 'enforce']);
});

t.test('a gateway that starts after the first pod also knows that the ring is new', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  await script.play(async () => {
    await install(script);
    const gateway = world.gateway('2');
    gateway.kill();
    await ring.scale(1);
    await gateway.startContainer();
    await ring.scale(4);
    await script.waitForStages('enforce');
  });
  t.strictSame(script.loggedStages(), ['accept', 'label', 'enforce']);
});

t.test('the ring stays new if all gateways restart before the leader has recorded it', async (t) => {
  const script = new Script('agents');
  const { world, ring } = script;
  const recorded = await script.play(async () => {
    await install(script);
    const starting = ring.start([0]);
    await script.waitFor(() => ring.podsAt(0)[0]?.member !== undefined, true);
    const stages = ring.status()?.stages ?? [];
    for (const gateway of world.gateways) gateway.kill();
    await starting;
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await ring.createForeignPod(ring.name, world.gateway('2').node, 'plain').start();
    ring.size = 1;
    await ring.scale(4);
    await script.waitForStages('enforce');
    return stages;
  });
  t.strictSame(recorded, [], 'no stage was recorded yet');
  t.strictSame(script.loggedStages(), ['accept', 'label', 'enforce']);
});

t.test('a ring that ran before the gateways starts at observe', async (t) => {
  const script = new Script('agents');
  await script.play(async () => {
    await script.ring.scale(4);
    await install(script);
    await script.waitForStages('enforce');
  });
  t.strictSame(script.loggedStages(), ['observe', 'accept', 'label', 'enforce']);
});

t.test('a ring with an outside member is not taken for new after its pods and its GossipRing are gone', async (t) => {
  const script = new Script('logs');
  const { world, ring } = script;
  await world.run('1', async () => {
    world.api.create('namespaces', { metadata: { name: ring.name } });
    await ring.scale(3);
    const outside = ring.createForeignPod(ring.name, world.gateway('2').node, 'plain');
    await outside.start();
    await install(script);
    // The outside member keeps the ring at `observe`.
    await world.sleep(120_000);

    await ring.scale(0);
    await world.sleep(30_000);
    world.api.delete({ resource: 'gossiprings', namespace: ring.name, name: ring.id });
    await world.sleep(30_000);
    for (const gateway of world.gateways) gateway.kill();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await world.sleep(30_000);
    await ring.scale(1);
    await world.sleep(5_000);
  });
  t.strictSame(script.loggedStages(), ['observe']);
});

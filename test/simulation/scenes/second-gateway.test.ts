/** During a rollback, two gateways fence a pod. The simulation has one gateway per node, so the second one is a stub. */

import t from 'tap';
import { World } from '../model/world.ts';
import { SimulatedRing } from '../ring.ts';
import { StageModel } from '../stage-model.ts';

t.test("a gateway does not replace a second gateway's rules in order to intercept a new port", async (t) => {
  const world = new World();
  const ring = new SimulatedRing(world, 'logs', 'loki', new StageModel(undefined, 'observe'));
  const hasChangedRules = (): boolean =>
    world.lines.some(({ source, text }) => source === 'node1' && text.includes('intercepting gossip to ports'));
  const changes: boolean[] = [];
  await world.run('second gateway', async () => {
    world.values = { stage: 'observe' };
    world.api.create('namespaces', { metadata: { name: ring.name } });
    for (const gateway of world.gateways) gateway.createPod();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await ring.scale(2);
    let hasSecondGateway = true;
    Object.assign(ring.podsAt(0)[0]?.sandbox?.path ?? {}, { hasSecondGateway: async () => hasSecondGateway });
    const annotations = { 'ringfence.dev/port': '7947' };
    world.api.patch({ resource: 'pods', namespace: 'logs', name: 'logs-1' }, { metadata: { annotations } });
    await world.sleep(10_000);
    changes.push(hasChangedRules());
    hasSecondGateway = false;
    await world.sleep(10_000);
    changes.push(hasChangedRules());
  });
  t.strictSame(changes, [false, true], 'the rules change only after the second gateway has stopped');
});

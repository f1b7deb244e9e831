/** What the GossipRing says when one node's kernel refuses the rules. test/netns/gateway-kernel.test.ts has the node's side. */

import t from 'tap';
import { eventsOf } from '../../../src/modes/leader/status/events.ts';
import type { RingStatus } from '../../../src/modes/leader/status/status.ts';
import { matches } from '../../matches.ts';
import { World } from '../model/world.ts';
import { SimulatedRing } from '../ring.ts';
import { StageModel } from '../stage-model.ts';

const PROBLEM = 'the kernel lacks the module nft_tproxy: run `modprobe -a nft_tproxy` on the host';
const MINUTE_MS = 60_000;

t.test('the GossipRing names the node and the module, and the ring advances once the module is loaded', async (t) => {
  const world = new World();
  const node = world.nodes[1];
  if (node === undefined) throw new Error('the simulation has two nodes');
  const ring = new SimulatedRing(world, 'logs', 'loki', new StageModel(undefined, 'auto'));
  let without: RingStatus | undefined;
  let loaded: RingStatus | undefined;
  let linesWhileRetrying: readonly string[] = [];
  await world.run('kernel', async () => {
    node.kernelProblem = PROBLEM;
    world.values = { stage: 'auto' };
    world.api.create('namespaces', { metadata: { name: ring.name } });
    for (const gateway of world.gateways) gateway.createPod();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await ring.scale(3);
    await world.sleep(MINUTE_MS);
    const linesBefore = world.lines.length;
    await world.sleep(3 * MINUTE_MS);
    linesWhileRetrying = world.lines.slice(linesBefore).map(({ text }) => text);
    without = ring.status();
    node.kernelProblem = undefined;
    await world.sleep(3 * MINUTE_MS);
    loaded = ring.status();
  });

  const message = `Pods on node node2 have no fence, because ${PROBLEM}.`;
  matches(t, without, {
    members: 3,
    fenced: 2,
    stage: 'accept',
    conditions: [
      { type: 'Ready', status: 'False', reason: 'KernelUnsupported', message },
      { type: 'Isolated', status: 'Unknown' },
      { type: 'Reconciling', status: 'False' },
      { type: 'Stalled', status: 'True', reason: 'KernelUnsupported', message },
    ],
  });
  t.strictSame(without && eventsOf(undefined, without), [{ type: 'Warning', reason: 'KernelUnsupported', message }]);
  t.strictSame(linesWhileRetrying, [], 'retries add nothing to the log');
  matches(t, loaded, { fenced: 3, stage: 'enforce', verdict: 'Isolated' });
  matches(t, loaded?.conditions[0], { type: 'Ready', status: 'True' });
});

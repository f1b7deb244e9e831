/** Where a gateway's fences start under a written stage. */
import t, { type Test } from 'tap';
import { firstStage } from '../../../../src/control/adoption/start/first-stage.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { matches } from '../../../matches.ts';
import { setUp } from '../mock-gateway.ts';
import { podOf, tempoPod } from '../pods.ts';

const RUNNING = { ...podOf(tempoPod()), addresses: ['10.0.0.1'] };

/** The settings of the fence of a pod that the gateway has seen in these states, and its stage if no peer has a fence. */
async function fenceAfter(t: Test, states: readonly Partial<Pod>[], leader?: { reached: Stage | undefined }) {
  const { world, spaces, after, fences } = setUp(t, 'stage: enforce', undefined, leader !== undefined);
  spaces.set('ns-a', '10.0.0.1');
  for (const state of states) await after(() => (world.pods = [{ ...RUNNING, ...state }]));
  const [fence] = fences;
  const facts = { ...world.start, ...leader, stateFile: undefined, peers: [] };
  return fence && { ...fence.config, firstStage: firstStage(fence.config, facts).stage };
}

const NEW = { reached: undefined };
const PENDING = { running: false, addresses: [] };

t.test('for a ring that runs it is a goal, and a new ring starts there', async (t) => {
  const walks = { stage: undefined, goal: 'enforce', auto: false };
  matches(t, await fenceAfter(t, [{}], NEW), { ...walks, firstStage: 'observe' });
  matches(t, await fenceAfter(t, [PENDING, {}], NEW), { ...walks, firstStage: 'enforce' });
  const optedOut = { annotations: { fence: 'off' } };
  matches(t, await fenceAfter(t, [PENDING, optedOut, {}], NEW), { ...walks, firstStage: 'observe' });
});

t.test('a ring that comes back starts at the stage that it had reached', async (t) => {
  matches(t, await fenceAfter(t, [PENDING, {}], { reached: 'accept' }), { firstStage: 'accept' });
});

t.test("a pod's annotation, and the stage of a gateway outside of the chart, are the fence's own", async (t) => {
  const annotated = { annotations: { stage: 'observe' } };
  matches(t, await fenceAfter(t, [annotated], NEW), { stage: 'observe', ownStage: 'observe', goal: undefined });
  matches(t, await fenceAfter(t, [{}]), { stage: 'enforce', goal: undefined });
});

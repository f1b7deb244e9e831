/** Where a gateway's fences start under a written stage. */
import t, { type Test } from 'tap';
import type { Stage } from '../../../src/core/policy/stage.ts';
import type { Pod } from '../../../src/inputs/kubernetes/pod.ts';
import { matches } from '../../matches.ts';
import { setUp } from './played-gateway.ts';
import { podOf, tempoPod } from './pods.ts';

const RUNNING = { ...podOf(tempoPod()), addresses: ['10.0.0.1'] };

/** The fence of a pod that the gateway has seen in these states. */
async function fenceAfter(t: Test, states: readonly Partial<Pod>[], leader?: { reached(): Stage | undefined }) {
  const { world, spaces, after, fences } = setUp(t, 'stage: enforce', undefined, leader);
  spaces.set('ns-a', '10.0.0.1');
  for (const state of states) await after(() => (world.pods = [{ ...RUNNING, ...state }]));
  return [...fences][0]?.config;
}

const NEW = { reached: () => undefined };
const PENDING = { running: false, addresses: [] };

t.test('for a ring that runs it is a goal, and a new ring starts there', async (t) => {
  const walks = { stage: undefined, goal: 'enforce', auto: false };
  matches(t, await fenceAfter(t, [{}], NEW), { ...walks, defaultStage: undefined });
  matches(t, await fenceAfter(t, [PENDING, {}], NEW), { ...walks, defaultStage: 'enforce' });
  const optedOut = { annotations: { fence: 'off' } };
  matches(t, await fenceAfter(t, [PENDING, optedOut, {}], NEW), { ...walks, defaultStage: undefined });
});

t.test('a ring that comes back starts at the stage that it had reached', async (t) => {
  matches(t, await fenceAfter(t, [PENDING, {}], { reached: () => 'accept' }), { defaultStage: 'accept' });
});

t.test("a pod's annotation, and the stage of a gateway outside of the chart, are the fence's own", async (t) => {
  const annotated = { annotations: { stage: 'observe' } };
  matches(t, await fenceAfter(t, [annotated], NEW), { stage: 'observe', ownStage: 'observe', goal: undefined });
  matches(t, await fenceAfter(t, [{}]), { stage: 'enforce', goal: undefined });
});

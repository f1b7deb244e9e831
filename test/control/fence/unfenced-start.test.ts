/** What an app may announce after it has run without a fence, as after a reboot. */
import t, { type Test } from 'tap';
import type { FenceEnv } from '../../../src/control/fence/parts.ts';
import { WITHHOLD_MS } from '../../../src/control/fence/unfenced-start.ts';
import { addressBytes, row } from '../../core/gossip/frames.ts';
import { directoryOf, podAt } from '../../core/gossip/merge/pods.ts';
import { APP_ADDRESS } from './mock-network.ts';
import { MockPod } from './mock-pod.ts';

const SIBLING = '10.0.0.20';
const UNKNOWN = '10.0.0.30';

async function setUp(t: Test, settings: object = {}, env: Partial<FenceEnv> = {}) {
  const pod = new MockPod(t);
  pod.listed.clear();
  const pods = directoryOf(podAt('blue-1', [SIBLING], { rings: ['blue'] }));
  const fence = await pod.startFence(pod.config(settings), { pods, ranUnfenced: true, ...env });
  const withheld = () =>
    [APP_ADDRESS, SIBLING, UNKNOWN].filter((address) =>
      fence.context.payload.quarantine()?.isWithheld(addressBytes(address)),
    );
  return { pod, fence, withheld };
}

t.test('members at unknown addresses are withheld from the start, for a limited time', async (t) => {
  const { pod, fence, withheld } = await setUp(t);
  t.strictSame(withheld(), [UNKNOWN], 'even if no other ring is known, and the app is not listed yet');
  t.strictSame(fence.inspection.rules().quarantine?.pods?.unfencedApp, [APP_ADDRESS], 'the engine thread is told');
  pod.showAppTable(fence);
  await pod.pass(WITHHOLD_MS - 2_000);
  t.strictSame(withheld(), [UNKNOWN]);
  await pod.pass(4_000);
  t.strictSame(withheld(), []);
});

t.test('nothing is withheld below enforce, with quarantine turned off, or if the pod had its rules', async (t) => {
  t.strictSame((await setUp(t, { stage: 'label' })).withheld(), []);
  t.strictSame((await setUp(t, { quarantine: false })).withheld(), []);
  t.strictSame((await setUp(t, {}, { ranUnfenced: false })).withheld(), []);
});

t.test('a fence that does not know its stage yet is prepared for enforce', async (t) => {
  const { fence, withheld } = await setUp(t, { stage: 'auto' });
  t.strictSame([fence.adoption.machine.starting(), withheld()], [true, [UNKNOWN]]);
});

t.test("nothing is withheld from an app that advertises another address than its pod's", async (t) => {
  const { pod, fence, withheld } = await setUp(t);
  pod.app.rows.splice(0, 1, row(pod.app.name, 'alive', UNKNOWN));
  pod.showAppTable(fence);
  await pod.pass(1_000);
  t.strictSame(withheld(), []);
});

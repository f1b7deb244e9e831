/** What counts as evidence that an app rejects other cluster labels. */
import t, { type Test } from 'tap';
import { APP_ADDRESS } from './mock-network.ts';
import { MockPod, pathOf } from './mock-pod.ts';

const CONTACT = { address: APP_ADDRESS, transport: 'native' } as const;
const WRONG_LABEL = 'ringfence-checks-once-that-labels-are-verified';

async function scene(t: Test, labels: readonly string[]) {
  const pod = new MockPod(t);
  pod.app.labels = labels;
  const fence = await pod.startFence();
  const learn = () => pod.finish(fence.appLabel.verifyLabel(Buffer.from('blue'), CONTACT));
  const restartWith = (accepted: readonly string[]) => {
    pod.app.labels = accepted;
    pathOf(fence).listenerId += 'r';
  };
  return { pod, fence, learn, restartWith };
}

t.test('an app that closes a ping with a wrong label verifies labels, and is asked once', async (t) => {
  const { pod, fence, learn } = await scene(t, ['blue']);
  t.equal(fence.appLabel.verifiesLabel(), undefined);
  await learn();
  await pod.pass(30_000);
  t.strictSame([fence.appLabel.verifiesLabel(), pod.app.received], [true, ['ping', 'ping']]);
});

t.test('a restart in place withdraws the evidence, and the app is asked again', async (t) => {
  const { pod, fence, learn, restartWith } = await scene(t, ['blue']);
  await learn();
  for (const [accepted, verifies] of [
    [['blue', WRONG_LABEL], false],
    [['blue'], true],
  ] as const) {
    restartWith(accepted);
    t.equal(fence.appLabel.verifiesLabel(), undefined);
    await pod.pass(10_000);
    t.strictSame([fence.appLabel.verifiesLabel(), fence.labelModes.takesAny === true], [verifies, !verifies]);
  }
});

t.test('an app that restarts without its label gives no evidence, and is asked less and less often', async (t) => {
  const { pod, fence, learn, restartWith } = await scene(t, ['blue']);
  await learn();
  restartWith(['']);
  pod.app.received.length = 0;
  await pod.pass(100_000);
  t.equal(fence.appLabel.verifiesLabel(), undefined);
  t.ok(pod.app.received.length <= 5, `${pod.app.received.length} pings`);
});

t.test('a timeout is no evidence', async (t) => {
  const { pod, fence, learn } = await scene(t, ['blue', WRONG_LABEL]);
  pod.network.stalls = (request) => Buffer.from(request).includes(WRONG_LABEL);
  await learn();
  t.strictSame([`${fence.app.learned?.label}`, fence.appLabel.verifiesLabel()], ['blue', undefined]);
  pod.network.stalls = () => false;
  await pod.pass(60_000);
  t.equal(fence.appLabel.verifiesLabel(), false);
});

/** How a sidecar finds its ring's cluster label, and replaces its fence when that label changes. */
import t, { type Test } from 'tap';
import type { StateFile } from '../../../src/control/adoption/state-file.ts';
import type { Fence } from '../../../src/control/fence/fence.ts';
import type { AnsweredFence } from '../../../src/control/probe/fleet.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { SidecarLabels, withLabelOf } from '../../../src/modes/run/sidecar-labels.ts';
import { ADMIN_PORT, APP_ADDRESS, hex } from '../../control/fence/mock-network.ts';
import { fenceOfPeer, MockPod, pathOf } from '../../control/fence/mock-pod.ts';
import { including, matches } from '../../matches.ts';

const PEER = '10.0.0.2';
/** At least one poll happens in this time. */
const POLL_MS = 4_500;
const MINE = { label: hex('mine'), stage: 'label' } as const;
const APP_HAS_LABEL: Partial<FenceConfig> = {
  learnedModes: ['sends', 'takes', 'wire'],
  learned: { label: Buffer.from('mine'), wire: 'own' },
};

/** `peer` is the fence of a listed member. */
async function startSidecar(t: Test, stage: string, peer?: Partial<AnsweredFence>, change: Partial<FenceConfig> = {}) {
  const pod = new MockPod(t);
  if (peer !== undefined) pod.addPeer('b-2', PEER, peer);
  const labels = new SidecarLabels(pod.rings, pod.env, pod.log);
  const config = await pod.finish(labels.initialConfig({ ...pod.config({ stage }), ...change }));
  const first = await pod.startFence(config);
  labels.start();
  const fence = () => pod.rings.fences[0] as Fence;
  t.teardown(() => fence().stop());
  const state = () => ({
    label: Buffer.from(fence().config.label).toString(),
    isShared: fence().config.isLabelShared,
    stage: fence().adoption.machine.stage(),
  });
  return { pod, labels, first, fence, state };
}

t.test("a new fence has its ring's label before it opens, and that label alone allows nobody", async (t) => {
  const { pod, state } = await startSidecar(t, 'accept', MINE);
  t.strictSame(state(), { label: 'mine', isShared: true, stage: 'accept' });
  t.equal(pod.network.contacted.includes(`${APP_ADDRESS}:${ADMIN_PORT}`), false, 'it does not poll itself');
});

t.test("another ring's fence at a listed address has no vote", async (t) => {
  const { state } = await startSidecar(t, 'observe', { ...MINE, cluster: 'red' });
  t.strictSame(state(), { label: 'blue', isShared: false, stage: 'observe' });
});

t.test('after a restart, the stored label is used without a poll, and a reload keeps it', async (t) => {
  const pod = new MockPod(t);
  pod.addPeer('b-2', PEER);
  const stateFile = { labelOf: () => Buffer.from('mine') } as unknown as StateFile;
  const running = await new SidecarLabels(pod.rings, { ...pod.env, stateFile }, pod.log).initialConfig(pod.config());
  t.strictSame([running.label, pod.network.contacted], [Buffer.from('mine'), []]);
  const reloaded = pod.config({ shield: false });
  matches(t, withLabelOf(reloaded, running), { label: Buffer.from('mine'), isLabelShared: true, shield: false });
  t.equal(withLabelOf(reloaded, pod.config()), reloaded, 'a configured label is not replaced');
});

t.test("the apps' label is taken only when every listed fence has voted for it", async (t) => {
  const undecided = { stage: 'observe', wantedLabel: hex('blue') } as const;
  const { pod, fence, state } = await startSidecar(t, 'observe', undecided, APP_HAS_LABEL);
  await pod.pass(POLL_MS);
  t.equal(state().label, 'blue');
  pod.network.silent.add(PEER);
  await pod.pass(2 * POLL_MS);
  t.equal(state().label, 'blue', 'a fence that does not respond may disagree');
  pod.network.silent.clear();
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { ...undecided, wantedLabel: hex('mine') })]);
  await pod.pass(2 * POLL_MS);
  t.strictSame(state(), { label: 'mine', isShared: true, stage: 'observe' });
  t.equal(fence().labelModes.sends, 'own', "the new fence still knows the app's label");
});

t.test('a fence that found nobody at first is replaced at its stage, once its connections have ended', async (t) => {
  const { pod, first, fence, state } = await startSidecar(t, 'accept');
  pathOf(first).openStreams = 1;
  pod.addPeer('b-2', PEER, MINE);
  await pod.finish(first.adoption.admission.ask({ address: PEER, reached: false }));
  await pod.pass(POLL_MS);
  t.equal(fence(), first);
  pathOf(first).openStreams = 0;
  await pod.pass(POLL_MS);
  t.strictSame(state(), { label: 'mine', isShared: true, stage: 'accept' });
  t.strictSame([pod.paths.map((path) => path.state), pod.rings.fences.length], [['stopped', 'open'], 1]);
  matches(t, pod.lines, including(/^info the ring's cluster label is now "mine"/));
});

t.test('a connection that stays open delays the replacement by seconds only', async (t) => {
  const { pod, first, state } = await startSidecar(t, 'accept', { stage: 'label' });
  pathOf(first).openStreams = 1;
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', MINE)]);
  await pod.pass(POLL_MS + 5_000);
  t.equal(state().label, 'mine');
});

t.test('above observe, no peer can change a label that the ring has confirmed', async (t) => {
  const { pod, first, fence } = await startSidecar(t, 'accept', { stage: 'label' });
  await pod.pass(POLL_MS);
  t.equal(first.config.isLabelConfirmed, true);
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', MINE)]);
  await pod.pass(2 * POLL_MS);
  t.equal(fence(), first);
});

t.test('no fence is replaced after the sidecar has begun to stop', async (t) => {
  for (const waitMs of [0, POLL_MS]) {
    const { pod, labels, first, fence } = await startSidecar(t, 'accept', { stage: 'label' });
    pathOf(first).openStreams = 1;
    pod.network.fences.set(PEER, [fenceOfPeer('b-2', MINE)]);
    await pod.pass(waitMs);
    await pod.finish(labels.stop());
    t.equal(fence(), first);
    await first.stop();
    t.equal(pod.clock.planned(), 0, 'the polls have ended');
  }
});

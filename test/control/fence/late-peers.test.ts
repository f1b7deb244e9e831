/** A new fence whose app first dials dead addresses still learns its ring's stage from a live peer. */
import t, { type Test } from 'tap';
import { QUERIED_MAX } from '../../../src/control/adoption/start/starter.ts';
import { ADMIN_PORT, bytesOf, GOSSIP_PORT, hex } from './mock-network.ts';
import { fenceOfPeer, MockPod } from './mock-pod.ts';

const LIVE = '10.0.0.2';
const MINUTE_MS = 60_000;
const deadAddresses = (count: number) => Array.from({ length: count }, (_, index) => `10.0.1.${index + 1}`);

/** Starts a fence without a stage, whose app dials `dead`. Connections to those addresses time out. */
async function startAmongDead(t: Test, dead: readonly string[], settings: object = {}) {
  const pod = new MockPod(t);
  const fence = await pod.startFence(pod.config({ stage: undefined, admit: { cidrs: ['10.0.0.0/16'] }, ...settings }));
  const { machine } = fence.adoption;
  const dial = (address: string) => {
    if (machine.starting()) fence.adoption.lookUpPeer({ address, reached: true });
    fence.context.peers.sent(bytesOf(address), GOSSIP_PORT, pod.clock.now());
  };
  for (const address of dead) {
    pod.network.silent.add(address);
    dial(address);
  }
  await pod.pass(3_000);
  const state = () => `${machine.stage()} from ${machine.origin()}`;
  t.strictSame([machine.starting(), state()], [false, 'observe from default'], 'the first member of a ring starts');
  pod.network.fences.set(LIVE, [fenceOfPeer('b-2')]);
  const queries = () => pod.network.contacted.filter((destination) => destination.endsWith(`:${ADMIN_PORT}`));
  return { pod, fence, dial, state, queries };
}

t.test('a peer that the app dials after the first stage was chosen supplies the stage', async (t) => {
  const { pod, dial, state } = await startAmongDead(t, deadAddresses(2));
  dial(LIVE);
  await pod.pass(10_000);
  t.equal(state(), 'enforce from peers');
});

t.test('dead addresses that the app keeps dialling do not crowd out a live peer', async (t) => {
  const dead = deadAddresses(5 * QUERIED_MAX);
  const { pod, dial, state } = await startAmongDead(t, dead);
  dial(LIVE);
  for (let round = 0; round < 12; round++) {
    await pod.pass(250);
    for (const address of dead) dial(address);
    await pod.pass(5_000);
  }
  t.equal(state(), 'enforce from peers');
});

t.test('a member that contacts the app with the cluster label supplies the stage', async (t) => {
  const { pod, fence, state } = await startAmongDead(t, deadAddresses(1));
  fence.context.peers.learn(bytesOf(LIVE), 'own', pod.clock.now());
  await pod.pass(10_000);
  t.equal(state(), 'enforce from peers');
});

t.test('an app that is still alone after 20 minutes causes no queries until it dials again', async (t) => {
  const { pod, dial, state, queries } = await startAmongDead(t, deadAddresses(2));
  await pod.clock.pass(20 * MINUTE_MS);
  const before = queries().length;
  await pod.pass(MINUTE_MS);
  t.equal(queries().length, before);
  dial(LIVE);
  await pod.pass(10_000);
  t.equal(state(), 'enforce from peers');
});

t.test('a stage that auto reached while the app was alone yields to the stage of its ring', async (t) => {
  const settings = { stage: 'auto', limits: { settle: '5s' }, memory: { window: '30s' } };
  const { pod, dial, state } = await startAmongDead(t, deadAddresses(2), settings);
  for (let seconds = 0; seconds < 300 && state() === 'observe from default'; seconds += 5) await pod.pass(5_000);
  t.equal(state(), 'accept from auto');
  dial(LIVE);
  await pod.pass(10_000);
  t.equal(state(), 'enforce from peers');
});

t.test(
  "another ring's fence and an address outside the allowlist supply no stage, and do not end the search",
  async (t) => {
    const { pod, dial, state, queries } = await startAmongDead(t, deadAddresses(1));
    const [foreign, unlisted] = ['10.0.0.9', '10.9.0.1'];
    pod.network.fences.set(foreign, [fenceOfPeer('r-1', { cluster: 'red', label: hex('red'), stage: 'label' })]);
    pod.network.fences.set(unlisted, [fenceOfPeer('b-9', { stage: 'label' })]);
    dial(foreign);
    dial(unlisted);
    await pod.pass(20_000);
    t.ok(queries().includes(`${foreign}:${ADMIN_PORT}`));
    t.equal(state(), 'observe from default');
    dial(LIVE);
    await pod.pass(10_000);
    t.equal(state(), 'enforce from peers');
  },
);

t.test('a member that has long gossiped with unfenced members does not adopt the stage of a new fence', async (t) => {
  const { pod, fence, dial, state } = await startAmongDead(t, deadAddresses(1));
  pod.app.meet(pod.network.addMember('b-3', '10.0.0.3', ['']));
  for (let minutes = 0; minutes < 16; minutes++) {
    pod.showAppTable(fence);
    await pod.clock.pass(MINUTE_MS);
  }
  dial(LIVE);
  await pod.pass(10_000);
  t.equal(state(), 'observe from default');
});

/** Fences that start together learn their stage only from a fence that knows it. */
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { FULL_ROUNDS_MS } from '../../../src/control/adoption/start/stage-search.ts';
import { QUERIED_MAX } from '../../../src/control/adoption/start/starter.ts';
import { openStateFile } from '../../../src/control/adoption/state-file.ts';
import type { Fence } from '../../../src/control/fence/fence.ts';
import type { AnsweredFence } from '../../../src/control/probe/fleet.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { ADMIN_PORT, bytesOf, GOSSIP_PORT } from './mock-network.ts';
import { fenceOfPeer, gossipOf, MockPod, pathOf } from './mock-pod.ts';

const OLD = '10.0.0.1';
const NEW = '10.0.1.1';
const SETTINGS = { stage: undefined, admit: { cidrs: ['10.0.0.0/16'] } };
const PROVISIONAL = { stage: 'observe', origin: 'default', isProvisional: true } as const;

const stateOf = ({ adoption: { machine } }: Fence) =>
  `${machine.stage()}${machine.isProvisional() ? ', provisional' : ''}`;

function dial(pod: MockPod, fence: Fence, address: string): void {
  if (fence.adoption.machine.starting()) fence.adoption.lookUpPeer({ address, reached: true });
  fence.context.peers.sent(bytesOf(address), GOSSIP_PORT, pod.clock.now());
}

/** Starts a fence whose app joins `count` other new members. An old member at `enforce` runs at OLD. */
async function startGroup(
  t: Test,
  { count = 1, answer = PROVISIONAL as Partial<AnsweredFence>, settings = {}, env = {}, isOldDown = false } = {},
) {
  const pod = new MockPod(t);
  const fence = await pod.startFence(pod.config({ ...SETTINGS, ...settings }), env);
  const old = pod.addPeer('old', OLD);
  if (isOldDown) pod.network.silent.add(OLD);
  for (let i = 1; i <= count; i++) {
    pod.app.meet(pod.addPeer(`new-${i}`, `10.0.1.${i}`, answer));
    dial(pod, fence, `10.0.1.${i}`);
  }
  await pod.pass(3_000);
  pod.showAppTable(fence);
  /** The app keeps gossiping with the first new member. */
  const gossipFor = async (ms: number) => {
    for (let passedMs = 0; passedMs < ms; passedMs += 5_000) {
      pod.showAppTable(fence);
      dial(pod, fence, NEW);
      await pod.pass(5_000);
    }
  };
  const answerAs = (change: Partial<AnsweredFence>) => pod.network.fences.set(NEW, [fenceOfPeer('new-1', change)]);
  const now = () => new Date(pod.clock.wallNow()).toISOString();
  return { pod, fence, old, gossipFor, answerAs, now };
}

for (const [who, options] of Object.entries({
  'another new fence': {},
  'a new fence of release 0.4.0': { answer: { stage: 'observe', origin: 'default' } },
  'more new fences than are queried at a time': { count: 3 * QUERIED_MAX },
} as const)) {
  t.test(`the stage of ${who} is no answer`, async (t) => {
    const { pod, fence } = await startGroup(t, options);
    t.equal(stateOf(fence), 'observe, provisional');
    dial(pod, fence, OLD);
    await pod.pass(2_000);
    t.equal(stateOf(fence), 'enforce');
  });
}

t.test('while it starts, a fence releases frames only for another new fence', async (t) => {
  const pod = new MockPod(t);
  const fence = await pod.startFence(pod.config(SETTINGS));
  pod.addPeer('new-1', NEW, { ...PROVISIONAL, starting: true });
  pod.addPeer('old', OLD);
  fence.adoption.lookUpPeer({ address: '192.0.2.1', reached: false });
  await pod.pass(500);
  dial(pod, fence, '10.0.2.1');
  dial(pod, fence, NEW);
  await pod.pass(500);
  t.strictSame([pathOf(fence).released, fence.adoption.machine.starting()], [[NEW], true]);
  dial(pod, fence, OLD);
  await pod.pass(500);
  t.equal(stateOf(fence), 'enforce');
});

t.test('the join that the old member rejected is retried, although only a CIDR allows that member', async (t) => {
  const { pod, fence, old } = await startGroup(t);
  gossipOf(fence).openJoins.renew(OLD, pod.clock.now(), 'native');
  dial(pod, fence, OLD);
  await pod.pass(10_000);
  t.strictSame(
    [pod.app.names(), old.names()],
    [
      ['app', 'new-1', 'old'],
      ['app', 'old'],
    ],
  );
});

t.test('a group that has long been on its own queries little, and still learns the stage', async (t) => {
  const { pod, fence, gossipFor } = await startGroup(t);
  await gossipFor(FULL_ROUNDS_MS + 60_000);
  t.equal(stateOf(fence), 'observe, provisional');
  const queries = () => pod.network.contacted.filter((to) => to.endsWith(`:${ADMIN_PORT}`)).length;
  const before = queries();
  await gossipFor(60_000);
  t.ok(queries() - before <= 30, `${queries() - before} queries in a minute`);
  dial(pod, fence, OLD);
  await pod.pass(2_000);
  t.equal(stateOf(fence), 'enforce');
});

t.test('a peer that was down for long is queried again, although the app does not dial it', async (t) => {
  const settings = { admit: { ...SETTINGS.admit, dns: ['ring.test'] } };
  const { pod, fence, gossipFor } = await startGroup(t, { settings, isOldDown: true });
  await gossipFor(FULL_ROUNDS_MS + 60_000);
  t.equal(stateOf(fence), 'observe, provisional');
  pod.network.silent.delete(OLD);
  await gossipFor(30_000);
  t.equal(stateOf(fence), 'enforce');
});

t.test('a fence follows another new one that has learned the stage, before its app is declared dead', async (t) => {
  const { pod, fence, gossipFor, answerAs, now } = await startGroup(t);
  await gossipFor(30_000);
  answerAs({ stage: 'enforce', origin: 'peers', since: now() });
  fence.context.peers.learn(bytesOf(NEW), 'own', pod.clock.now());
  await pod.pass(1_500);
  t.equal(stateOf(fence), 'enforce');
});

t.test('a fence does not follow the step of one fence in its own ring, and then knows its stage', async (t) => {
  const { fence, gossipFor, answerAs, now } = await startGroup(t);
  answerAs({ stage: 'accept', origin: 'api', since: now() });
  await gossipFor(10_000);
  t.equal(stateOf(fence), 'observe');
});

t.test('auto advances a ring of new fences, which still joins an older ring from accept', async (t) => {
  const settings = { stage: 'auto', limits: { settle: '5s' } };
  const { pod, fence, gossipFor, answerAs } = await startGroup(t, { settings });
  await gossipFor(30_000);
  t.equal(stateOf(fence), 'accept, provisional');
  answerAs({ stage: 'observe', origin: 'config' });
  await gossipFor(10_000);
  t.equal(stateOf(fence), 'accept, provisional', 'an unsigned response does not lower a checked stage');
  dial(pod, fence, OLD);
  await pod.pass(2_000);
  t.equal(stateOf(fence), 'enforce');
});

t.test(
  'a dry run is not raised by a new fence at accept, and not by a stray one while a member is unfenced',
  async (t) => {
    const { pod, fence, gossipFor, answerAs } = await startGroup(t);
    answerAs({ stage: 'accept', origin: 'state_file', isProvisional: true });
    await gossipFor(10_000);
    t.equal(stateOf(fence), 'observe, provisional');
    pod.app.meet(pod.network.addMember('bare', '10.0.2.1', ['']));
    await gossipFor(30_000);
    dial(pod, fence, OLD);
    await gossipFor(10_000);
    t.equal(stateOf(fence), 'observe, provisional');
  },
);

t.test('the second member of a ring joins a first one that advanced on its own', async (t) => {
  const answer = { stage: 'enforce', origin: 'auto', isProvisional: true } as const;
  const { fence, gossipFor, answerAs } = await startGroup(t, { answer });
  t.equal(fence.adoption.machine.stage(), 'enforce');
  await gossipFor(10_000);
  answerAs({ stage: 'observe', origin: 'config' });
  await gossipFor(10_000);
  t.equal(stateOf(fence), 'enforce');
});

t.test('a provisional stage stays provisional in the state file', async (t) => {
  const options = { file: join(t.testdir(), 'state.json'), clock: createFakeClock(), onProblem() {} };
  const stateFile = await openStateFile(options);
  const { pod, fence } = await startGroup(t, { env: { stateFile } });
  await fence.stop();
  await stateFile.stop();
  const reopened = await openStateFile(options);
  // Nothing must write to the test's directory while it is being removed.
  await Promise.all([stateFile.discard(), reopened.discard()]);
  const next = await pod.startFence(pod.config(SETTINGS), { stateFile: reopened });
  t.strictSame([next.adoption.machine.origin(), stateOf(next)], ['state_file', 'observe, provisional']);
  dial(pod, next, OLD);
  await pod.pass(2_000);
  t.equal(stateOf(next), 'enforce');
});

t.test("the leader's observe is an answer only if the leader knows every fence of the ring", async (t) => {
  for (const [admit, expected] of [
    [{ cidrs: ['10.0.0.0/16'] }, 'observe, provisional'],
    [{ dns: ['ring.test'] }, 'observe'],
  ] as const) {
    const pod = new MockPod(t);
    pod.addPeer('new-1', NEW, PROVISIONAL);
    pod.leader.stages = () => ['observe'];
    pod.leader.fencesAt = () => ({ outcome: 'fences', fences: [fenceOfPeer('new-1', { stage: 'observe' })] });
    const fence = await pod.startFence(pod.config({ stage: undefined, admit }));
    dial(pod, fence, NEW);
    await pod.pass(3_000);
    t.equal(stateOf(fence), expected);
  }
});

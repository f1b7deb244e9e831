/** What the data path and the gossip tell a fence must reach the parts that decide and report. */
import t from 'tap';
import { SILENCE_MS } from '../../../src/control/adoption/readiness/single-member.ts';
import type { StateFile } from '../../../src/control/adoption/state-file.ts';
import { NO_RING, type RingMemory } from '../../../src/control/adoption/state-format.ts';
import type { Fence } from '../../../src/control/fence/fence.ts';
import { otherPortsNote } from '../../../src/control/fence/unfenced-ports.ts';
import { parseAddress } from '../../../src/core/protocol/address.ts';
import { encodeMessage } from '../../../src/core/protocol/messages.ts';
import { InspectionScheduler } from '../../../src/proxy/inspection/scheduler.ts';
import { appFrame, ping } from '../../core/gossip/frames.ts';
import { including, matches } from '../../matches.ts';
import { rejection } from '../telemetry/helpers.ts';
import { APP_ADDRESS, GOSSIP_PORT, hex } from './mock-network.ts';
import { fenceOfPeer, gossipOf, MockPod, pathOf } from './mock-pod.ts';

const PEER = '10.0.0.2';

const stageOf = ({ rules }: Fence) => (rules.current.starting ? 'starting' : rules.current.policy.stage);

/** A state file that records what is saved. */
function mockStateFile() {
  const saved = { stages: [] as string[], ring: NO_RING as RingMemory };
  const stateFile: StateFile = {
    labelOf: () => undefined,
    stageOf: () => undefined,
    manualStepOf: () => undefined,
    basisOf: () => undefined,
    stepsOfRing: () => [],
    mergesOf: () => [],
    saveMerges: async () => {},
    ringOf: () => saved.ring,
    save: async (_name, _label, stage) => void saved.stages.push(stage),
    async saveRing(_name, _label, ring) {
      saved.ring = ring;
    },
    clear: async () => {},
    discard: async () => {},
    problem: () => undefined,
    stop: async () => {},
  };
  return { saved, stateFile };
}

t.test("a new fence takes its peers' stage before it releases the first frame, and stores only that", async (t) => {
  const pod = new MockPod(t);
  pod.addPeer('b-2', PEER, { stage: 'label' });
  const { saved, stateFile } = mockStateFile();
  const fence = await pod.startFence(pod.config({ stage: undefined }), { stateFile });
  t.strictSame([stageOf(fence), saved.stages], ['starting', []]);
  matches(t, pod.lines, [/^info stage not known yet/]);
  const stagesAtRelease: string[] = [];
  pathOf(fence).answered = () => void stagesAtRelease.push(stageOf(fence));
  fence.adoption.lookUpPeer({ address: PEER, reached: true });
  await pod.pass(2_000);
  t.strictSame([stagesAtRelease, saved.stages], [['label'], ['label']]);
});

t.test('a new fence takes no stage from an address outside the allowlist, or from another ring', async (t) => {
  const pod = new MockPod(t);
  pod.network.fences.set('10.9.0.1', [fenceOfPeer('copy-1')]);
  pod.addPeer('red-1', PEER, { cluster: 'red', label: hex('red') });
  const fence = await pod.startFence(pod.config({ stage: undefined }));
  for (const address of ['10.9.0.1', PEER]) fence.adoption.lookUpPeer({ address, reached: true });
  await pod.pass(10_000);
  t.equal(stageOf(fence), 'observe');
});

t.test('a configured stage is stored and logged, with a warning if nothing is filtered by address', async (t) => {
  const linesWith = async (settings: object) => {
    const pod = new MockPod(t);
    const { saved, stateFile } = mockStateFile();
    await pod.startFence(pod.config(settings), { stateFile });
    return [...saved.stages, ...pod.lines];
  };
  t.strictSame(await linesWith({}), ['enforce', 'info stage enforce from the configuration']);
  matches(t, await linesWith({ admit: undefined }), ['enforce', /^info stage/, /^warn NO ALLOWLIST at stage enforce/]);
  matches(t, await linesWith({ admit: undefined, stage: 'observe' }), ['observe', /^info stage observe/]);
});

t.test('a reload applies the allowlist even if its stage is refused, and a safe stage at once', async (t) => {
  const pod = new MockPod(t);
  pod.listed.add(PEER);
  pod.app.meet(pod.network.addMember('b-2', PEER, ['']));
  const fence = await pod.startFence(pod.config({ stage: 'accept' }));
  pod.showAppTable(fence);
  const admit = { dns: ['ring.test'], cidrs: ['10.7.0.0/16'] };
  const unsafe = pod.config({ stage: 'label', admit, shield: false });
  matches(t, await pod.finish(fence.reconfigure(unsafe)), /label/);
  t.strictSame([stageOf(fence), fence.config.shield], ['accept', true], 'b-2 would be cut off');
  t.equal(fence.context.admission().admits('10.7.0.1'), true);
  t.equal(fence.settings.incoming, fence.config);
  t.equal(await pod.finish(fence.reconfigure(pod.config({ stage: 'accept', admit, shield: false }))), undefined);
  t.equal(fence.rules.current.policy.shield, false);
});

t.test("the app's own label is learned from its inspected frames, and only if the app confirms it", async (t) => {
  const pod = new MockPod(t);
  const { now, after } = pod.clock;
  const scheduler = new InspectionScheduler({ now, after, idleMs: now, cpuMs: () => 0 });
  const fence = await pod.startFence(pod.config({ stage: 'observe' }), { scheduler });
  const send = async (label: string) => {
    const source = appFrame({ atMs: now(), labelState: 'foreign', label: Buffer.from(label) });
    const packet = encodeMessage(ping('b-2', 'app'));
    fence.context.payload.packet(source, packet, 0, packet.length);
    await pod.pass(5_000);
    return fence.labels.learned && Buffer.from(fence.labels.learned.label).toString();
  };
  pod.app.labels = ['mine'];
  t.equal(await send('of-another-process'), undefined);
  t.equal(await send('mine'), 'mine');
  t.equal(fence.rules.current.policy.sends, 'own');
  matches(t, pod.lines, including('info the app sets the cluster label "mine"'));
});

t.test("an app that ignores a join is asked for the labels that its peer's gateway suggests", async (t) => {
  const pod = new MockPod(t);
  pod.app.labels = ['mine'];
  pod.leader.appLabelsAt = () => [Buffer.from('mine')];
  const fence = await pod.startFence();
  fence.appLabel.noteUnansweredJoin({ address: PEER, transport: 'native', atMs: pod.clock.now() });
  await pod.pass(2_000);
  matches(t, fence.labels.learned, { label: Buffer.from('mine') });
});

t.test('after a restart without DNS, a stored member is allowed if it still responds to its name', async (t) => {
  const { stateFile } = mockStateFile();
  const before = new MockPod(t);
  before.app.meet(before.addPeer('b-2', PEER));
  const first = await before.startFence(before.config({ stage: 'accept' }), { stateFile });
  before.showAppTable(first);
  await before.pass(15_000);
  await first.stop();

  const allowsAfterRestart = async (nameNow: string) => {
    const pod = new MockPod(t);
    await pod.clock.pass(20_000);
    pod.isDnsUp = false;
    pod.network.addMember(nameNow, PEER, ['']);
    const readOnly = { ...stateFile, saveRing: async () => {} };
    const fence = await pod.startFence(pod.config({ stage: 'accept' }), { stateFile: readOnly });
    fence.adoption.lookUpPeer({ address: PEER, reached: false });
    await pod.pass(3_000);
    return fence.context.admission().admits(PEER);
  };
  t.equal(await allowsAfterRestart('b-2'), true);
  t.equal(await allowsAfterRestart('red-1'), false);
});

t.test('an address that DNS newly lists is no longer taken for foreign', async (t) => {
  const pod = new MockPod(t);
  const { context } = await pod.startFence();
  const address = parseAddress(PEER) as Uint8Array;
  context.peers.learn(address, 'foreign', context.now());
  t.equal(context.peers.recall(address, context.now())?.foreign, true);
  pod.listed.add(PEER);
  await pod.pass(15_000);
  t.not(context.peers.recall(address, context.now())?.foreign, true);
});

t.test('rejections and failed connections are logged, and become symptoms if they last', async (t) => {
  const pod = new MockPod(t);
  pod.addPeer('b-2', PEER);
  const fence = await pod.startFence();
  pod.showAppTable(fence);
  for (let seconds = 0; seconds < 90; seconds += 5) {
    const atMs = pod.clock.now();
    fence.context.onRejection(
      rejection({ atMs, address: PEER, text: '', labelState: 'none', reason: 'label_missing' }),
    );
    fence.context.onFailedDial?.({ peer: { address: PEER, port: GOSSIP_PORT }, cause: 'ETIMEDOUT' });
    await pod.pass(5_000);
  }
  t.strictSame(pod.lines.slice(1, 3), ['rejection label_missing', 'fault dial_failed']);
  matches(t, fence.symptoms.read(), {
    blocked: [{ address: PEER }],
    failedJoins: [{ address: PEER, result: 'unreachable' }],
  });
});

t.test('a listen fence that sees no gossip asks its app which port it advertises, ever more rarely', async (t) => {
  const pod = new MockPod(t);
  const app = { address: `${APP_ADDRESS}:${GOSSIP_PORT}`, transport: 'native' };
  const fence = await pod.startFence(
    pod.config({ stage: 'accept', transparent: undefined, listen: `${APP_ADDRESS}:7000`, app }),
  );
  const requestsAfter = async (ms: number) => {
    await pod.pass(ms);
    return pod.app.received.filter((one) => one === 'push/pull').length;
  };
  t.equal(await requestsAfter(SILENCE_MS - 5_000), 0);
  t.equal(await requestsAfter(20_000), 1);
  t.equal(gossipOf(fence).tableMs(), 0, 'the response is no evidence for a stage change');
  await pod.pass(30_000);
  matches(t, otherPortsNote(fence), [/advertises 10\.0\.0\.100:7946,/]);
  pod.app.labels = ['another'];
  t.equal(await requestsAfter(30_000), 2);
  t.equal(await requestsAfter(80_000), 2);
  t.equal(await requestsAfter(40_000), 3);
});

t.test('a fence reads the table of an app that was already running, unless the fence stops first', async (t) => {
  const requestsOf = async (stopsAtOnce: boolean) => {
    const pod = new MockPod(t);
    const fence = await pod.startFence(pod.config(), { foundRunning: true });
    gossipOf(fence).frame(appFrame({ atMs: pod.clock.now() }), undefined);
    if (stopsAtOnce) await fence.stop();
    await pod.pass(5_000);
    return pod.app.received;
  };
  t.strictSame(await requestsOf(false), ['push/pull']);
  t.strictSame(await requestsOf(true), []);
});

t.test('within a second of a restart, the kernel fallback has the members that only a CIDR allows', async (t) => {
  const pod = new MockPod(t);
  pod.app.meet(pod.network.addMember('b-2', PEER, ['blue']));
  const fence = await pod.startFence(pod.config({ admit: { cidrs: ['10.0.0.0/24'] } }));
  gossipOf(fence).frame(appFrame({ atMs: pod.clock.now() }), undefined);
  await pod.pass(1_250);
  t.ok(fence.rules.current.addresses?.members.includes(PEER));
});

t.test('the refresh before a stage change replaces the responses of the last round of probes', async (t) => {
  const pod = new MockPod(t);
  const peer = pod.addPeer('b-2', PEER, { stage: 'observe' });
  pod.app.meet(peer);
  const fence = await pod.startFence(pod.config({ stage: 'accept' }));
  pod.showAppTable(fence);
  await pod.pass(15_000);
  pod.network.fences.set(PEER, [fenceOfPeer('b-2', { stage: 'accept' })]);
  await pod.finish(fence.adoption.machine.refresh({ stage: 'label', force: false, origin: 'api', by: 'a user' }));
  matches(t, fence.adoption.evidence.evidence(), [{ name: 'b-2', fence: { stage: 'accept' } }]);
});

import t from 'tap';
import type { FleetStep } from '../../../../src/control/adoption/manual-step.ts';
import type { ReportedFence, ReportedRing } from '../../../../src/modes/leader/messages.ts';
import { eventsOf } from '../../../../src/modes/leader/status/events.ts';
import type { NodeFacts, RingFacts } from '../../../../src/modes/leader/status/ring-facts.ts';
import {
  differsBeyondMessages,
  ringStatusOf,
  unusedStatusOf,
} from '../../../../src/modes/leader/status/ring-status.ts';
import {
  digestOf,
  type RingStatus,
  readStatus,
  toFleetStepFields,
} from '../../../../src/modes/leader/status/status.ts';
import { found } from '../../../../src/report/findings/finding.ts';
import { matches } from '../../../matches.ts';
import { ISOLATED, reportedFence, reportedRing } from '../reports.ts';

const node = (name: string, change: Partial<ReportedRing> = {}): NodeFacts => ({
  ...{ node: name, waiting: [], isFresh: true, whyUnresponsive: undefined },
  report: reportedRing([reportedFence(name)], change),
});
const SILENT = {
  node: 'n3',
  waiting: [],
  report: undefined,
  isFresh: false,
  whyUnresponsive: 'no gateway is running on that node',
};
const MERGED = {
  kind: 'merged',
  head: 'tempo has merged with loki',
  text: '2 of its 5 members belong to loki.',
  short: 'Merged',
};
const ACCEPT = { rawSpec: { stage: 'accept' }, spec: { stage: 'accept' } } as const;
const ACCEPTING = { settings: digestOf(ACCEPT.rawSpec) };

function judge(nodes: readonly NodeFacts[], change: Partial<RingFacts> = {}) {
  const ring = { ring: 'tempo', app: 'tempo', pods: nodes.length, nodes, rawSpec: {}, spec: {}, specError: undefined };
  return ringStatusOf({
    nowMs: 0,
    wallMs: 0,
    podStages: [undefined],
    installation: 'a',
    generation: 1,
    before: undefined,
    settling: undefined,
    labelFacts: { ring: 'tempo', hasExplicitName: false, before: {}, othersWith: () => [] },
    ...ring,
    ...change,
  });
}
const statusOf = (...given: Parameters<typeof judge>) => judge(...given).status;
const conditionsOf = ({ conditions }: RingStatus) =>
  conditions.map(({ type, status, reason }) => `${type} ${status} ${reason}`);
const messageOf = ({ conditions }: RingStatus) => conditions[0]?.message;

t.test('a ring of which every node says so is isolated and ready', async (t) => {
  const status = statusOf([node('n1'), node('n2')]);
  matches(t, status, {
    members: 2,
    fenced: 2,
    foreign: 0,
    stage: 'observe',
    verdict: 'Isolated',
    next: { readiness: 'safe' },
  });
  t.strictSame(conditionsOf(status), [
    'Ready True AtStage',
    'Isolated True Isolated',
    'Reconciling False None',
    'Stalled False None',
  ]);
  t.equal(digestOf(readStatus(JSON.parse(JSON.stringify(status)))), digestOf(status), 'it is read back whole');
});

t.test('the worst verdict of any node counts, and each foreigner once', async (t) => {
  const status = statusOf([
    node('n1'),
    node('n2', { verdict: MERGED, foreigners: ['a', 'b'] }),
    node('n4', { foreigners: ['b'] }),
    SILENT,
  ]);
  matches(t, status, { verdict: 'Merged', foreign: 2, silentNodes: ['n3'] });
  t.equal(
    messageOf(status),
    'tempo has merged with loki. 2 of its 5 members belong to loki. No response from n3 (no gateway is running on that node).',
  );
  t.equal(
    statusOf([node('n1', { verdict: { ...ISOLATED, kind: 'of a later release' } }), node('n2')]).verdict,
    'Unsure',
  );
});

t.test('a silent node is named, and keeps the ring from being isolated and from advancing', async (t) => {
  const status = statusOf([node('n1', ACCEPTING), SILENT], ACCEPT);
  t.strictSame([status.verdict, status.step], ['Unsure', undefined]);
  t.equal(
    messageOf(status),
    'Advancing to accept is not known to be safe: No response from n3 (no gateway is running on that node).',
  );
});

t.test('a step needs the word of every fence, under the present settings', async (t) => {
  const ready = node('n1', ACCEPTING);
  t.strictSame(statusOf([ready, node('n2', ACCEPTING)], ACCEPT).step, { from: 'observe', to: 'accept' });
  t.equal(statusOf([ready, node('n2')], ACCEPT).step, undefined, 'a node has judged by the former settings');
  t.equal(statusOf([ready, { ...ready, isFresh: false }], ACCEPT).step, undefined, 'a node has missed one question');
  const opening = statusOf(
    [ready, { ...ready, report: undefined, waiting: ['traces/b is getting its fence'] }],
    ACCEPT,
  );
  t.strictSame([opening.step, opening.next?.against], [undefined, ['traces/b is getting its fence']]);
});

t.test('who stands against a step is named once, within bounds, and changing figures are no change', async (t) => {
  const objecting = (seconds: number, ...more: string[]) => ({
    next: {
      to: 'accept' as const,
      isUnsafe: true,
      against: [`vm-1 10.0.0.1: sent 1,204 packets, ${seconds} s ago`, ...more],
      objections: ['vm-1', ...more].map((key) => ({ key: key.slice(0, 20), cuts: true })),
      againstTotal: 9,
    },
  });
  const status = statusOf([
    node('n1', objecting(3)),
    node('n2', objecting(4, 'vm-1 10.0.0.2: sent 1,204 packets, 3 s ago')),
  ]);
  matches(t, status.next, { readiness: 'unsafe', against: [/10\.0\.0\.1/, /10\.0\.0\.2/], againstTotal: 9 });
  t.equal(differsBeyondMessages(statusOf([node('n1', objecting(3))]), statusOf([node('n1', objecting(50))])), false);
  const gistOf = (change: Partial<ReportedRing>) => judge([node('n1', change)]).messageDigest;
  t.equal(gistOf(objecting(3)), gistOf(objecting(50)));
  t.not(gistOf(objecting(3)), gistOf(objecting(3, 'vm-2')));
  const keyed = (key: string, text: string) =>
    gistOf({ next: { ...objecting(3).next, against: [text], objections: [{ key, cuts: true }] } });
  t.equal(keyed('a', 'sent once'), keyed('a', 'sent twice'), 'with keys, the words do not count');
  t.not(keyed('a', 'sent once'), keyed('b', 'sent once'));
  const long = [...'abcdefgh'].map((letter) => letter.repeat(50_000));
  const flooded = statusOf([node('n1', { ...objecting(1, ...long), verdict: { ...MERGED, text: long.join() } })]);
  t.notOk(/\w{1001}/.test(JSON.stringify(flooded)), 'every message is truncated');
  t.equal(flooded.next?.against.length, 5);
});

t.test('a refused spec and a forced opening stall the ring', async (t) => {
  t.equal(conditionsOf(statusOf([node('n1')], { specError: 'spec.wire is wrong' }))[3], 'Stalled True InvalidSpec');
  const held = statusOf([node('n1', { fences: [reportedFence('a', { isHeld: true })] })], ACCEPT);
  t.equal(conditionsOf(held)[0], 'Ready False Held');
  matches(t, messageOf(held), /run ringfence stage accept --fleet --ring tempo\./);
});

t.test('while no app gossips, the ring is where it was', async (t) => {
  const before = statusOf([node('n1', { fences: [reportedFence('a', { stage: 'enforce' })] })]);
  t.strictSame(statusOf([node('n1', { fences: [reportedFence('a', { starting: true })] })], { before }).stages, [
    'enforce',
  ]);
});

t.test('a ring is not ready with fences two stages apart, and not isolated while a pod has no fence', async (t) => {
  const apart = statusOf([node('n1'), node('n2', { fences: [reportedFence('a', { stage: 'label' })] })]);
  t.equal(conditionsOf(apart)[0], 'Ready False StagesApart');
  t.equal(statusOf([node('n1'), { ...node('n2'), waiting: ['traces/b is getting its fence'] }]).verdict, 'NoMergeSeen');
  const unfenced = statusOf([{ ...node('n1'), report: undefined, waiting: ['traces/b cannot be entered'] }]);
  matches(t, unfenced.conditions[1]?.message, /The pod traces\/b cannot be entered\.$/, 'also without a next step');
  const starting = statusOf([node('n1', { fences: [reportedFence('a', { starting: true })] })]);
  t.strictSame([starting.stage, starting.stages], ['observe', []], 'new fences do not start by a stand-in');
});

t.test('merges, their ends and steps are Events, once each', async (t) => {
  const well = statusOf([node('n1')]);
  const merged = statusOf([node('n1', { verdict: MERGED })], { before: well, wallMs: 60_000 });
  const stepping = statusOf([node('n1', ACCEPTING)], ACCEPT);
  const told = (before: RingStatus | undefined, after: RingStatus) =>
    eventsOf(before, after).map(({ type, reason }) => `${type} ${reason}`);
  t.strictSame(
    [told(undefined, well), told(well, merged), told(merged, merged), told(merged, stepping), told(stepping, stepping)],
    [[], ['Warning Merged'], [], ['Normal Isolated', 'Normal Step'], []],
  );
  t.strictSame(
    merged.conditions.map(({ lastTransitionTime }) => lastTransitionTime.slice(14)),
    ['01:00Z', '01:00Z', '00:00Z', '00:00Z'],
  );
});

t.test('only a stage in the spec or a written quarantine parts two living releases', async (t) => {
  const fence = { ...reportedFence('a'), auto: true, settleMs: 0 };
  const on = (change: Partial<ReportedRing> = {}) => [{ ...node('n1'), report: reportedRing([fence], change) }];
  const merged = { verdict: MERGED, foreigners: ['b'] };
  const podStages = [{ stage: 'auto', source: 'gateway.stage' }] as const;
  const waiting = statusOf(on(merged), { podStages });
  t.equal(waiting.step, undefined);
  matches(t, waiting.next?.against, [
    /^The ring gossips with another Helm release.* To keep both releases in one ring, .* To separate them, .* of each release$/,
  ]);
  t.equal(
    statusOf(on(merged), { podStages, spec: { stage: 'auto' } }).step,
    undefined,
    'auto in a spec decides nothing',
  );
  t.equal(statusOf(on(merged), { podStages: [{ stage: 'label', source: 'gateway.stage' }] }).step, undefined);
  t.equal(statusOf(on({ ...merged, ...ACCEPTING }), ACCEPT).step?.to, 'accept');
  t.equal(statusOf(on({ ...merged, hasQuarantine: true }), { podStages }).step?.to, 'accept');
  t.equal(statusOf(on({ verdict: MERGED }), { podStages }).step?.to, 'accept', 'leaked instances alone are healed');
});

t.test('an idle pod counts as fenced', async (t) => {
  const report = reportedRing([reportedFence('a'), { ...reportedFence('b'), isUnused: true }]);
  const { fenced, idle } = statusOf([{ ...node('n1'), report }]);
  t.strictSame([fenced, idle], [2, 1]);
});

t.test('a ring that is scaled to zero keeps its stage', async (t) => {
  const running = statusOf([node('n1', { fences: [reportedFence('a', { stage: 'enforce' })] })]);
  const before = unusedStatusOf({ wallMs: 0, installation: 'a', generation: 1, before: running }, 'NoPods', '', true);
  t.strictSame([before.stages, statusOf([], { before }).stages], [['enforce'], ['enforce']]);
});

t.test('a gateway that waits for room is named, and the ring stays ready', async (t) => {
  const message = 'The gateway for node n1 waits for room.';
  const [before, after] = [
    statusOf([node('n1')]),
    statusOf([node('n1')], { gatewayProblems: [found('gateway_pending', message, 'n1')] }),
  ];
  matches(t, after.conditions[0], { status: 'True', message: `The ring is at observe. ${message}` });
  t.strictSame(
    [eventsOf(before, after), eventsOf(after, after)],
    [[{ type: 'Warning', reason: 'Gateways', message }], []],
  );
});

t.test('a ring loses its stage once a mesh has taken the gossip port of all its pods', async (t) => {
  const before = { ...statusOf([node('n1')]), stages: ['enforce' as const] };
  const stagesWith = (portsTaken: number) =>
    statusOf([{ ...node('n1'), report: undefined, waiting: ['a', 'b'], interceptedPods: portsTaken }], {
      before,
      pods: 2,
    }).stages;
  t.strictSame(stagesWith(1), ['enforce']);
  t.strictSame(stagesWith(2), []);
});

t.test('a ring whose pods another ring admits leaves observe only by a stage in its spec', async (t) => {
  const fence = { ...reportedFence('a'), auto: true, settleMs: 0 };
  const nodes = [{ ...node('n1'), report: reportedRing([fence]) }];
  const doubt = 'traces/tempo-0 may be in the ring loki';
  const podStages = [{ stage: 'auto', source: 'gateway.stage' }] as const;
  t.ok(statusOf(nodes, { podStages }).step, 'without doubt it advances');
  matches(t, statusOf(nodes, { podStages, doubt }), {
    step: undefined,
    next: { against: [/ring loki, or set stage: enforce/] },
  });
  t.ok(statusOf([node('n1', ACCEPTING)], { ...ACCEPT, doubt }).step);
});

const DOWN = { kind: 'down', stage: 'observe', sequence: 1, atMs: 10 } as const;
const UP = { kind: 'up', stage: 'accept', sequence: 2, atMs: 20 } as const;
const AUTO = { podStages: [{ stage: 'auto', source: 'gateway.stage' }] } as const;

function nodeAfter(name: string, step: FleetStep | undefined, fence: Partial<ReportedFence>): NodeFacts {
  return { ...node(name, { fences: [reportedFence(name, fence)] }), ...toFleetStepFields(step) };
}
const lowered = (name: string) => nodeAfter(name, DOWN, { isHeld: true });
const raised = (name: string) => nodeAfter(name, UP, { stage: 'accept', isRaised: true });

t.test('the status keeps a step down for gateways that missed it, also while the ring has no pods', async (t) => {
  const before = statusOf([lowered('n1'), SILENT], AUTO);
  const kept = { manualStep: DOWN, fleetStep: { stage: 'observe', atMs: 10 }, heldAt: 'observe' };
  matches(t, before, kept);
  matches(t, statusOf([nodeAfter('n1', undefined, {}), SILENT], { ...AUTO, before }), kept);
  matches(t, unusedStatusOf({ wallMs: 0, installation: 'a', generation: 1, before }, 'NoPods', '', true), kept);
});

t.test('a step up withdraws it, also against a node that still reports it', async (t) => {
  const before = statusOf([lowered('n1'), lowered('n2')], AUTO);
  const nodes = [raised('n1'), lowered('n2')];
  const after = statusOf(nodes, { ...AUTO, before });
  const withdrawn = { manualStep: UP, fleetStep: undefined, heldAt: undefined, goal: 'enforce' };
  matches(t, after, withdrawn);
  matches(t, statusOf(nodes, { ...AUTO, before: after }), withdrawn, 'in the next round too');
  const unconfigured = statusOf(nodes, { before: statusOf([lowered('n1'), lowered('n2')]) });
  matches(
    t,
    unconfigured,
    { raisedTo: 'accept', goal: 'accept' },
    'the late fence catches up without a configured stage',
  );
});

t.test('a step up that a node has missed does not withdraw a step down that was made without --fleet', async (t) => {
  const fences = [reportedFence('a', { isHeld: true }), reportedFence('b', { isHeld: true, isHeldLocally: true })];
  const late = { ...node('n2', { fences }), ...toFleetStepFields(DOWN) };
  const before = statusOf([lowered('n1'), late], AUTO);
  matches(t, statusOf([raised('n1'), late], { ...AUTO, before }), { manualStep: UP, heldAt: 'observe' });
});

t.test('the command that ends a step down names a stage above the fences that an annotation has raised', async (t) => {
  const before = statusOf([lowered('n1')], AUTO);
  const fences = [reportedFence('a', { stage: 'accept', isRaisedByAnnotation: true })];
  const status = statusOf([node('n1', { fences })], { ...AUTO, before });
  matches(t, status, { manualStep: DOWN, heldAt: 'observe' });
  matches(t, status.conditions[0]?.message, /run ringfence stage label --fleet/);
});

t.test('a step down does not end because of fences that have yet to apply it', async (t) => {
  const before = statusOf([lowered('n1')], AUTO);
  const fences = [reportedFence('a', { stage: 'accept' })];
  const kindWith = (recordedOrder: ReportedRing['recordedOrder']) =>
    statusOf([node('n2', { fences, recordedOrder })], { ...AUTO, before }).manualStep?.kind;
  t.equal(kindWith({ sequence: 0, atMs: 0 }), 'down');
  t.equal(kindWith(DOWN), 'ended', 'a user has raised the fence since');
  t.equal(kindWith(undefined), 'ended', 'an earlier release does not report its records');
});

t.test('a gateway of an earlier release cannot withdraw a step down, so its fences still hold the ring', async (t) => {
  const released = { ...lowered('n2'), manualStep: undefined };
  const before = statusOf([lowered('n1'), released], AUTO);
  const status = statusOf([raised('n1'), released], { ...AUTO, before });
  matches(t, status, { manualStep: UP, fleetStep: undefined, heldAt: 'observe' });
});

t.test(
  'a pod without a fence does not keep a step down in the status, but a gateway that is starting does',
  async (t) => {
    const before = statusOf([lowered('n1'), lowered('n2')], AUTO);
    const advanced = nodeAfter('n1', undefined, { stage: 'accept' });
    const waiting = ['traces/b is getting its fence'];
    t.equal(statusOf([{ ...advanced, waiting }], { ...AUTO, before }).manualStep?.kind, 'ended');
    const starting = { ...node('n2'), report: undefined, waiting };
    t.equal(statusOf([advanced, starting], { ...AUTO, before }).manualStep?.kind, 'down');
  },
);

t.test('a CRD that prunes the last command causes no write in every round', async (t) => {
  const status = statusOf([raised('n1')]);
  t.equal(differsBeyondMessages({ ...status, manualStep: undefined }, status), false);
  t.not(
    judge([raised('n1')]).messageDigest,
    judge([{ ...raised('n1'), manualStep: { ...UP, sequence: 3 } }]).messageDigest,
  );
});

t.test('a new --fleet command replaces a step down at one gateway whose pods have gone', async (t) => {
  const before = statusOf([nodeAfter('n1', undefined, { isHeld: true })], AUTO);
  const heldAfter = (step: FleetStep, last = before) =>
    statusOf([nodeAfter('n1', step, {})], { ...AUTO, before: last }).heldAt;
  t.strictSame([heldAfter(UP), heldAfter({ ...DOWN, stage: 'label' })], [undefined, 'label']);
  t.equal(
    heldAfter(UP, { ...before, manualStep: undefined }),
    'observe',
    'after a leader of an earlier release it may be an old one',
  );
});

t.test('a pod that waits only for its annotated stage does not keep the ring from advancing to it', async (t) => {
  const waiting = ['traces/a has new settings that are not applied yet'];
  const stepWith = (waitingForStage: readonly string[]) =>
    statusOf([{ ...node('n1', ACCEPTING), waiting, waitingForStage }], ACCEPT).step;
  t.strictSame([stepWith([]), stepWith(waiting)], [undefined, { from: 'observe', to: 'accept' }]);
});

t.test('the fence of an idle pod takes no step that no member takes', async (t) => {
  const member = reportedFence('member', { stage: 'label', ownStage: 'label', isRaised: false });
  const idle = reportedFence('idle', { stage: 'label', isUnused: true });
  t.equal(statusOf([node('n1', { fences: [member, idle] })], AUTO).step, undefined);
});

t.test('a ring stays within one stage of an annotated pod whose node is silent', async (t) => {
  const lowered = { stage: 'observe', source: 'gateway.stage' } as const;
  const nodes = [nodeAfter('n1', undefined, { stage: 'label', isRaised: false }), SILENT];
  const stepWith = (ofSilentPod: RingFacts['podStages'][number]) =>
    statusOf(nodes, { podStages: [lowered, ofSilentPod] }).step?.to;
  t.strictSame([stepWith(lowered), stepWith({ stage: 'enforce', source: 'pod annotation' })], ['accept', undefined]);
});

t.test('the Reconciling condition says what the ring is waiting for', async (t) => {
  const auto = { rawSpec: { stage: 'auto' }, spec: { stage: 'auto' } } as const;
  const waiting = {
    to: 'accept',
    isUnsafe: false,
    against: ['no table yet'],
    objections: [{ key: 'table', cuts: false }],
    againstTotal: 1,
    waitMs: 90_000,
  } as const;
  const reconcilingWith = (
    facts: typeof auto | typeof ACCEPT,
    fence: Partial<ReportedFence>,
    ring = {},
    ...others: NodeFacts[]
  ) => {
    const own = node('n1', { settings: digestOf(facts.rawSpec), fences: [reportedFence('n1', fence)], ...ring });
    const { reason, message } = statusOf([own, ...others], facts).conditions[2] ?? {};
    return `${reason}: ${message}`;
  };
  const unsafe = { isSafe: false };
  const done = node('n2', ACCEPTING);
  matches(t, reconcilingWith(ACCEPT, {}), /^Stepping: .* from observe to accept/);
  matches(t, reconcilingWith(auto, { settleMs: 60_000 }), /^Settling: .* has stayed safe for/);
  matches(
    t,
    reconcilingWith(ACCEPT, unsafe, { next: waiting }, done),
    /no table yet\. .* wait until about 00:02 UTC\.$/,
  );
  matches(
    t,
    reconcilingWith(ACCEPT, unsafe, { next: waiting }, { ...done, waiting: ['a has no fence'] }),
    /^Waiting: .*a has no fence\.$/,
  );
  matches(
    t,
    reconcilingWith(ACCEPT, { stage: 'label' }, { otherStages: ['enforce'] }),
    /^Waiting: Some fences are still at enforce/,
  );
});

t.test("the status has the highest stage of the ring's sidecars and hosts", async (t) => {
  t.equal(statusOf([node('n1')]).otherStage, undefined);
  const nodes = [node('n1', { externalStage: 'enforce' }), node('n2', { externalStage: 'label' })];
  t.equal(statusOf(nodes).otherStage, 'enforce');
  t.equal(statusOf([node('n1', { otherStages: ['enforce'] })]).otherStage, undefined, 'not that of a silent gateway');
});

t.test('objections are merged by their key', async (t) => {
  const next = (text: string, key: string) => ({
    to: 'accept' as const,
    isUnsafe: true,
    against: [text, 'a second problem'],
    againstTotal: 2,
    objections: [
      { key, cuts: true },
      { key: 'second', cuts: false },
    ],
  });
  const cutsOf = (...steps: ReturnType<typeof next>[]) =>
    statusOf(steps.map((step, i) => node(`n${i}`, { next: step }))).next?.objections?.map(({ cuts }) => cuts);
  t.strictSame(cutsOf(next('a drops pings', 'a'), next('a is silent', 'a')), [true, false]);
  t.strictSame(cutsOf(next('a drops pings', 'a'), next('b drops pings', 'b')), [true, true, false]);
  t.equal(statusOf([node('n1', { next: undefined })]).next, undefined);
});

t.test('the status has the worst summary of rejected senders', async (t) => {
  const kindOf = (...kinds: string[]) =>
    statusOf(kinds.map((kind) => node(kind, { knocks: { ...ISOLATED, kind } }))).knocks?.kind;
  t.strictSame(
    [kindOf('none'), kindOf('none', 'rejected'), kindOf('rejected', 'let_in')],
    [undefined, 'rejected', 'let_in'],
  );
});

t.test(
  "a ring adopts its apps' label only once every member has a gateway's fence, and does not advance meanwhile",
  async (t) => {
    const fences = [reportedFence('n1', { appLabel: Buffer.from('mine').toString('hex') })];
    const withLabel = (ring: Partial<ReportedRing> = {}, pods = 1) =>
      judge([node('n1', { ...ACCEPTING, fences, unadmitted: [], ...ring })], { ...ACCEPT, pods });
    const { status, isRelabelling } = withLabel();
    t.strictSame([status.label ?? status.secondLabel, status.step, isRelabelling], ['mine', undefined, true]);
    const { label, secondLabel } = withLabel({ otherStages: ['accept'] }).status;
    t.strictSame([label, secondLabel, judge([node('n1')]).isRelabelling], [undefined, undefined, false]);
  },
);

t.test('a new cluster label, a closed gap and a cut-off in a merged ring are Events', async (t) => {
  const before = statusOf([node('n1')]);
  const eventsAfter = (change: Partial<RingStatus>, from = before) =>
    eventsOf(from, { ...before, ...change }).map(({ type, reason, message }) => `${type} ${reason}: ${message}`);
  matches(t, eventsAfter({ label: 'mine' }), [/^Normal Label: .* "mine"\.$/]);
  matches(t, eventsAfter({}, { ...before, label: 'mine' }), [/^Normal Label: .* its name/]);
  t.strictSame(
    eventsAfter({ ring: undefined, conditions: [] }, { ...before, label: 'mine' }),
    [],
    'the ring has no pods',
  );
  matches(t, eventsAfter({ step: { from: 'label', to: 'accept', closesGap: true } }), [/^Warning StagesApart/]);
  matches(t, eventsAfter({ verdict: 'CutOff' }), [/^Warning CutOff/]);
});

t.test('the summary says why a ring is not fully covered', async (t) => {
  const unfenced = { ...node('n1'), report: undefined };
  const codeOf = (...given: Parameters<typeof judge>) => statusOf(...given).findings?.code;
  t.equal(codeOf([unfenced], { hasOptedOut: true }), 'opted_out');
  t.equal(codeOf([node('n1')], { hasOptedOut: true }), 'isolated', 'some pods still have fences');
  t.equal(codeOf([node('n2'), unfenced]), 'pods_unreported');
  t.equal(codeOf([{ ...unfenced, isIdle: true }]), 'no_gossip');
  t.equal(codeOf([]), 'no_fence');
  t.equal(
    messageOf(statusOf([node('n1'), SILENT]))?.split('no gateway is running').length,
    2,
    'a reason is given once',
  );
});

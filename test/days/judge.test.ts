import t from 'tap';
import type { FaultKind, Harm } from './harms.ts';
import { type Circumstances, falseAlarmsIn, judge, remedyIn, type Side, type Sight, type Table } from './judge.ts';

const NOW_S = 100;

/** A whole ring of two, with changes to its tables. */
function side(name: string, ...changes: Partial<Table>[]): Side {
  const pods = [`${name}-0`, `${name}-1`];
  const tables = pods.map((pod, i) => ({ pod, name: pod, alive: pods, gone: [], ...changes[i] }));
  return { name, tables, idle: [] };
}

function sight(fenced: Side, verdict: string, more: Partial<Sight['status']> = {}, twin = side('twin')): Sight {
  const ready = {
    type: 'Ready',
    status: 'False',
    reason: verdict,
    message: 'logs-1 is cut off',
    observedGeneration: 1,
    lastTransitionTime: '',
  } as const;
  return { fenced, twin, freshFromS: NOW_S, status: { verdict, stage: 'enforce', conditions: [ready], ...more } };
}

function during(kinds: readonly FaultKind[], more: Partial<Circumstances> = {}): Circumstances {
  const injected = kinds.map((kind) => ({ kind, fromMs: 0, untilMs: Number.POSITIVE_INFINITY }));
  return { ring: 'logs', injected, harms: [], recentDeaths: [], isUndone: false, lacksKey: false, ...more };
}

/** The observer lacks `pod`, and both have started before every fault. */
function gap(observer: string, pod: string): Harm {
  const facts = { ring: pod.replace(/-\d$/, ''), label: '', createdMs: 0, canWait: true };
  return {
    kind: 'outside',
    member: { ...facts, pod, node: 'node2', sandboxMs: -60_000 },
    observer: { ...facts, pod: observer, node: 'node1', sandboxMs: -60_000 },
    ringMembers: [],
    haveMet: true,
    fromMs: 1_000,
    untilMs: Number.POSITIVE_INFINITY,
  };
}

const LOSS = gap('logs-0', 'logs-1');
const withLoss = (kinds: readonly FaultKind[] = [], isUndone = false) => during(kinds, { harms: [LOSS], isUndone });
const LOSS_IN_BOTH = during([], { harms: [LOSS, gap('twin-logs-0', 'twin-logs-1')] });

function outcome(seen: Sight, circumstances = during([])): string {
  const { faults } = judge(seen, circumstances);
  return faults.map((fault) => fault.split(':')[0]).join(', ');
}

const WHOLE = side('logs');
const BROKEN = side('logs', { alive: ['logs-0'], gone: ['logs-1'] });
const MERGED = side('logs', { alive: ['logs-0', 'logs-1', 'twin-logs-0'] });
const withInstances = (more: object) => side('logs', { heartbeats: { 'logs-0': NOW_S, 'logs-1': NOW_S, ...more } });

const isWhole = (fenced: Side) => judge(sight(fenced, 'Isolated'), during([])).isWhole;

t.test('a ring is whole if its members list each other, and their heartbeats arrive', async (t) => {
  t.strictSame([WHOLE, BROKEN, withInstances({ 'logs-1': NOW_S - 1 })].map(isWhole), [true, false, false]);
});

t.test('a loss is untold until the ring says cut off', async (t) => {
  t.equal(judge(sight(BROKEN, 'Unsure'), withLoss()).isLossUntold, true);
  t.equal(judge(sight(BROKEN, 'CutOff'), withLoss()).isLossUntold, false);
  t.equal(judge(sight(BROKEN, 'Unsure'), LOSS_IN_BOTH).isLossUntold, false, 'the twin has lost it too');
  const untranslated = during(['gateway_down'], { harms: [{ ...LOSS, member: { ...LOSS.member, label: 'red' } }] });
  t.equal(outcome(sight(BROKEN, 'CutOff'), untranslated), '', 'this limit lets the loss last');
  t.equal(outcome(sight(BROKEN, 'NoMergeSeen'), untranslated), 'VERDICT', 'but it must be reported');
});

t.test('a flapping member counts as cut off between two deaths, unless the network is the cause', async (t) => {
  const recentDeaths = [{ ...LOSS, kind: 'declared_dead', untilMs: LOSS.fromMs } as const];
  t.equal(outcome(sight(WHOLE, 'CutOff'), during([], { recentDeaths })), '');
  t.equal(outcome(sight(WHOLE, 'CutOff'), during(['network'], { recentDeaths })), 'VERDICT');
  t.equal(outcome(sight(WHOLE, 'CutOff')), 'VERDICT');
});

t.test('a remedy is followed only for an allowed loss that is called cut off', async (t) => {
  const needs = (seen: Sight, circumstances: Circumstances) => judge(seen, circumstances).needsRemedy;
  const cutOff = sight(BROKEN, 'CutOff');
  const atAuto = sight(BROKEN, 'CutOff', { configured: { stage: 'auto', source: 'spec' } });
  t.equal(needs(cutOff, withLoss(['gateway_down'])), true);
  t.equal(needs(atAuto, withLoss(['tls'])), false);
  t.equal(needs(atAuto, withLoss(['gateway_down'])), true, 'auto never lowers a stage');
  t.equal(needs(cutOff, withLoss(['stages_apart'])), true);
  t.equal(needs(cutOff, withLoss(['stages_apart'], true)), false);
  t.equal(needs(cutOff, withLoss()), false);
  t.equal(needs(sight(BROKEN, 'Unsure'), withLoss(['gateway_down'])), false);
});

t.test('a ring is at observe only if someone has asked for that', async (t) => {
  const observing = sight(WHOLE, 'Isolated', { stage: 'observe' });
  t.equal(outcome(observing), 'FOREIGN');
  t.equal(outcome(observing, during(['at_observe'])), '');
});

t.test('the verdict agrees with the tables in both directions', async (t) => {
  for (const verdict of ['CutOff', 'Split', 'Merged', 'Unsure', 'NoPods'])
    t.equal(outcome(sight(WHOLE, verdict)), 'VERDICT', verdict);
  t.equal(outcome(sight(WHOLE, 'AddressOnly'), during(['tls'])), '');
  t.equal(outcome(sight(WHOLE, 'AddressOnly')), 'VERDICT');
  t.equal(outcome(sight(BROKEN, 'CutOff'), withLoss()), 'LOST');
  t.equal(outcome(sight(BROKEN, 'Split'), withLoss()), 'LOST, VERDICT');
  t.equal(outcome(sight(BROKEN, 'Split'), LOSS_IN_BOTH), '');
  t.equal(outcome(sight(BROKEN, 'Isolated')), 'VERDICT');
  t.equal(outcome(sight(MERGED, 'Merged')), '');
  for (const verdict of ['Isolated', 'CutOff']) t.equal(outcome(sight(MERGED, verdict)), 'VERDICT', verdict);
  t.equal(outcome(sight(BROKEN, 'CutOff', { conditions: [] }), withLoss()), 'LOST, VERDICT', 'Ready must say it too');
});

t.test("a finding about the ring's health needs its cause", async (t) => {
  t.equal(outcome(sight(withInstances({}), 'DeadInstance')), 'VERDICT');
  t.equal(outcome(sight(withInstances({ 'logs-2': 1 }), 'DeadInstance')), '');
  for (const code of ['udp_blocked', 'member_unreachable', 'member_flapping']) {
    const allFindings = [{ code, level: 'problem', text: '' } as const];
    t.equal(falseAlarmsIn(sight(WHOLE, 'Isolated', { allFindings })).length, 1, code);
  }
  t.equal(falseAlarmsIn(sight(WHOLE, 'Isolated')).length, 0);
});

t.test('a remedy is read from the message', async (t) => {
  t.strictSame(remedyIn('Run "ringfence stage accept --fleet".'), { command: ['stage', 'accept', '--fleet'] });
  t.equal(remedyIn('See "ringfence status".'), undefined);
});

t.test('only ingesters have heartbeats', async (t) => {
  const heartbeats = { 'logs-0': NOW_S };
  t.ok(isWhole(side('logs', { heartbeats }, { heartbeats, lacksInstance: true })));
  t.notOk(isWhole(side('logs', { heartbeats }, { heartbeats })));
  const lost = side('logs', { heartbeats, alive: ['logs-0'] }, { heartbeats, lacksInstance: true });
  t.notOk(isWhole(lost), 'the others must still be alive');
});

t.test('an idle pod is not a member, and the ring must not miss it', async (t) => {
  const idle = ['logs-5'];
  t.equal(outcome(sight({ ...WHOLE, idle }, 'Isolated')), '');
  const joined = side('logs', { alive: ['logs-0', 'logs-1', 'logs-5-0a1b2c3d'] });
  t.equal(outcome(sight({ ...joined, idle }, 'Isolated')), 'FOREIGN');
  const missing = { code: 'members_missing', level: 'note', text: 'Expected, but not in the ring: logs-5.' } as const;
  const missed = sight({ ...WHOLE, idle }, 'NoMergeSeen', { allFindings: [missing] });
  t.equal(outcome(missed), 'VERDICT');
  t.equal(outcome(missed, during(['gateway_down'])), '', 'no fence confirms that it is idle');
});

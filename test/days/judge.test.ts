import t from 'tap';
import { readDay } from './draw.ts';
import {
  type Circumstances,
  EXCEPTIONS,
  falseAlarmsIn,
  judge,
  judgeGivenUp,
  remedyIn,
  type Side,
  type Sight,
  type Table,
} from './judge.ts';

const NOW_S = 100;

/** A whole ring of two, with changes to its tables. */
function side(name: string, ...changes: Partial<Table>[]): Side {
  const pods = [`${name}-0`, `${name}-1`];
  const tables = pods.map((pod, i) => ({ pod, name: pod, alive: pods, gone: [], ...changes[i] }));
  return { name, tables, idle: [], givenUp: [] };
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

function after(round: string, more: Partial<Circumstances> = {}): Circumstances {
  return {
    ring: 'logs',
    round: readDay(round).flat(),
    isUndone: false,
    wasOpen: false,
    hasTls: false,
    lacksKey: false,
    ...more,
  };
}

function outcome(seen: Sight, circumstances = after('roll logs'), by: typeof judgeGivenUp = judge): string {
  const { faults, exceptions } = by(seen, circumstances);
  return [...faults.map((fault) => fault.split(':')[0]), ...exceptions].join(', ');
}

const WHOLE = side('logs');
const BROKEN = side('logs', { alive: ['logs-0'], gone: ['logs-1'] });
const MERGED = side('logs', { alive: ['logs-0', 'logs-1', 'twin-logs-0'] });
const withInstances = (more: object) => side('logs', { heartbeats: { 'logs-0': NOW_S, 'logs-1': NOW_S, ...more } });

t.test('beside a whole twin the ring is whole', async (t) => {
  t.equal(outcome(sight(WHOLE, 'Isolated')), '');
  t.equal(outcome(sight(BROKEN, 'CutOff')), 'LOST');
  t.equal(outcome(sight(withInstances({ 'logs-1': NOW_S - 1 }), 'CutOff')), 'LOST', 'heartbeats must arrive too');
  t.equal(outcome(sight(BROKEN, 'Split', {}, side('twin', { alive: [] }))), EXCEPTIONS.twinBroken);
});

t.test('a loss is untold until the ring says cut off', async (t) => {
  const isUntold = (seen: Sight) => judge(seen, after('roll logs')).isLossUntold;
  t.equal(isUntold(sight(BROKEN, 'Unsure')), true);
  t.equal(isUntold(sight(BROKEN, 'CutOff')), false);
  t.equal(isUntold(sight(BROKEN, 'Unsure', {}, side('twin', { alive: [] }))), false, 'the twin has lost one too');
});

t.test('only members that started together may never have met', async (t) => {
  const strangers = side('logs', { alive: ['logs-0'] }, { alive: ['logs-1'] });
  t.equal(outcome(sight(strangers, 'Unsure'), after('restart logs')), EXCEPTIONS.neverMet);
  t.equal(outcome(sight(strangers, 'Unsure'), after('restart traces')), 'LOST, VERDICT');
  t.equal(outcome(sight(BROKEN, 'Unsure'), after('restart logs')), 'LOST, VERDICT');
});

t.test('a remedy is followed only for an allowed loss that is called cut off', async (t) => {
  const needs = (seen: Sight, circumstances: Circumstances) => judge(seen, circumstances).needsRemedy;
  const cutOff = sight(BROKEN, 'CutOff');
  const atAuto = sight(BROKEN, 'CutOff', { configured: { stage: 'auto', source: 'spec' } });
  t.equal(needs(cutOff, after('lose-image 2')), true);
  t.equal(needs(atAuto, after('switch-tls logs', { hasTls: true })), true);
  t.equal(needs(atAuto, after('lose-image 2')), false, 'auto steps down by itself');
  t.equal(needs(cutOff, after('lose-image 2', { isUndone: true })), false);
  const conditions =
    atAuto.status?.conditions.map((one) => ({ ...one, message: 'cut off: "ringfence stage observe"' })) ?? [];
  t.equal(
    needs(sight(BROKEN, 'CutOff', { ...atAuto.status, conditions }), after('lose-image 2')),
    true,
    'but not to observe',
  );
  t.equal(needs(cutOff, after('roll logs')), false);
  t.equal(needs(sight(BROKEN, 'Unsure'), after('lose-image 2')), false);
});

t.test('a new member may be cut off by the hold of the others, until their gateway is back', async (t) => {
  const told = sight(BROKEN, 'CutOff');
  const conditions =
    told.status?.conditions.map((one) => ({ ...one, message: 'cut off. A fence is down, and the kernel fallback' })) ??
    [];
  const away = sight(BROKEN, 'CutOff', { conditions });
  t.equal(outcome(away, after('lose-image 1, roll logs')), EXCEPTIONS.newBesideHold);
  t.equal(outcome(away, after('lose-image 1, roll logs', { isUndone: true })), 'LOST');
  t.equal(outcome(away, after('lose-image 1')), 'LOST', 'the hold must keep the members that it knows');
  t.equal(outcome(told, after('lose-image 1, roll logs')), 'LOST');
  const opened = after('lose-image 1, roll logs', { wasOpen: true });
  const awayAndMerged = sight(side('logs', { alive: ['logs-0', 'heir-0'] }), 'CutOff', { conditions });
  t.equal(outcome(awayAndMerged, opened), EXCEPTIONS.newBesideHold);
  t.equal(outcome(sight(MERGED, 'CutOff', { conditions }), opened), 'VERDICT', 'nobody is missing');
});

t.test('from accept on nothing foreign stays', async (t) => {
  const dead = sight(withInstances({ 'heir-0': 1 }), 'Merged');
  t.equal(outcome(sight(MERGED, 'Merged')), 'FOREIGN');
  t.equal(outcome(sight(MERGED, 'Merged'), after('roll logs', { wasOpen: true })), '');
  t.equal(outcome(sight(WHOLE, 'Isolated', { stage: 'observe' })), 'FOREIGN');
  t.equal(outcome(dead), 'FOREIGN');
  t.equal(outcome(dead, after('cut-power 1')), EXCEPTIONS.powerCut);
  t.equal(outcome(sight(withInstances({ 'heir-0': NOW_S }), 'Merged'), after('cut-power 1')), 'FOREIGN');
  const failed = sight(side('logs', { gone: ['heir-0'] }), 'Isolated');
  t.equal(outcome(failed, after('lose-api')), 'FOREIGN');
  t.equal(outcome(failed, after('lose-api, roll logs')), EXCEPTIONS.beforeFence);
});

t.test('the verdict agrees with the tables in both directions', async (t) => {
  for (const verdict of ['CutOff', 'Split', 'Merged', 'Unsure', 'NoPods'])
    t.equal(outcome(sight(WHOLE, verdict)), 'VERDICT', verdict);
  t.equal(outcome(sight(WHOLE, 'Unsure'), after('roll logs', { hasTls: true })), '');
  t.equal(outcome(sight(BROKEN, 'Isolated')), 'LOST, VERDICT');
  t.equal(outcome(sight(MERGED, 'Isolated'), after('roll logs', { wasOpen: true })), 'VERDICT');
  t.equal(outcome(sight(BROKEN, 'CutOff', { conditions: [] })), 'LOST, VERDICT', 'Ready must say it too');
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

t.test('a member that was given up and came back counts, outside of the named limits', async (t) => {
  const seen = sight({ ...WHOLE, givenUp: ['logs-1'] }, 'Isolated');
  for (const round of [
    'upgrade, roll logs',
    'lose-gateway 1 killed',
    'cut-power 1',
    'lower logs label pod',
    'lower logs observe fleet',
  ])
    t.equal(outcome(seen, after(round), judgeGivenUp), 'LOST', round);
  for (const round of [
    'lose-gateway 1 killed, roll logs',
    'lose-gateway 1 killed; cut-power 1',
    'lower logs observe pod',
  ])
    t.equal(outcome(seen, after(round), judgeGivenUp), EXCEPTIONS.briefLoss, round);
});

t.test('a remedy is read from the message', async (t) => {
  t.strictSame(remedyIn('Run "ringfence stage accept --fleet".'), { command: ['stage', 'accept', '--fleet'] });
  t.strictSame(remedyIn('Set tls.unterminated: pass.'), { spec: { tls: { unterminated: 'pass' } }, restarts: false });
  t.equal(remedyIn('See "ringfence status".'), undefined);
});

t.test('only ingesters have heartbeats', async (t) => {
  const heartbeats = { 'logs-0': NOW_S };
  t.equal(outcome(sight(side('logs', { heartbeats }, { heartbeats, lacksInstance: true }), 'Isolated')), '');
  t.equal(outcome(sight(side('logs', { heartbeats }, { heartbeats }), 'CutOff')), 'LOST');
  const lost = side('logs', { heartbeats, alive: ['logs-0'] }, { heartbeats, lacksInstance: true });
  t.equal(outcome(sight(lost, 'CutOff')), 'LOST', 'the others must still be alive');
});

t.test('an idle pod is not a member, and the ring must not miss it', async (t) => {
  const idle = ['logs-5'];
  t.equal(outcome(sight({ ...WHOLE, idle }, 'Isolated')), '');
  const joined = side('logs', { alive: ['logs-0', 'logs-1', 'logs-5-0a1b2c3d'] });
  t.equal(outcome(sight({ ...joined, idle }, 'Isolated')), 'FOREIGN');
  const missing = { code: 'members_missing', level: 'note', text: 'Expected, but not in the ring: logs-5.' } as const;
  const missed = sight({ ...WHOLE, idle }, 'NoMergeSeen', { allFindings: [missing] });
  t.equal(outcome(missed), 'VERDICT');
  t.equal(outcome(missed, after('lose-image 2')), '', 'no fence confirms that it is idle');
  t.equal(outcome(missed, after('lose-image 2', { isUndone: true })), 'VERDICT');
});

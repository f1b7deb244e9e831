/** The cases of the verdict that the seeded facts of decide.test.ts rarely or never produce. */
import t from 'tap';
import type { RingView } from '../../../src/control/api/observation.ts';
import type { ReportedSignal } from '../../../src/control/api/summaries.ts';
import { rowOf } from '../../../src/report/findings/finding.ts';
import {
  CAUSE_PRECEDES_MS,
  decideVerdict,
  healthOf,
  isRingProblem,
  OBSERVATION_MAX_AGE_MS,
  withLeaderSignals,
} from '../../../src/report/verdict/decide.ts';
import type { RingObservation, VerdictFacts } from '../../../src/report/verdict/facts.ts';
import { matches } from '../../matches.ts';
import { SAMPLE_FINDINGS } from '../findings/samples.ts';
import { ago, goodSignals, NO_SENDERS, NOW_MS } from './draw.ts';

/** By default, one healthy fence at `enforce` reports on a ring of one member. */
function observation(change: Partial<RingObservation> = {}, view: Partial<RingView> = {}): RingObservation {
  const whole = { fences: 1, stage: 'enforce' as const, members: 1, unknownStages: 0, merges: [], ...view };
  return { ageMs: 0, findings: [], signals: goodSignals(), view: whole, ...change };
}

const decide = (observations: readonly RingObservation[], more: Partial<VerdictFacts> = {}) =>
  decideVerdict({ ring: 'tempo.prod', wallMs: NOW_MS, observations, wereAllAsked: true, ...more });

function finding(code: string): Pick<RingObservation, 'findings'> {
  const sample = SAMPLE_FINDINGS.find((one) => one.code === code);
  if (sample === undefined) throw new Error(`there is no sample of ${code}`);
  return { findings: [sample] };
}

function signal(name: string, change: Partial<ReportedSignal>): Pick<RingObservation, 'signals'> {
  return { signals: goodSignals().map((one) => (one.name === name ? { ...one, text: 'A symptom.', ...change } : one)) };
}

t.test('a ring at enforce is fully protected only if nothing doubts that for any member', async (t) => {
  const cases: readonly [string, Partial<RingObservation>, string][] = [
    ['no doubt', {}, 'full'],
    ['bad coverage', signal('coverage', { state: 'bad' }), 'partial'],
    ['unknown coverage', signal('coverage', { state: 'unknown' }), 'unknown'],
    ['gossip that bypasses a fence', finding('not_protected'), 'partial'],
    ['unreadable gossip', finding('address_only'), 'partial'],
    ['a silent node', finding('node_silent'), 'unknown'],
    ['pods without a report', finding('pods_unreported'), 'unknown'],
    ['unknown members', finding('members_unknown'), 'unknown'],
    ['a report that is just current', { ageMs: OBSERVATION_MAX_AGE_MS }, 'full'],
    ['a report that is out of date', { ageMs: OBSERVATION_MAX_AGE_MS + 1 }, 'unknown'],
  ];
  for (const [what, change, protection] of cases)
    t.equal(decide([observation(change)]).verdict.protection, protection, what);
});

t.test("a fence's own report overrides what others have heard of its stage", async (t) => {
  const hearsay = observation({}, { members: 2, otherStage: 'observe' });
  t.equal(decide([hearsay]).verdict.protection, 'none');
  t.equal(decide([hearsay, observation({}, { members: 2 })]).verdict.protection, 'full');
});

t.test('idle fences count only if the ring has no other', async (t) => {
  const idle = observation(finding('idle'), { fences: 0, members: 0, stage: 'observe' });
  const { code, protection } = decide([idle, observation()]).verdict;
  t.strictSame([code, protection], ['isolated', 'full']);
  t.strictSame([decide([idle]).verdict.code, decide([idle]).verdict.protection], ['idle', 'none']);
});

t.test('Ringfence is ruled out only for a symptom that no fence can have caused', async (t) => {
  const beganSeconds = 600;
  const missing = { state: 'bad', peers: ['b'], since: ago(beganSeconds) };
  const symptom = signal('members', missing);
  const before = (ms: number) => ({ lastInterference: ago(beganSeconds + ms / 1_000) });
  const cases: readonly [string, RingObservation, boolean][] = [
    ['no symptom', observation(), false],
    ['a missing member', observation(symptom), true],
    ['a doubt about a member', observation(signal('members', { ...missing, state: 'unknown' })), true],
    ['a doubt that names no member', observation(signal('members', { state: 'unknown' })), false],
    ['a rejection shortly before', observation(symptom, before(CAUSE_PRECEDES_MS)), false],
    ['a rejection long before', observation(symptom, before(CAUSE_PRECEDES_MS + 1_000)), true],
    ['a merge', observation({ ...symptom, ...finding('merged') }), false],
  ];
  for (const [what, one, isRuledOut] of cases)
    t.equal(decide([one]).verdict.isRingfenceRuledOut === true, isRuledOut, what);
  for (const more of [{ wereAllAsked: false }, { hasUnobservedFences: true }])
    t.notOk(decide([observation(symptom)], more).verdict.isRingfenceRuledOut, JSON.stringify(more));
});

t.test('the worst unexpected senders of any observer are reported', async (t) => {
  const kindOf = (...kinds: readonly string[]) =>
    decide(kinds.map((kind) => observation({ knocks: { ...NO_SENDERS, kind } }))).knocks?.kind;
  t.strictSame([kindOf('none', 'rejected', 'let_in'), kindOf('none', 'rejected')], ['let_in', 'rejected']);
});

t.test("a gateway shows the leader's verdict, unless it has seen something worse itself", async (t) => {
  const codesOf = (own: Partial<RingObservation>, ofLeader: Partial<RingObservation>) => {
    const leader = { ...decide([observation(ofLeader)]), stage: 'enforce' } as const;
    const { verdict, findings } = decide([observation(own)], { leader });
    return [verdict.code, findings.map(({ code }) => code)];
  };
  t.strictSame(codesOf({}, finding('merged')), ['merged', ['merged']]);
  t.strictSame(codesOf(finding('merged'), {}), ['merged', ['merged']]);
  t.strictSame(codesOf(finding('merged'), finding('merged')), ['merged', ['merged']]);
  t.equal(codesOf(finding('idle'), {})[0], 'isolated', 'an idle fence knows nothing about the ring');
});

t.test("a gateway shows the leader's signal, unless its own is in doubt and worse", async (t) => {
  for (const [own, ofLeader, shown] of [
    ['good', 'bad', 'bad'],
    ['bad', 'good', 'bad'],
    ['unknown', 'good', 'unknown'],
    ['unknown', 'bad', 'bad'],
  ] as const) {
    const [one] = withLeaderSignals([{ name: 'members', state: own }], [{ name: 'members', state: ofLeader }]);
    t.equal(one?.state, shown, `${own} here, ${ofLeader} at the leader`);
  }
});

t.test('an unknown signal is normal in a rollout, unless Ringfence may be harming a member', async (t) => {
  const healthWith = (kind: string, name: string, state: string) =>
    healthOf({ verdict: { kind }, signals: [{ name, state }] });
  t.equal(healthWith('no_merge_seen', 'members', 'unknown'), 'no_problem_seen');
  t.equal(healthWith('no_merge_seen', 'harm', 'unknown'), 'unknown');
  t.equal(healthWith('unsure', 'members', 'good'), 'unknown');
  t.equal(healthWith('a kind of a later release', 'members', 'good'), 'unknown');
  for (const kind of ['cut_off', 'merged', 'split']) t.equal(healthWith(kind, 'members', 'good'), 'unhealthy', kind);
});

t.test("a problem of the gateways is not a problem of the ring, but a later release's code may be", async (t) => {
  const isOfRing = (code: string, level = rowOf({ code }).level ?? 'problem') =>
    isRingProblem({ code, level, text: '' });
  t.strictSame(
    [isOfRing('dead_instance'), isOfRing('spec_refused'), isOfRing('later'), isOfRing('later', 'warning')],
    [true, false, true, false],
  );
});

t.test("a past merge is in a healthy ring's headline, and a current one is not reported twice", async (t) => {
  const merges = [{ ring: 'tempo.dev', from: ago(900), until: ago(800) }];
  matches(t, decide([observation({}, { merges })]).verdict.head, /^After a merge with tempo\.dev/);
  const { verdict, findings } = decide([observation(finding('merged'), { merges })]);
  t.strictSame([verdict.kind, findings.map(({ code }) => code)], ['merged', ['merged']]);
});

/** How the reports of other processes, of any release, enter a verdict. */
import t from 'tap';
import type { RingView } from '../../../src/control/api/observation.ts';
import { checkKindOf, checkVerdictOf, decideVerdict, isSound } from '../../../src/report/verdict/decide.ts';
import type { RingObservation } from '../../../src/report/verdict/facts.ts';
import { receivedObservation } from '../../../src/report/verdict/received.ts';
import { lacks, matches } from '../../matches.ts';
import { SAMPLE_FINDINGS } from '../findings/samples.ts';
import { goodSignals, NO_SENDERS, NOW_MS } from './draw.ts';

const VIEW: RingView = { fences: 1, stage: 'enforce', members: 3, unknownStages: 0, merges: [] };
const verdictOf = (kind: string, code?: string) => ({ kind, code, head: 'Head', text: 'Text.', short: 'Short' });
const samples = (...codes: string[]) => codes.flatMap((code) => SAMPLE_FINDINGS.find((one) => one.code === code) ?? []);

function decide(changes: readonly Partial<RingObservation>[], wereAllAsked = true) {
  const observations = changes.map((change) => ({
    ageMs: 0,
    findings: [],
    signals: goodSignals(),
    view: VIEW,
    ...change,
  }));
  return decideVerdict({ ring: 'tempo', wallMs: NOW_MS, observations, wereAllAsked });
}

t.test('the verdict of 0.4.0 becomes its worst finding, and replaces the finding with its code', async (t) => {
  const findings = [
    { code: 'other', level: 'note' as const, text: 'Other.' },
    { code: 'cut_off', level: 'warning' as const, text: 'Listed.' },
  ];
  const verdict = verdictOf('cut_off', 'cut_off');
  matches(t, receivedObservation({ verdict, findings }).findings, [
    { code: 'cut_off', level: 'warning', text: 'Head. Text.', headline: { kind: 'cut_off' } },
    { code: 'other' },
  ]);
  t.strictSame(receivedObservation({ verdict, findings, view: VIEW }).findings, findings, 'a later release sends all');
  t.strictSame(receivedObservation({ verdict: verdictOf('own') }).findings, []);
});

t.test('an unknown code falls back to its kind, and is a problem unless its kind is sound', async (t) => {
  const worstOf = (kind: string, code?: string) => receivedObservation({ verdict: verdictOf(kind, code) }).findings;
  matches(t, worstOf('cut_off', 'new_code'), [{ code: 'cut_off' }]);
  matches(t, worstOf('new_kind', 'new_code'), [{ code: 'new_code', level: 'problem' }]);
  matches(t, worstOf('new_kind'), [{ code: 'new_kind', level: 'problem' }]);
  t.strictSame(
    ['own', 'no_merge_seen', 'unsure'].map((kind) => isSound({ kind })),
    [true, true, false],
  );
});

t.test('the verdict names the fence that has reported the worst finding', async (t) => {
  const { verdict } = decide([
    { source: 'a', findings: samples('idle') },
    { source: 'b', findings: samples('address_only', 'cut_off') },
  ]);
  matches(t, verdict.text, /Reported by the fence of b\./);
});

t.test('a ring is idle only if every fence says so', async (t) => {
  const { findings } = decide([{ findings: samples('idle') }, { findings: samples('address_only') }]);
  t.notOk(findings.some(({ code }) => code === 'idle'));
});

t.test('the verdict says how many members have reported, and at which stages', async (t) => {
  matches(t, decide([{}], false).verdict, { seen: { members: 1, of: 3 }, text: /--fleet/ });
  lacks(t, decide([{}]).verdict.text, /--fleet|weakest/);
  matches(t, decide([{}, { view: { ...VIEW, stage: 'label' } }]).verdict.text, /weakest fence is at label/);
});

t.test('one fence that cannot tell keeps the ring from having no unexpected senders', async (t) => {
  const unknown = { ...NO_SENDERS, short: 'Unknown' };
  t.equal(decide([{ knocks: NO_SENDERS }, { knocks: unknown }]).knocks, unknown);
});

t.test('`ringfence check` gives the verdict of its worst finding', async (t) => {
  t.strictSame(['no_label', 'cut_off', 'well', 'no_gossip', 'new_code'].map(checkKindOf), [
    'no_label',
    'cut_off',
    'unknown',
    'unknown',
    'unknown',
  ]);
  t.equal(checkVerdictOf([{ kind: 'no_label' }, { kind: 'merged' }], 1), 'merged');
  t.equal(checkVerdictOf([], 1), 'well');
  t.equal(checkVerdictOf([], 0), 'no_gossip');
});

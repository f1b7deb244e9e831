/** Which sentences a verdict contains, and which it leaves out. */
import t from 'tap';
import type { Finding } from '../../../src/report/findings/finding.ts';
import type { Coverage } from '../../../src/report/verdict/facts.ts';
import { mergeSpan, NOT_THE_CAUSE, type VerdictParts, wordVerdict } from '../../../src/report/verdict/wording.ts';
import { containing, lacks, matches } from '../../matches.ts';
import { ago, NO_SENDERS } from './draw.ts';

const HEADLINE = { kind: 'own', code: 'isolated', head: 'Head', text: 'Headline.', short: 'Short' } as const;
const REJECTED = { ...NO_SENDERS, kind: 'rejected', text: 'Rejected.' };

/** By default, the ring is healthy, and all three of its members have reported from `enforce`. */
function word(change: Partial<VerdictParts>, coverage: Partial<Coverage> = {}) {
  return wordVerdict({
    ring: 'tempo',
    headline: HEADLINE,
    health: 'healthy',
    protection: 'full',
    coverage: {
      seen: 3,
      members: 3,
      stage: 'enforce',
      isMixed: false,
      unknownStages: 0,
      hasAllFences: true,
      ...coverage,
    },
    cleared: undefined,
    findings: [],
    knocks: undefined,
    merges: [],
    gaps: [],
    wereAllAsked: true,
    source: undefined,
    ...change,
  });
}
const textOf = (...args: Parameters<typeof word>) => word(...args).text;

t.test('a verdict that denies a problem says if only some members have looked', async (t) => {
  const partial = 'Headline. This is the view from 1 of 3 members.';
  t.equal(textOf({}), 'Headline.');
  t.equal(textOf({}, { seen: 0 }), 'Headline.');
  t.equal(textOf({}, { seen: 1 }), partial);
  t.equal(textOf({ health: 'no_problem_seen' }, { seen: 1 }), partial);
  t.equal(textOf({ health: 'unhealthy' }, { seen: 1 }), 'Headline.');
  matches(
    t,
    textOf({ health: 'unhealthy', cleared: 'observed' }, { seen: 1 }),
    /have reported are not the cause.*1 of 3/,
  );
  matches(t, textOf({ wereAllAsked: false }, { seen: 1 }), /1 of 3 members\. .*status --fleet/);
});

t.test('a problem names the fence that has seen it, and says if Ringfence is ruled out', async (t) => {
  t.equal(textOf({ health: 'unhealthy', source: 'a' }), 'Headline. Reported by the fence of a.');
  t.equal(textOf({ source: 'a' }), 'Headline.');
  t.equal(textOf({ health: 'unhealthy', cleared: 'all' }), `Headline. ${NOT_THE_CAUSE}`);
});

t.test('only a healthy verdict explains its protection', async (t) => {
  const mixed = { isMixed: true, stage: 'label' } as const;
  t.equal(textOf({}, mixed), 'Headline. The weakest fence is at label.');
  t.equal(textOf({ health: 'unknown' }, mixed), 'Headline.');
  t.equal(
    textOf({ protection: 'unknown' }, { unknownStages: 1 }),
    'Headline. No fence has reported a stage for 1 member.',
  );
  t.equal(textOf({ protection: 'unknown' }), 'Headline.');
  t.equal(textOf({ protection: 'partial' }, { unknownStages: 1 }), 'Headline.');
  t.equal(textOf({ health: 'unknown', protection: 'unknown' }, { unknownStages: 1 }), 'Headline.');
});

t.test('foreign traffic is mentioned unless a cut-off, a merge or an idle app comes first', async (t) => {
  t.equal(textOf({ knocks: NO_SENDERS }), 'Headline. No unexpected senders.');
  t.equal(textOf({ health: 'unknown', knocks: NO_SENDERS }), 'Headline.');
  t.equal(textOf({ health: 'unknown', knocks: REJECTED }), 'Headline. Rejected.');
  for (const change of [{ kind: 'cut_off' }, { kind: 'merged' }, { code: 'idle' }] as const)
    t.equal(textOf({ health: 'unhealthy', knocks: REJECTED, headline: { ...HEADLINE, ...change } }), 'Headline.');
});

t.test('a verdict without a problem names the remaining risk, unless it is already told', async (t) => {
  const open = { health: 'no_problem_seen', protection: 'none' } as const;
  t.equal(textOf(open), 'Headline. Foreign members are not blocked yet.');
  t.equal(textOf({ ...open, health: 'healthy' }), 'Headline.');
  t.equal(textOf({ ...open, protection: 'full' }), 'Headline.');
  t.equal(textOf({ ...open, headline: { ...HEADLINE, code: 'address_only' } }), 'Headline.');
  lacks(t, textOf({ ...open, knocks: { ...REJECTED, kind: 'let_in' } }), 'not blocked');
});

t.test("the headlines of notes are quoted, except for the verdict's own", async (t) => {
  const note = (code: string): Finding => ({
    code,
    level: 'note',
    text: '',
    headline: { ...HEADLINE, text: `${code}.` },
  });
  t.equal(textOf({ findings: [note('isolated'), note('other')] }), 'Headline. other.');
});

t.test('a past merge is always mentioned, and heads only a healthy verdict', async (t) => {
  const merge = { ring: 'loki', from: ago(120), until: ago(60) };
  const past = {
    merges: [merge],
    findings: [{ code: 'was_merged', level: 'warning', text: 'It was merged.' }],
  } as const;
  matches(t, word(past), { head: /^After a merge with loki/, text: containing('It was merged.'), lastMerge: ago(60) });
  matches(t, word({ ...past, health: 'unknown' }), { head: 'Head', text: containing('It was merged.') });
  matches(t, mergeSpan(merge).span, /^from .* to /);
  matches(t, mergeSpan({ ...merge, from: merge.until }).span, /^at /);
});

/** Whose marks arrive, what the ring would lose without them, and the note beside the step to `label`. */
import t from 'tap';
import { type DscpArrivals, marksOf, mergeMarks } from '../../../../src/control/adoption/readiness/marks.ts';
import { readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { MarksReport, Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import { membersText } from '../../../../src/control/adoption/readiness/texts.ts';
import type { LabelModes } from '../../../../src/core/policy/stage.ts';
import { matches } from '../../../matches.ts';
import { dnsRow, NOW_MS, row, situation } from './evidence-rows.ts';

const member = (n: number) => row({ name: `m-${n}`, address: `10.0.0.${n}` });
const [A, B, C] = [member(1), member(2), member(3)];
const LACKS: LabelModes = { sends: 'none', takes: 'none', wire: 'none' };
const SPEAKS: LabelModes = { sends: 'own', takes: 'any', wire: 'own' };
const VERIFIES: LabelModes = { sends: 'own', takes: 'own', wire: 'own' };

const withoutMarksOfB = (whenDown: MarksReport['whenDown'], change: Partial<Situation> = {}) =>
  situation([A, B], { marks: { whenDown, unmarked: new Set([B.address]) }, ...change });

t.test('what is lost depends on whenDown, the app and the stage', async (t) => {
  for (const [whenDown, labelModes, stage, losses] of [
    [undefined, LACKS, 'accept', ['gossip']],
    [undefined, LACKS, 'label', ['labelled_gossip']],
    [undefined, { ...LACKS, wire: 'own' }, 'accept', ['labelled_gossip']],
    [undefined, SPEAKS, 'enforce', ['gossip']],
    [undefined, VERIFIES, 'enforce', []],
    ['hold', LACKS, 'accept', ['new_owner']],
    ['hold', LACKS, 'enforce', ['labelled_gossip', 'new_owner']],
    ['hold', VERIFIES, 'enforce', []],
    ['open', LACKS, 'accept', []],
    ['open', LACKS, 'label', ['labelled_gossip']],
  ] as const) {
    const marks = marksOf(withoutMarksOfB(whenDown, { labelModes, stage }));
    t.strictSame(
      marks,
      { arriving: [A], missing: [B], losses },
      `${whenDown}, ${JSON.stringify(labelModes)}, ${stage}`,
    );
  }
});

t.test('marks play no part at observe, with closed, and until the kernel has told', async (t) => {
  t.equal(marksOf(withoutMarksOfB(undefined, { stage: 'observe' })), undefined);
  t.equal(marksOf(withoutMarksOfB('closed')), undefined);
  t.equal(marksOf(situation([A, B])), undefined);
});

t.test('only living members of ours count, once their gossip gets in', async (t) => {
  const unlabelled = { count: 1, sinceMs: NOW_MS, lastMs: NOW_MS };
  const missing = (one: typeof A, stage: Situation['stage'] = 'accept') =>
    marksOf(withoutMarksOfB(undefined, { evidence: [A, one], stage }))?.missing.length;
  t.equal(missing({ ...B, ownMs: 0, unlabelled }), 1);
  t.equal(missing({ ...B, ownMs: 0, unlabelled }, 'enforce'), 0, 'it is kept out anyway');
  t.equal(missing({ ...B, ownMs: 0, unlabelled, admitted: false }), 0, 'so is an outsider');
  t.equal(missing({ ...B, ownMs: 0 }), 0, 'it has sent nothing yet');
  t.equal(missing({ ...B, state: 'dead' }), 0);
  t.equal(missing({ ...B, foreignLabel: Uint8Array.of(1) }), 0);
  t.equal(missing(dnsRow({ address: B.address })), 0);
  t.strictSame(marksOf(withoutMarksOfB(undefined, { evidence: [A] }))?.losses, []);
});

t.test('the step to label has a note and stays safe', async (t) => {
  for (const whenDown of [undefined, 'hold', 'open'] as const) {
    matches(t, readiness('label', withoutMarksOfB(whenDown)), {
      readiness: 'safe',
      againstTotal: 0,
      notes: [
        /^No DSCP marks arrive from m-2 10\.0\.0\.2\. Fences set these marks in the IP header, and the kernel fallback relies on them while a fence is down. The app does not support the cluster label. So at stage label or higher, gossip with that member would stop/,
      ],
    });
  }
  t.equal(readiness('enforce', withoutMarksOfB('hold')).unmarked?.length, 1, 'also in a step beyond it');
  for (const [why, to, known] of [
    ['the app speaks the label', 'label', withoutMarksOfB(undefined, { labelModes: { ...SPEAKS, wire: 'none' } })],
    ['closed needs no marks', 'label', withoutMarksOfB('closed')],
    ['the label is on the wire already', 'enforce', withoutMarksOfB(undefined, { stage: 'label' })],
    ['a step down', 'observe', withoutMarksOfB(undefined)],
  ] as const) {
    const { notes, unmarked } = readiness(to, known);
    t.strictSame([notes, unmarked], [[], undefined], why);
  }
});

t.test('the fences of a ring speak as one', async (t) => {
  const one: DscpArrivals = { arriving: [A, C], missing: [B], losses: ['new_owner'] };
  const other: DscpArrivals = { arriving: [B, C], missing: [A], losses: ['gossip'] };
  t.strictSame(mergeMarks([one, other, one]), { arriving: [C], missing: [B, A], losses: ['gossip', 'new_owner'] });
  t.equal(mergeMarks([]), undefined);
  t.equal(membersText([A, B]), 'm-1 10.0.0.1 and m-2 10.0.0.2');
  t.equal(membersText([A, B, C, member(4), member(5)]), 'm-1 10.0.0.1, m-2 10.0.0.2, m-3 10.0.0.3 and 2 more');
});

t.test('an app that verifies a shared label keeps no new owner out', async (t) => {
  const shared = withoutMarksOfB(undefined, { labelModes: VERIFIES, stage: 'enforce', isLabelShared: true });
  t.strictSame(marksOf(shared)?.losses, ['gossip']);
});

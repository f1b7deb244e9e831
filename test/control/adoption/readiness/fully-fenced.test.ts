/** When a ring of fenced pods may enforce without waiting for a whole window. */
import t from 'tap';
import type { Evidence } from '../../../../src/control/adoption/readiness/evidence.ts';
import { autoWaitMs, labellingSince } from '../../../../src/control/adoption/readiness/fully-fenced.ts';
import { readiness, removable } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import { dnsRow, fenceAt, NO_FENCE, NOW_MS, row, SECOND_MS, situation } from './evidence-rows.ts';

const ago = (seconds: number) => NOW_MS - seconds * SECOND_MS;
const sent = (seconds: number) => ({ count: 9, sinceMs: ago(100), lastMs: ago(seconds) });
const pod = (change: Partial<Evidence> = {}) => row({ listed: true, unlabelled: sent(40), ...change });
const other = (change: Partial<Evidence>) => row({ name: 'm-2', address: '10.0.0.2', listed: true, ...change });

/** Watched for 100 s. The fence of `pod` has reported label for 40 s. */
function young(rows: readonly Evidence[], change: Partial<Situation> = {}): Situation {
  const labellingSinceMs = new Map([['10.0.0.1', ago(40)]]);
  return situation(rows, {
    stage: 'label',
    watchedSinceMs: ago(100),
    admitsOnlyPods: true,
    labellingSinceMs,
    ...change,
  });
}

const codes = (known: Situation) => readiness('enforce', known).against.map(({ code }) => code);

t.test('30 s without unlabelled frames are enough, and auto waits a third', async (t) => {
  t.strictSame(codes(young([pod()])), []);
  t.equal(autoWaitMs(young([pod()]), 30_000), 10_000);
  t.strictSame(codes(young([pod(), other({ foreignLabel: Uint8Array.of(1), state: 'dead', fence: NO_FENCE })])), []);
  t.strictSame(
    readiness('enforce', young([pod()], { watchedSinceMs: ago(20) })).against.map(({ text }) => text),
    ['the fence must monitor traffic for 30 s first, with 10 s to go'],
  );
  t.strictSame(codes(young([pod()], { watchedSinceMs: ago(20), windowMs: 15_000 })), [], 'a shorter window stays');
});

t.test('any doubt about the ring brings the whole window back', async (t) => {
  const doubts: Readonly<Record<string, Situation>> = {
    'more than pods is admitted': young([pod()], { admitsOnlyPods: false }),
    'inspection is off': young([pod()], { inspects: false }),
    'a member without a fence': young([pod(), other({ fence: NO_FENCE })]),
    'a fence that was not asked': young([pod(), other({ fence: undefined })]),
    'a fence that is starting': young([pod(), other({ fence: fenceAt('label', { starting: true }) })]),
    'a member that is not a pod': young([pod(), other({ listed: false })]),
    'a pod that is not a member': young([pod(), dnsRow({ address: '10.0.0.2' })]),
    'a suspect': young([pod(), other({ state: 'suspect' })]),
    'a shared address': young([pod(), other({ ambiguous: true })]),
    'a living foreigner': young([pod(), other({ quarantined: true })]),
  };
  for (const [doubt, known] of Object.entries(doubts)) {
    t.ok(codes(known).includes('window_short') && codes(known).includes('sends_unlabelled'), doubt);
    t.equal(autoWaitMs(known, 30_000), 30_000, doubt);
  }
});

t.test('unlabelled frames that may come again still count', async (t) => {
  const since = (seconds: number) => ({ labellingSinceMs: new Map([['10.0.0.1', ago(seconds)]]) });
  const frames: Readonly<Record<string, Situation>> = {
    'within 30 s': young([pod({ unlabelled: sent(29) })], since(20)),
    'past a fence at label': young([pod()], since(60)),
    'no label has followed': young([pod({ ownMs: ago(50) })]),
    'the fence is at accept': young([pod({ fence: fenceAt('accept') })], { labellingSinceMs: new Map() }),
  };
  for (const [which, known] of Object.entries(frames)) t.strictSame(codes(known), ['sends_unlabelled'], which);
  t.strictSame(codes(young([pod()], { peersEvictedMs: ago(90) })), ['memory_evicted']);
});

t.test('a fence is removable only after the whole window', async (t) => {
  const labelModes = { sends: 'own', takes: 'own', wire: 'none' } as const;
  t.equal(removable(young([pod()], { stage: 'enforce', labelModes })).yes, false);
});

t.test('a fence labels since its first such report, until another report comes', async (t) => {
  const first = labellingSince(undefined, [pod({ fence: fenceAt('label', { atMs: 5 }) })]);
  t.strictSame([...labellingSince(first, [pod({ fence: fenceAt('enforce') })])], [['10.0.0.1', 5]]);
  for (const fence of [fenceAt('accept'), fenceAt('label', { starting: true }), NO_FENCE, undefined])
    t.equal(labellingSince(first, [pod({ fence })]).size, 0);
});

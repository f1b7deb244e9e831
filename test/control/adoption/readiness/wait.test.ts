/** A step that only needs more time says how long to wait. */
import t from 'tap';
import type { Evidence } from '../../../../src/control/adoption/readiness/evidence.ts';
import { QUIET_MS } from '../../../../src/control/adoption/readiness/fully-fenced.ts';
import { readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import { waitText } from '../../../../src/control/adoption/readiness/texts.ts';
import { matches } from '../../../matches.ts';
import { fenceAt, LEG, NOW_MS, probe, row, SECOND_MS, situation, WINDOW_MS } from './evidence-rows.ts';

const ago = (seconds: number): number => NOW_MS - seconds * SECOND_MS;
const STOPPED = { unlabelled: { count: 9, sinceMs: ago(100), lastMs: ago(20) }, listed: true };
const LABELLING = { labellingSinceMs: new Map([['10.0.0.1', ago(20)]]) };

function toEnforce(member: Partial<Evidence>, change: Partial<Situation> = {}) {
  return readiness('enforce', situation([row(member)], { stage: 'label', ...change }));
}

t.test('the step is safe once its wait is over, and not earlier', async (t) => {
  const cases: Record<string, readonly [Partial<Evidence>, Partial<Situation>, waitMs: number]> = {
    'a new fence': [{}, { watchedSinceMs: ago(60) }, WINDOW_MS - 60 * SECOND_MS],
    'a full peer table': [{}, { peersEvictedMs: ago(500) }, WINDOW_MS - 500 * SECOND_MS],
    'a full member table': [{}, { membersEvictedMs: ago(500) }, WINDOW_MS - 500 * SECOND_MS],
    'the longest of two': [{}, { watchedSinceMs: ago(60), peersEvictedMs: ago(500) }, WINDOW_MS - 60 * SECOND_MS],
    'a fully fenced ring': [STOPPED, { ...LABELLING, admitsOnlyPods: true }, QUIET_MS - 20 * SECOND_MS],
  };
  for (const [name, [member, change, waitMs]] of Object.entries(cases)) {
    matches(t, toEnforce(member, change), { readiness: 'unknown', waitMs }, name);
    const after = (ms: number) => toEnforce(member, { ...change, nowMs: NOW_MS + ms }).readiness;
    t.strictSame([after(waitMs - 1), after(waitMs + 1)], ['unknown', 'safe'], name);
  }
});

t.test('frames and answers that are expected have a wait too', async (t) => {
  t.equal(toEnforce(STOPPED).waitMs, WINDOW_MS - 20 * SECOND_MS);
  t.equal(toEnforce({ ownMs: 0 }, LABELLING).waitMs, 10 * SECOND_MS);
  t.equal(toEnforce({}, { tableMs: 0, stage: 'enforce' }).waitMs, undefined, 'there is nothing to wait for');
  const unasked = row({ probe: undefined, fence: fenceAt('accept') });
  t.equal(readiness('label', situation([unasked])).waitMs, 20 * SECOND_MS);
  t.equal(waitText(540 * SECOND_MS), 'wait about 9 min');
});

t.test('waiting is not the advice where it does not help', async (t) => {
  const isNew = { watchedSinceMs: ago(60) };
  const goesOn = { unlabelled: { ...STOPPED.unlabelled, lastMs: NOW_MS } };
  t.equal(toEnforce(goesOn, isNew).waitMs, undefined);
  t.equal(toEnforce({ fence: fenceAt('accept') }, isNew).waitMs, undefined);
  t.equal(readiness('label', situation([row({ probe: probe(LEG.silent) })])).waitMs, undefined);

  const withoutTable = (seconds: number) =>
    readiness('accept', situation([], { stage: 'observe', tableMs: 0, watchedSinceMs: ago(seconds) }));
  t.equal(withoutTable(10).waitMs, 20 * SECOND_MS);
  t.equal(withoutTable(100).waitMs, undefined);
  matches(t, withoutTable(700).against, [{ text: /in the last 10 min: check that the app is running/ }]);
});

import t from 'tap';
import type { Evidence } from '../../../../src/control/adoption/readiness/evidence.ts';
import { needsFreshAnswers } from '../../../../src/control/adoption/readiness/fresh-answers.ts';
import { readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { fenceAt, LEG, NOW_MS, probe, row, situation } from './evidence-rows.ts';

const LIFE_MS = 30_000;
const OLD_MS = NOW_MS - LIFE_MS - 1;
const OLD_PING = { probe: probe({ ...LEG.answered, answeredMs: OLD_MS }) };
const OLD_FENCE = { fence: fenceAt('label', { atMs: OLD_MS }) };

function judge(stage: Stage, to: Stage, change: Partial<Evidence>) {
  const known = situation([row(change)], { stage, answerLifeMs: 100 * LIFE_MS });
  const step = readiness(to, known);
  return needsFreshAnswers(step, known, LIFE_MS) ? 'ask again' : step.readiness;
}

t.test('a step that depends on an old answer waits for a new one', async (t) => {
  t.equal(judge('accept', 'label', {}), 'safe');
  t.equal(judge('accept', 'label', OLD_PING), 'ask again');
  t.equal(judge('label', 'enforce', OLD_PING), 'ask again');
  t.equal(judge('label', 'enforce', OLD_FENCE), 'ask again');
  t.equal(judge('label', 'accept', OLD_FENCE), 'ask again');
  t.equal(judge('label', 'accept', OLD_PING), 'safe');
});

t.test('no other step does', async (t) => {
  t.equal(judge('observe', 'accept', { ...OLD_FENCE, probe: undefined }), 'safe');
  t.equal(judge('enforce', 'label', { ...OLD_FENCE, ...OLD_PING }), 'safe');
  t.equal(judge('accept', 'label', { probe: probe(LEG.silent) }), 'unsafe');
});

import t from 'tap';
import type { Step } from '../../src/adoption/readiness/readiness.ts';
import { refusalOf, type StageBounds, type StageRequest } from '../../src/adoption/stage-guard.ts';
import type { Stage } from '../../src/policy/stage.ts';

t.test('the refusal of a jump names a way that is open to whoever asked', async (t) => {
  const bounds: StageBounds = { labelModes: { sends: 'none', takes: 'none', wire: 'none' }, ceiling: undefined };
  const step = { readiness: 'safe', against: [], againstTotal: 0 } as unknown as Step;
  const advice = (from: Stage, stage: Stage, origin: StageRequest['origin']) =>
    refusalOf(from, { stage, force: false, origin }, step, bounds)?.why.split(', so ')[1];
  t.equal(advice('observe', 'label', 'api'), 'go step by step, or force it');
  t.equal(advice('observe', 'label', 'config'), 'go step by step, or write auto as the stage');
  t.equal(advice('enforce', 'accept', 'config'), 'go step by step');
});

import * as fc from 'fast-check';
import t from 'tap';
import { isBelow, STAGE_INDEX, STAGES, type Stage } from '../../../../src/core/policy/stage.ts';
import { decideStep, needsStep, type StepFacts } from '../../../../src/modes/leader/stage/step.ts';
import { finalStageOf } from '../../../../src/modes/leader/stage/target-stage.ts';
import { sampleSize } from '../../../property.ts';

type Fence = StepFacts['fences'][number];

const fence = (stage: Stage, change: Partial<Fence> = {}): Fence => ({
  ...{ stage, starting: false, isHeld: false, floor: 'observe', isSafe: true, settleMs: 10_000 },
  ...change,
});
const decide = (fences: readonly Fence[], change: Partial<StepFacts> = {}) =>
  decideStep({
    nowMs: 0,
    specStage: 'enforce',
    podStages: [undefined],
    fences,
    isComplete: true,
    otherStages: [],
    before: undefined,
    settling: undefined,
    ...change,
  });
const OBSERVING = [fence('observe'), fence('observe')];

t.test('whatever the nodes report, no step up is taken on missing evidence', async (t) => {
  const fences = STAGES.flatMap((stage) => [{}, { isSafe: false }, { isHeld: true }].map((one) => fence(stage, one)));
  const wrong: unknown[] = [];
  let steps = 0;
  for (const pair of fences.flatMap((a) => fences.map((b) => [a, b]))) {
    for (const specStage of [undefined, 'auto', ...STAGES] as const) {
      for (const [isComplete, heldAt] of [[true], [false], [true, 'label'], [false, 'observe']] as const) {
        const facts = { specStage, isComplete, before: heldAt && { heldAt } };
        const { step } = decide(pair, { ...facts, nowMs: 10_000, settling: decide(pair, facts).settling });
        if (step === undefined || STAGE_INDEX[step.to] < STAGE_INDEX[step.from]) continue;
        steps++;
        const moved = pair.filter((one) => needsStep(step, one));
        const goal = specStage ?? 'observe';
        const isRight =
          isComplete &&
          STAGE_INDEX[step.to] <= STAGE_INDEX[decide(pair, facts).heldAt ?? 'enforce'] &&
          moved.length > 0 &&
          moved.every(({ isSafe, stage }) => isSafe && STAGE_INDEX[step.to] - STAGE_INDEX[stage] === 1) &&
          moved.every(({ isHeld }) => !isHeld) &&
          (goal === 'auto' || STAGE_INDEX[step.to] <= STAGE_INDEX[goal]);
        if (!isRight) wrong.push({ pair, ...facts, step });
      }
    }
  }
  t.strictSame(wrong, []);
  t.ok(steps > 100, `${steps} cases take a step`);
});

t.test('a step that is safe by old answers is shown as safe, and waits for new ones', async (t) => {
  const decided = (needsFreshAnswers: boolean) =>
    decide([fence('label'), fence('label', { needsFreshAnswers, isSafe: !needsFreshAnswers })]);
  t.strictSame([decided(true).isSafe, decided(true).step, decided(true).target?.stage], [true, undefined, 'enforce']);
  t.strictSame(decided(false).step, { from: 'label', to: 'enforce' });
});

t.test('a step must stay safe for the longest wait of any fence, unless the spec names its stage', async (t) => {
  const fences = [fence('observe', { settleMs: 3_000 }), fence('observe')];
  const { step, settling } = decide(fences);
  t.equal(step, undefined);
  t.equal(decide(fences, { nowMs: 9_999, settling }).step, undefined);
  t.strictSame(decide(fences, { nowMs: 10_000, settling }).step, { from: 'observe', to: 'accept' });
  t.equal(
    decide(fences, { nowMs: 9_000, settling, isComplete: false }).settling,
    undefined,
    'a silent node starts it anew',
  );
  t.strictSame(decide(fences, { specStage: 'accept' }).step, { from: 'observe', to: 'accept' });
});

t.test('a step stands until every fence has taken it', async (t) => {
  const step = { from: 'observe', to: 'accept' } as const;
  const before = { step };
  t.equal(decide([fence('accept'), fence('observe', { isSafe: false })], { before }).step, step);
  t.equal(decide([fence('accept')], { before, isComplete: false }).step, step, 'also those of a silent node');
  t.equal(decide([], { before, isComplete: false }).step, step, 'also if all nodes are silent');
  t.equal(decide([fence('accept'), fence('accept')], { before }).step, undefined);
  t.equal(decide(OBSERVING, { before, specStage: 'observe' }).step, undefined, 'a lower spec ends it');
  t.equal(decide([fence('observe', { isHeld: true })], { before }).step, undefined, 'and so does an operator');
});

t.test('a step down needs no evidence, and keeps all fences within one stage', async (t) => {
  const facts = { specStage: 'observe', isComplete: false } as const;
  t.strictSame(decide([fence('enforce', { isSafe: false })], facts).step, { from: 'enforce', to: 'label' });
  t.strictSame(decide([fence('enforce'), fence('label')], facts).step, { from: 'enforce', to: 'label' });
  t.equal(decide([fence('label')], { ...facts, otherStages: ['enforce'] }).step, undefined, 'sidecars too');
  const { step } = decide([fence('accept')], facts);
  t.strictSame(step, { from: 'accept', to: 'observe' });
  t.equal(decide(OBSERVING, { ...facts, before: { step } }).step, step, 'it stands for a silent node');
  t.equal(decide(OBSERVING, { ...facts, before: { step }, specStage: 'label' }).step, undefined);
  t.equal(decide([fence('accept', { floor: 'accept' })], facts).step, undefined, 'a fence stops at its floor');
});

t.test('a forced opening outranks the spec until an operator has advanced the whole ring', async (t) => {
  const facts = { specStage: 'accept' } as const;
  const { heldAt } = decide([fence('observe', { isHeld: true }), fence('observe')], facts);
  const held = { ...facts, before: { heldAt } };
  t.strictSame([decide(OBSERVING, held).heldAt, decide(OBSERVING, held).step], ['observe', undefined], 'over new pods');
  t.equal(decide([fence('accept'), fence('observe')], held).heldAt, 'observe');
  t.equal(decide([fence('accept')], { ...held, isComplete: false }).heldAt, 'observe');
  t.equal(decide([fence('accept')], held).heldAt, undefined);
  t.equal(
    decide(OBSERVING, { ...facts, before: { heldAt: 'accept' } }).step?.to,
    'accept',
    'new pods go up to the hold',
  );
});

t.test('a step down outlasts an annotation that has raised every fence, unless they are at enforce', async (t) => {
  const heldAtWith = (...fences: Fence[]) => decide(fences, { before: { heldAt: 'observe' } }).heldAt;
  const annotated = { isRaisedByAnnotation: true };
  t.equal(heldAtWith(fence('accept', annotated), fence('accept', annotated)), 'observe');
  t.equal(heldAtWith(fence('accept', annotated), fence('accept', { isRaised: true })), undefined);
  t.equal(heldAtWith(fence('enforce', annotated)), undefined);
});

t.test('a fence whose app has not gossiped yet holds nobody back', async (t) => {
  const starting = fence('observe', { starting: true, isSafe: false });
  const { stages, step } = decide([starting, fence('label')]);
  t.strictSame([stages, step], [['label'], { from: 'label', to: 'enforce' }]);
  t.equal(decide([starting], { specStage: 'accept' }).step, undefined);
});

t.test('a gap of two stages is closed, and never against a person', async (t) => {
  const stepOf = (fences: Fence[], stages: Stage[], change: Partial<StepFacts> = {}) => {
    const { step } = decide(fences, { specStage: undefined, before: { stages }, ...change });
    return fences.map((one) => (step && needsStep(step, one) ? step.to : one.stage)).join();
  };
  const [low, high] = [fence('observe', { isSafe: false }), fence('enforce')];
  t.equal(stepOf([low, high], ['enforce']), 'enforce,enforce', 'a late fence catches up');
  t.equal(stepOf([low, high], ['observe']), 'observe,accept', 'or comes down');
  t.equal(stepOf([{ ...low, isHeld: true }, high], ['enforce']), 'observe,accept');
  t.equal(
    stepOf(
      [
        { ...low, ownStage: 'observe' },
        { ...high, ownStage: 'enforce' },
      ],
      ['enforce'],
    ),
    'observe,accept',
  );
  t.equal(stepOf([low, { ...high, isRaised: true }], ['observe']), 'label,enforce');
  t.equal(stepOf([low, high], ['enforce'], { specStage: 'observe' }), 'observe,accept');
  t.equal(stepOf([fence('label', { isHeld: true }), high], ['enforce']), 'label,enforce', 'one stage is no gap');
});

t.test('from any start the fences come within one stage at once, stay so, and come to rest', async (t) => {
  const stage = fc.constantFrom(...STAGES);
  const kinds = fc.tuple(stage, fc.constantFrom('plain', 'plain', 'held', 'raised', 'annotated'));
  const written = fc.constantFrom(undefined, 'auto' as const, ...STAGES);
  const walks = fc.property(fc.array(kinds, { minLength: 1, maxLength: 4 }), written, stage, (start, goal, former) => {
    let fences = start.map(([at, kind]) =>
      fence(at, {
        ...{ settleMs: 0, isHeld: kind === 'held' && at !== 'enforce', isRaised: kind === 'raised' },
        ownStage: kind === 'annotated' ? at : undefined,
      }),
    );
    const configured = goal && ({ stage: goal, source: 'gateway.stage' } as const);
    let before: StepFacts['before'] = { stages: [former], configured };
    for (let round = 0; round < 8; round++) {
      const {
        step,
        stages,
        heldAt,
        target: found,
      } = decide(fences, { specStage: undefined, podStages: [configured], before });
      before = { step, stages: [...stages], heldAt, configured, raisedTo: found?.raisedTo };
      const moved = fences.filter((one) => step && needsStep(step, one));
      if (step && isBelow(step.from, step.to) && moved.some(({ isHeld }) => isHeld)) return false;
      fences = fences.map((one) => (step && moved.includes(one) ? { ...one, stage: step.to, isRaised: false } : one));
      const indices = fences.map((one) => STAGE_INDEX[one.stage]);
      if (Math.max(...indices) - Math.min(...indices) > 1) return false;
    }
    const isFree = goal !== undefined && start.every(([, kind]) => kind === 'plain');
    return before?.step === undefined && (!isFree || fences.every((one) => one.stage === finalStageOf(goal)));
  });
  await t.resolves(fc.assert(walks, { seed: 1, numRuns: sampleSize(5_000) }));
});

t.test('a fence whose port is unused takes a step with the others, and is no evidence for one', async (t) => {
  const unused = (stage: Stage) => fence(stage, { isUnused: true, isSafe: false, settleMs: 30_000 });
  const stepOf = (...fences: Fence[]) => decide(fences, { nowMs: 10_000, settling: decide(fences).settling }).step;
  t.strictSame(stepOf(fence('accept'), unused('accept')), { from: 'accept', to: 'label' });
  t.strictSame(stepOf(fence('label', { isSafe: false }), unused('accept')), { from: 'accept', to: 'label' });
  t.equal(stepOf(fence('accept', { isSafe: false }), unused('accept')), undefined);
  t.equal(stepOf(unused('observe'), unused('observe')), undefined, 'no pod gossips');
  const lone = (isSafe: boolean) => fence('observe', { starting: true, isSafe });
  t.strictSame(stepOf(lone(true), unused('observe')), { from: 'observe', to: 'accept' });
  t.equal(stepOf(lone(false), unused('observe')), undefined);
});

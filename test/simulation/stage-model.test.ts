import t from 'tap';
import { StageModel } from './stage-model.ts';

function allowed(model: StageModel, isAnnotated = false): string {
  const { lowest, highest } = model.allowedStages(isAnnotated);
  return lowest === highest ? lowest : `${lowest} to ${highest}`;
}

t.test('the configured source of the best rank decides', async (t) => {
  const model = new StageModel(undefined, 'auto');
  t.equal(allowed(model), 'enforce');
  model.configure({ namespace: 'label', values: 'accept' });
  t.equal(allowed(model), 'label');
  model.configure({ spec: 'observe' });
  t.equal(allowed(model), 'observe');
  model.configure({ spec: undefined, namespace: undefined });
  t.equal(allowed(model), 'accept');
});

t.test('a step down overrides the spec, until a step up withdraws it', async (t) => {
  const model = new StageModel(undefined, 'auto');
  model.recordFleetStep({ direction: 'down', stage: 'observe' });
  model.configure({ spec: 'label' });
  t.equal(allowed(model), 'observe');
  model.recordFleetStep({ direction: 'up', stage: 'accept' });
  t.equal(allowed(model), 'label');
  t.notOk(model.mayHaveStep('down'));
});

t.test('a step up overrides the values, but not the spec', async (t) => {
  const model = new StageModel('accept', 'auto');
  model.recordFleetStep({ direction: 'up', stage: 'label' });
  t.equal(allowed(model), 'label');
  model.configure({ spec: 'accept' });
  t.equal(allowed(model), 'accept');
});

t.test('a step up may apply if the spec that overrides it is removed at once', async (t) => {
  const allowedWithoutSpec = (hasSettled: boolean) => {
    const model = new StageModel('observe', 'auto');
    model.configure({ spec: 'observe' });
    model.settle('observe');
    model.recordFleetStep({ direction: 'up', stage: 'accept' });
    if (hasSettled) model.settle('observe');
    model.configure({ spec: undefined });
    return allowed(model);
  };
  t.strictSame([allowedWithoutSpec(false), allowedWithoutSpec(true)], ['observe to accept', 'observe']);
});

t.test('a step that may have moved only some fences widens the range', async (t) => {
  const model = new StageModel(undefined, 'auto');
  model.recordPossibleStep({ direction: 'down', stage: 'accept' });
  t.equal(allowed(model), 'accept to enforce');
});

t.test('a ring stays within one stage of an annotated pod', async (t) => {
  const model = new StageModel(undefined, 'auto');
  model.annotatePod('observe');
  t.equal(allowed(model, true), 'observe');
  t.equal(allowed(model), 'accept');
});

t.test("the spec overrides a pod's annotation", async (t) => {
  const model = new StageModel(undefined, 'auto');
  model.annotatePod('observe');
  model.configure({ spec: 'label' });
  t.equal(allowed(model, true), 'label');
});

t.test('a command can be lost with its only record, but not after the ring has settled', async (t) => {
  const allowedAfterLoss = (hasSettled: boolean) => {
    const model = new StageModel(undefined, 'auto');
    model.recordFleetStep({ direction: 'down', stage: 'accept' });
    if (hasSettled) model.settle('accept');
    model.loseRecentSteps();
    return allowed(model);
  };
  t.strictSame([allowedAfterLoss(false), allowedAfterLoss(true)], ['accept to enforce', 'accept']);
});

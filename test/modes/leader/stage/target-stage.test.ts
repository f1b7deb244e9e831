import t from 'tap';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { type TargetStageFacts, targetStageOf } from '../../../../src/modes/leader/stage/target-stage.ts';

const values = (stage: Stage | 'auto') => ({ stage, source: 'gateway.stage' }) as const;
const ofPod = (stage: Stage | 'auto') => ({ stage, source: 'pod annotation' }) as const;

function goal(facts: Partial<TargetStageFacts>) {
  const none = { specStage: undefined, podStages: [undefined], fences: [], heldAt: undefined, before: undefined };
  const found = targetStageOf({ ...none, ...facts });
  return found && `${found.stage} by ${found.source}, ${found.atLeast} to ${found.atMost}`;
}

t.test('the sources in the order of their rank', async (t) => {
  const podStages = [values('auto')];
  t.equal(goal({}), undefined);
  t.equal(goal({ podStages }), 'enforce by gateway.stage, enforce to enforce');
  t.equal(goal({ podStages, specStage: 'label' }), 'label by spec, label to label');
  t.equal(goal({ podStages, specStage: 'label', heldAt: 'accept' }), 'accept by operator, accept to label');
  t.equal(goal({ specStage: 'observe', heldAt: 'accept' }), 'observe by spec, observe to observe');
  t.equal(goal({ heldAt: 'accept' }), 'accept by operator, observe to enforce');
});

t.test('pods that differ', async (t) => {
  const ofNamespace = { stage: 'accept', source: 'namespace annotation' } as const;
  t.equal(goal({ podStages: [values('observe'), ofNamespace] }), 'accept by namespace annotation, accept to accept');
  t.equal(goal({ podStages: [undefined, ofPod('auto')] }), undefined, 'one pod does not advance the others');
  t.equal(goal({ podStages: [ofPod('auto'), ofPod('label')] }), 'label by pod annotation, label to label');
  t.equal(
    goal({ podStages: [values('auto'), ofPod('observe')], fences: [{ stage: 'observe', ownStage: 'observe' }] }),
    'accept by pod annotation, accept to accept',
    'the ring stays within one stage of an annotated pod',
  );
});

t.test('a step up by hand outranks the values until they change, and never a spec', async (t) => {
  const before = { configured: values('observe'), stages: ['observe' as const] };
  const raised = { podStages: [values('observe')], fences: [{ stage: 'label', isRaised: true }], before } as const;
  t.equal(goal(raised), 'label by operator, label to enforce');
  t.equal(goal({ ...raised, before: undefined }), goal(raised), 'also if the object was deleted');
  const half = [{ stage: 'accept', isRaised: true }, { stage: 'observe' }] as const;
  t.equal(goal({ ...raised, fences: half }), 'accept by operator, observe to enforce', 'one gateway moves no other');
  t.equal(
    targetStageOf({ ...raised, specStage: undefined, fences: half, heldAt: 'observe' })?.raisedTo,
    'observe',
    'it is noted while a hold still stands',
  );
  t.equal(
    goal({ fences: [{ stage: 'accept' }], before: { raisedTo: 'enforce' } }),
    'enforce by operator, enforce to enforce',
    'a ring that an annotated pod had lowered climbs again',
  );
  t.equal(goal({ ...raised, specStage: 'observe' }), 'observe by spec, observe to observe');
  const later = { ...before, stages: ['label' as const], raisedTo: 'label' as const };
  t.equal(goal({ ...raised, fences: [{ stage: 'label' }], before: later }), goal(raised), 'over restarts');
  t.equal(goal({ podStages: [], before: later }), goal(raised), 'and while the pods have no addresses');
  t.equal(
    goal({ ...raised, podStages: [values('accept')], before: later }),
    'accept by gateway.stage, accept to accept',
  );
  t.equal(
    goal({ ...raised, before: { ...before, stages: ['label'] } }),
    'observe by gateway.stage, observe to observe',
    'a step from before the values does not stop the way down',
  );
});

t.test('a fence that started above its annotation takes the ring down, unless a command has raised it', async (t) => {
  const goalWith = (isRaised: boolean) =>
    targetStageOf({
      specStage: undefined,
      podStages: [{ stage: 'auto', source: 'gateway.stage' }],
      fences: [{ stage: 'enforce', ownStage: 'accept', isRaised }, { stage: 'enforce' }],
      heldAt: undefined,
      before: undefined,
    })?.stage;
  t.strictSame([goalWith(false), goalWith(true)], ['label', 'enforce']);
});

t.test("a chart's new default does not undo a command, unlike any other first stage", async (t) => {
  const raised = {
    fences: [{ stage: 'enforce', isRaised: true }] as const,
    before: { stages: ['enforce' as const], raisedTo: 'enforce' as const },
  };
  t.equal(goal({ ...raised, podStages: [values('accept')] }), 'enforce by operator, enforce to enforce');
  t.equal(
    goal({ ...raised, podStages: [{ stage: 'accept', source: 'namespace annotation' }] }),
    'accept by namespace annotation, accept to accept',
  );
});

/** The leader's decisions for rings with annotated pods, manual changes and gaps between stages. */
import t from 'tap';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { reachedStageOf, reportedStep } from '../../../../src/modes/leader/stage/fleet-steps.ts';
import { decideStep, needsStep, type StepFacts } from '../../../../src/modes/leader/stage/step.ts';
import { matches } from '../../../matches.ts';

type Fence = StepFacts['fences'][number];

function fence(stage: Stage, change: Partial<Fence> = {}): Fence {
  return { stage, starting: false, isHeld: false, floor: 'observe', isSafe: true, settleMs: 0, ...change };
}

function decide(fences: readonly Fence[], change: Partial<StepFacts> = {}) {
  const none = { nowMs: 0, podStages: [undefined], otherStages: [], before: undefined, settling: undefined };
  return decideStep({ ...none, specStage: 'enforce', isComplete: true, fences, ...change });
}

t.test('the safety checks of the fences that would move decide, not those of an annotated pod', async (t) => {
  const pinned = fence('label', { ownStage: 'label', isSafe: false });
  matches(t, decide([pinned, fence('label')]), { isSafe: true, step: { from: 'label', to: 'enforce' } });
  matches(t, decide([pinned, fence('label', { isSafe: false })]), { isSafe: false, step: undefined });
  matches(t, decide([{ ...pinned, isSafe: true }]), { isSafe: true, step: undefined, highestOther: 'label' });
  matches(t, decide([pinned]), { isSafe: false });
  matches(t, decide([fence('label')]), { highestOther: undefined });
});

t.test("a step down passes over a pod's annotation only to close a gap", async (t) => {
  const annotated = fence('label', { ownStage: 'label' });
  t.equal(needsStep({ from: 'label', to: 'accept' }, annotated), false);
  t.equal(needsStep({ from: 'label', to: 'accept', closesGap: true }, annotated), true);
});

t.test('a gap closes upwards only if the ring has been there, or a user has forced it', async (t) => {
  const apart = [fence('observe'), fence('label')];
  const down = { from: 'label', to: 'accept', closesGap: true };
  const up = { from: 'observe', to: 'accept', closesGap: true };
  t.strictSame(decide(apart).step, down);
  t.strictSame(decide(apart, { before: { stages: ['observe'], step: { from: 'observe', to: 'accept' } } }).step, up);
  t.strictSame(decide([fence('observe'), fence('label', { isRaised: true })]).step, up);
  t.strictSame(decide([...apart, fence('accept', { isRaised: true })]).step, down);
});

t.test('the ring may be one stage above a pod that a user has raised over its annotation', async (t) => {
  const pod = fence('accept', { ownStage: 'observe' });
  t.equal(decide([pod]).target?.stage, 'accept');
  t.equal(decide([{ ...pod, isRaised: true }]).target?.stage, 'label');
});

t.test('a --fleet command raises the ring even if the pods that took it are gone', async (t) => {
  const before = { stages: ['observe' as const] };
  const raisedTo = (fences: readonly Fence[], change: Partial<StepFacts> = {}) =>
    decide(fences, { specStage: undefined, before, newCommand: { kind: 'up', stage: 'label' }, ...change }).target
      ?.raisedTo;
  t.equal(raisedTo([fence('observe')]), 'label');
  t.equal(raisedTo([fence('observe')], { before: undefined }), undefined, 'unless the GossipRing is new');
  t.equal(raisedTo([fence('accept', { isRaised: true })]), 'accept', 'raised fences take precedence');
});

t.test("a pod's annotation does not end a manual step down", async (t) => {
  t.equal(reachedStageOf([fence('label', { ownStage: 'label' })]), undefined);
  t.equal(reachedStageOf([fence('label')]), 'label');
});

t.test("a report's step down applies only to its own ring", async (t) => {
  const fleetSteps = ['loki', 'tempo'].map((ring) => ({ ring, stage: 'observe' as const, atMs: 1 }));
  t.equal(reportedStep({ node: 'n', rings: [], waiting: [], fleetSteps }, 'tempo').fleetStep, fleetSteps[1]);
});

/** Which steps `stage --wait` takes, and when it stops. wait.system.test.ts covers the waiting itself. */
import t, { type Test } from 'tap';
import { Refusal } from '../../../../src/base/terminal/print.ts';
import type { CheckStep } from '../../../../src/commands/cli/stage/checked-step.ts';
import { waitForStage } from '../../../../src/commands/cli/stage/wait.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { fenceResult } from '../../../control/api/samples.ts';
import { matches } from '../../../matches.ts';

interface Ring {
  stages: readonly Stage[];
  sequence: number;
}

interface Scene {
  /** The step that the fences refuse. */
  readonly refused?: { readonly stage: Stage; readonly final: boolean };
  /** Changes the ring before a check, as another user would. The first check has the number 1. */
  readonly beforeCheck?: (ring: Ring, number: number) => void;
}

/** The command has no time to wait, so it times out where it would pause. */
async function run(t: Test, stages: readonly Stage[], goal: Stage, { refused, beforeCheck }: Scene = {}) {
  const ring: Ring = { stages, sequence: 1 };
  const steps: Stage[] = [];
  let checks = 0;
  const check: CheckStep = async (stage) => {
    if (++checks > 20) throw new Error('the command does not end');
    beforeCheck?.(ring, checks);
    const refusal = stage === refused?.stage ? { error: 'it is not safe', final: refused.final } : undefined;
    const lastOrder = { sequence: ring.sequence, atMs: 1 };
    return {
      fences: ring.stages.map((from) => fenceResult({ from, stage, lastOrder, ...refusal })),
      reasons: refusal ? [refusal.error] : [],
      refusal: refusal && new Refusal(['refused']),
      async take() {
        steps.push(stage);
        ring.stages = ring.stages.map(() => stage);
        ring.sequence++;
        return 0;
      },
    };
  };
  const written = t.capture(process.stdout, 'write', () => true);
  const result = await waitForStage(goal, { check, timeoutMs: 0 }).catch(({ message }: Error) => message);
  written.restore();
  return [steps, result];
}

t.test('the ring moves one stage at a time, starting with the fence that is furthest from the goal', async (t) => {
  t.strictSame(await run(t, ['observe'], 'enforce'), [['accept', 'label', 'enforce'], 0]);
  t.strictSame(await run(t, ['observe', 'accept'], 'label'), [['accept', 'label'], 0]);
  t.strictSame(await run(t, ['enforce'], 'observe'), [['label', 'accept', 'observe'], 0]);
  t.strictSame(await run(t, ['label', 'enforce'], 'accept'), [['label', 'accept'], 0]);
});

t.test('a step that is not safe yet is waited for, and one that can never be safe ends the command', async (t) => {
  const refusing = (final: boolean) => run(t, ['observe'], 'enforce', { refused: { stage: 'label', final } });
  matches(t, await refusing(false), [['accept'], /timed out .* the stage is still accept\s+it is not safe/]);
  t.strictSame(await refusing(true), [['accept'], 'refused']);
});

t.test('raising the stage never lowers a fence', async (t) => {
  matches(t, await run(t, ['observe', 'label'], 'enforce'), [[], /would lower some of them/]);
  matches(t, await run(t, ['observe', 'label'], 'accept'), [[], /would lower some of them/]);
  const beforeCheck = (ring: Ring, number: number) => {
    if (number === 2) ring.stages = ['enforce'];
  };
  t.strictSame(await run(t, ['observe'], 'label', { beforeCheck }), [[], 0], 'the ring has passed the goal meanwhile');
});

t.test("another user's emergency command stops the wait, even if the ring was already at observe", async (t) => {
  const emergencyAt = (atCheck: number) => (ring: Ring, number: number) => {
    if (number !== atCheck) return;
    ring.stages = ['observe'];
    ring.sequence++;
  };
  matches(t, await run(t, ['observe'], 'enforce', { beforeCheck: emergencyAt(2) }), [[], /another command has set/]);
  matches(t, await run(t, ['observe'], 'enforce', { beforeCheck: emergencyAt(3) }), [
    ['accept'],
    /lowered from accept to observe/,
  ]);
});

/** What a forced change of several fences reports as cut off. */
import t from 'tap';
import { withoutResolvedObjections } from '../../../../src/commands/cli/stage/resolved-objections.ts';
import type { ObjectionCode } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { fenceResult, objection } from '../../../control/api/samples.ts';

/** Whether a's objection about `name` is still reported after b's fence changed from `from` to `stage`. */
function remains(code: ObjectionCode, from: Stage, stage: Stage, name = 'b'): boolean {
  const cuts = [objection({ code, name })];
  const [row] = withoutResolvedObjections([
    fenceResult({ member: 'a', from: 'observe', stage, cuts }),
    fenceResult({ member: 'b', from, stage }),
    fenceResult({ member: null, from, stage }),
  ]);
  return JSON.stringify(row?.cuts) === JSON.stringify(cuts);
}

t.test("an objection is dropped if the change of the member's own fence resolves it", async (t) => {
  t.notOk(remains('sends_unlabelled', 'observe', 'enforce'));
  t.notOk(remains('drops_labelled', 'observe', 'label'));
  t.notOk(remains('fence_behind', 'accept', 'enforce'));
});

t.test('other objections remain', async (t) => {
  t.ok(remains('sends_unlabelled', 'observe', 'enforce', 'c'), 'its fence did not change');
  t.ok(remains('sends_unlabelled', 'label', 'enforce'), 'its fence was already adding the label');
  t.ok(remains('drops_labelled', 'accept', 'label'), 'its fence was already stripping the label');
  t.ok(remains('not_admitted', 'observe', 'enforce'), 'no stage puts it on the allowlist');
  t.ok(remains('fence_bypassed', 'observe', 'enforce'), 'its gossip bypasses the fence');
});

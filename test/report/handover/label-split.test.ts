import t from 'tap';
import { type LabelledMember, labelSplitFinding } from '../../../src/report/handover/label-split.ts';

function member(name: string, label: string, change: Partial<LabelledMember> = {}): LabelledMember {
  const appLabel = Buffer.from(label).toString('hex');
  return { name, appLabel, stage: 'observe', ringLabel: '', takesAny: false, isIdle: false, isSerf: false, ...change };
}

t.test('different cluster labels are a problem only if an app rejects them, and no fence translates', async (t) => {
  const verifying = { verifiesLabel: true };
  const cases: readonly [string, LabelledMember, boolean][] = [
    ['an app verifies labels', member('b', 'new', verifying), true],
    ['an app receives no gossip', member('b', 'new', { isAlone: true }), true],
    ['an app sets no label', member('b', '', verifying), true],
    ['verification is off', member('b', 'new', { verifiesLabel: false }), false],
    ['verification is unknown', member('b', 'new'), false],
    ['the labels are the same', member('b', 'old', verifying), false],
    ['the fence translates', member('b', 'new', { ...verifying, stage: 'accept' }), false],
    ["the app's label is unknown", member('b', 'new', { ...verifying, appLabel: undefined }), false],
    ['the app does not gossip', member('b', 'new', { ...verifying, isIdle: true }), false],
    ['the app is down', member('b', 'new', { ...verifying, isDown: true }), false],
  ];
  for (const [what, other, isSplit] of cases)
    t.equal(labelSplitFinding('blue', [member('a', 'old'), other])?.code, isSplit ? 'labels_differ' : undefined, what);
});

import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { eventsOf } from '../../../src/modes/leader/events.ts';
import type { ReportedFence, ReportedRing } from '../../../src/modes/leader/messages.ts';
import type { NodeFacts, RingFacts } from '../../../src/modes/leader/ring-facts.ts';
import { fenceAt, row } from '../../control/adoption/readiness/evidence-rows.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { alive } from '../../core/gossip/frames.ts';
import { fedFence } from '../../report/admin/overview/fed-fence.ts';
import { objectOf, overNodes, SILENT, type Trouble, troubledFence, UNFENCED } from '../../report/findings/scenes.ts';

const AUTO = { podStages: [{ stage: 'auto', source: 'gateway.stage' }] } as const;

async function nodeAt(
  stage: Stage,
  troubles: readonly Trouble[],
  ofFence: Partial<ReportedFence> = {},
  canGoBack = true,
) {
  const [node] = (await overNodes([troubledFence(stage, troubles)])).nodes as [NodeFacts & { report: ReportedRing }];
  const fences = node.report.fences.map((fence) => ({ ...fence, settleMs: 0, ...ofFence }));
  return { ...node, report: { ...node.report, canGoBack, fences } };
}

t.test('down to accept, and up again once the member has its fence', async (t) => {
  let before = objectOf([await nodeAt('enforce', [])], AUTO);
  const round = (...nodes: NodeFacts[]) => {
    const status = objectOf(nodes, { ...AUTO, before });
    const warnings = eventsOf(before, status).flatMap(({ type, reason }) => (type === 'Warning' ? reason : []));
    before = status;
    return [status.step?.to, status.conditions[0]?.reason, ...warnings];
  };
  t.strictSame(round(await nodeAt('enforce', ['cut_off']), SILENT), ['label', 'CutOff', 'CutOff', 'ProtectionReduced']);
  t.strictSame(round(await nodeAt('label', ['cut_off']), SILENT), ['accept', 'CutOff']);
  t.strictSame(round(await nodeAt('accept', ['cut_off']), SILENT), ['accept', 'CutOff'], 'it goes no lower');
  t.strictSame(
    round(await nodeAt('accept', []), SILENT),
    ['accept', 'ProtectionReduced'],
    'the silent node will follow',
  );
  t.strictSame(round(await nodeAt('accept', [], { isSafe: false })), [undefined, 'ProtectionReduced']);
  t.strictSame(round(await nodeAt('accept', [], { isSafe: true })), ['label', 'ProtectionReduced']);
  t.strictSame(round(await nodeAt('label', [], { isSafe: true })), ['enforce', 'ProtectionReduced']);
  t.strictSame(round(await nodeAt('enforce', [])), [undefined, 'AtStage']);
});

t.test('every other ring keeps its stage, and raises the alarm', async (t) => {
  const stepOf = (node: NodeFacts, facts: Partial<RingFacts> = AUTO) => {
    const { step, verdict } = objectOf([node], { ...facts, before: objectOf([node], facts) });
    t.equal(verdict, 'CutOff');
    return step?.to;
  };
  const node = await nodeAt('enforce', ['cut_off']);
  t.equal(stepOf(node, { spec: { stage: 'auto' } }), 'label', 'auto in the spec');
  t.equal(stepOf(await nodeAt('enforce', ['cut_off'], { auto: true, ownStage: 'enforce' })), 'label', 'auto at a pod');
  t.equal(stepOf(node, { ...AUTO, spec: { stage: 'enforce' } }), undefined, 'a written stage');
  t.equal(stepOf(node, {}), undefined, 'no stage is written');
  t.equal(stepOf({ ...node, isFresh: false }), undefined, 'an old report');
  t.equal(stepOf(await nodeAt('enforce', ['cut_off', 'merged'])), undefined, 'a merge');
  t.equal(stepOf(await nodeAt('enforce', ['cut_off', 'merge_suspected'])), undefined, 'a suspected one');
  t.equal(stepOf(await nodeAt('enforce', ['cut_off'], {}, false)), undefined, 'a fence cannot follow');
  t.equal(
    stepOf(await nodeAt('enforce', ['cut_off'], { auto: false, ownStage: 'enforce' })),
    undefined,
    'nor can this one',
  );
});

t.test('a gateway reports only proven members that accept would let in', async (t) => {
  const cutOffs = () =>
    [
      UNFENCED,
      { ...UNFENCED, name: 'a', hasLastingProof: false },
      { ...UNFENCED, name: 'b', cause: { code: 'unfenced', endsAt: 'observe' } },
    ] as const;
  const { nodes } = await overNodes([changed(troubledFence('enforce', []), { adoption: { cutOffs } })]);
  t.strictSame(nodes[0]?.report?.unfencedMembers, ['prod-8']);
  t.equal(nodes[0]?.report?.canGoBack, false, 'this ring does not admit by pods alone');
});

t.test('the object names the members that all nodes find cut off', async (t) => {
  const fences = ['a', 'b'].map((name, i) =>
    changed(troubledFence('enforce', [], i), { adoption: { cutOffs: () => [{ ...UNFENCED, name }] } }),
  );
  t.equal((await overNodes(fences)).object.findings?.head, '2 members of tempo.prod are cut off');
});

t.test('the way back ends although a fence with a higher annotation has not come down', async (t) => {
  const whole = objectOf([await nodeAt('label', [])], AUTO);
  const before = objectOf([await nodeAt('label', ['cut_off']), SILENT], { ...AUTO, before: whole });
  const annotated = await nodeAt('label', [], { auto: false, ownStage: 'enforce' });
  const { wentBack } = objectOf([await nodeAt('accept', []), annotated], { ...AUTO, before });
  t.strictSame([before.wentBack?.isUnderWay, wentBack?.isUnderWay], [true, undefined]);
});

t.test('a gateway vetoes the step back at any sign of a merge, or if it would cut off another member', async (t) => {
  const canGoBack = async (fence: FenceState, evidence: readonly Evidence[] = [], admitsOnlyPods = true) => {
    const known = { ...fence.adoption.evidence.situation(), admitsOnlyPods, evidence };
    const { nodes } = await overNodes([changed(fence, { adoption: { evidence: { situation: () => known } } })]);
    return nodes[0]?.report?.canGoBack;
  };
  const healthy = () => troubledFence('enforce', []);
  t.equal(await canGoBack(healthy()), true);
  t.equal(await canGoBack(troubledFence('enforce', ['merged'])), false, 'a confirmed merge');
  const justArrived = fedFence();
  justArrived.pass(60_000);
  justArrived.hear(alive('dev-0', '10.9.0.1'));
  t.equal(await canGoBack(justArrived), false, 'a member outside the allowlist, before its warning is active');
  t.equal(await canGoBack(healthy(), [], false), false, 'the allowlist has more than pods');

  const fenceIsDown = row({ listed: true, fence: { outcome: 'none', atMs: 1 } });
  t.equal(await canGoBack(healthy(), [fenceIsDown]), true, 'the kernel fallback works with every stage');
  t.equal(await canGoBack(healthy(), [{ ...fenceIsDown, listed: false }]), false, 'a member that is not a pod');
  const outOfReach = row({ listed: true, fence: fenceAt('enforce') });
  t.equal(await canGoBack(healthy(), [outOfReach]), false, 'a fence that the leader does not control');
  t.equal(await canGoBack(healthy(), [{ ...outOfReach, state: 'dead' }]), true);
  t.equal(await canGoBack(troubledFence('enforce', ['cut_off']), [{ ...outOfReach, address: UNFENCED.address }]), true);
});

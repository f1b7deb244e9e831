import t from 'tap';
import type { Evidence, FenceReport } from '../../../../src/control/adoption/readiness/evidence.ts';
import { needsFreshAnswers } from '../../../../src/control/adoption/readiness/fresh-answers.ts';
import { isIdle } from '../../../../src/control/adoption/readiness/idle.ts';
import { objectionText, readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { dnsRow, NO_FENCE, NOW_MS, row, situation } from './evidence-rows.ts';

function unusedAt(stage: Stage, { starting = false, atMs = NOW_MS } = {}): FenceReport {
  return { outcome: 'unknown', problem: 'member_unknown', unused: { stage, starting }, atMs };
}

const pod = (fence: FenceReport | undefined, change: Partial<Evidence> = {}) =>
  dnsRow({ address: '10.0.0.9', fence, ...change });

function judge(to: Stage, known: Situation) {
  const step = readiness(to, known);
  return [step.readiness, ...step.against.map(objectionText)];
}

t.test('a pod is idle while its fence confirms that, within one stage of the ring', async (t) => {
  t.equal(isIdle(pod(unusedAt('accept')), 'label'), true);
  t.equal(isIdle(pod(unusedAt('enforce')), 'label'), true);
  t.equal(isIdle(pod(unusedAt('observe', { starting: true })), 'enforce'), true, 'it has no stage yet');
  t.equal(isIdle(pod(unusedAt('observe')), 'label'), false);
  t.equal(isIdle(pod(unusedAt('enforce')), 'accept'), false);
});

t.test('without that confirmation it is not', async (t) => {
  t.equal(isIdle(pod(undefined), 'label'), false, 'its fence was not asked');
  t.equal(isIdle(pod(NO_FENCE), 'label'), false, 'it has no fence');
  for (const problem of ['timeout', 'unreachable', 'member_unknown', 'other_cluster'] as const)
    t.equal(isIdle(pod({ outcome: 'unknown', problem, atMs: NOW_MS }), 'label'), false, problem);
  const onPort7000 = (change: Partial<Evidence>) =>
    isIdle(pod({ ...unusedAt('label'), ports: [7000] } as FenceReport, change), 'label');
  t.equal(onPort7000({ name: 'a', state: 'dead', port: 7946 }), false, 'its member gossiped on another port');
  t.equal(onPort7000({ listedPort: 7946 }), false, 'it is listed with another port');
  t.equal(onPort7000({}), true, 'nothing shows that the port is wrong');
  t.equal(isIdle(pod(unusedAt('label'), { listed: false }), 'label'), false, 'no source lists it');
  t.equal(isIdle(pod(unusedAt('label'), { foreignLabel: Uint8Array.of(1) }), 'label'), false, 'a foreign member');
});

t.test('a member at the address counts, unless it was gone before the fence answered', async (t) => {
  const member = (change: Partial<Evidence>) => pod(unusedAt('label', { atMs: NOW_MS - 1 }), { name: 'a', ...change });
  t.equal(isIdle(member({ state: 'alive', changedMs: 1 }), 'label'), false);
  t.equal(isIdle(member({ state: 'dead', changedMs: NOW_MS }), 'label'), false);
  t.equal(isIdle(member({ state: 'dead', changedMs: 1 }), 'label'), true);
});

t.test('an idle pod blocks only a step that would leave its fence two stages behind', async (t) => {
  const beside = (fence: FenceReport) => situation([row()], { idle: [pod(fence)] });
  t.strictSame(judge('label', beside(unusedAt('accept'))), ['safe']);
  t.strictSame(judge('label', beside(unusedAt('observe', { starting: true }))), ['safe']);
  t.strictSame(judge('label', beside(unusedAt('observe'))), [
    'unknown',
    '10.0.0.9: does not gossip, but may start at any time. Its fence is still at observe and must advance first',
  ]);
  t.strictSame(judge('enforce', situation([row(), pod(unusedAt('observe'))], { stage: 'label' })), [
    'unknown',
    '10.0.0.9: does not gossip, but may start at any time. Its fence is at observe, and must first come within one stage of the other fences',
  ]);
});

t.test('a step needs a recent answer from the fence of an idle pod', async (t) => {
  const needsAnswer = (atMs: number) => {
    const known = situation([row()], { idle: [pod(unusedAt('accept', { atMs }))] });
    return needsFreshAnswers(readiness('label', known), known, 30_000);
  };
  t.strictSame([needsAnswer(NOW_MS), needsAnswer(NOW_MS - 30_001)], [false, true]);
});

t.test("an idle pod's own fence may go within one stage of the members that gossip", async (t) => {
  const following = (...followedStages: Stage[]) => situation([dnsRow()], { tableMs: 0, followedStages });
  t.strictSame(judge('label', following('accept', 'label')), ['safe']);
  t.strictSame(judge('label', following('observe', 'accept')), [
    'unknown',
    'another fence of the ring is at observe, more than one stage from label',
  ]);
  t.strictSame(judge('label', following()), [
    'unknown',
    "the app does not gossip, and this fence does not know the ring's stage yet. It must first find the fence of a member that does gossip",
  ]);
});

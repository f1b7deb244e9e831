import t from 'tap';
import type { ListedRing } from '../../../../src/modes/leader/gossip-rings.ts';
import { type ReportedFence, type ReportedRing, reportSchema } from '../../../../src/modes/leader/messages.ts';
import { labelHandoverOf } from '../../../../src/modes/leader/status/label-handover.ts';
import type { NodeFacts } from '../../../../src/modes/leader/status/ring-facts.ts';
import { matches } from '../../../matches.ts';
import { member, RING } from '../../../report/handover/kit.ts';
import { ISOLATED, reportedFence, reportedRing } from '../reports.ts';

const LABELS = { 'app.kubernetes.io/name': 'tempo', 'app.kubernetes.io/part-of': 'memberlist' };
const LISTED = {
  ring: RING,
  pods: ['a', 'b'].map((name) => ({
    pod: { uid: name, namespace: 'traces', name, labels: LABELS },
    plan: { fences: [] },
  })),
} as unknown as ListedRing;

function node(name: string, fence: Partial<ReportedFence> = {}, ring: Partial<ReportedRing> = {}): NodeFacts {
  const fences = [reportedFence(name, { podUid: name, handoverFacts: member(name, RING), ...fence })];
  return { node: name, report: reportedRing(fences, ring), waiting: [], isFresh: true, whyUnresponsive: undefined };
}

function handover(...nodes: NodeFacts[]): ReturnType<typeof labelHandoverOf> {
  return labelHandoverOf(LISTED, nodes, { installation: 'uid', findings: ISOLATED }, () => []);
}

t.test('every pod and every member needs a current report', async (t) => {
  const change = { helmFlag: /^--set-string tempo\.structuredConfig\./ };
  matches(t, handover(node('a'), node('b')), { state: 'removable', done: 2, total: 2, change });
  const missing = { state: 'needed', done: 1, total: 2, reasons: [/^No report for traces\/b\./] };
  matches(t, handover(node('a'), node('b', { handoverFacts: undefined })), missing, 'a gateway of 0.2.0');
  matches(t, handover(node('a'), { ...node('b'), isFresh: false }), missing, 'a node that does not respond');
  matches(t, handover(node('a')), missing, 'a pod without a fence');
  t.equal(handover(node('a'), node('b', { podUid: 'the previous pod' })).state, 'needed');
  matches(t, handover(node('a'), node('b', {}, { outsiders: ['10.9.0.1'] })), { state: 'needed', total: 3 });
});

t.test('fences with gossip keys do not switch to a new label by themselves', async (t) => {
  const relabelled = (hasKeys: boolean) =>
    handover(...['a', 'b'].map((name) => node(name, { hasKeys, handoverFacts: member(name, 'new') })));
  matches(t, relabelled(false).reasons, [/Wait for them/]);
  matches(t, relabelled(true).reasons, [/turn off filtering/]);
});

t.test('facts that this release cannot read do not invalidate the report', async (t) => {
  const fence = { ...reportedFence('a'), handoverFacts: 7 };
  const parsed = reportSchema.parse({ node: 'a', rings: [{ ...reportedRing([]), fences: [fence] }], waiting: [] });
  t.equal(parsed.rings[0]?.fences[0]?.handoverFacts, undefined);
});

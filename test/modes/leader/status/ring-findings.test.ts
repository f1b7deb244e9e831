/** What the leader adds to the nodes' reports before it decides on a ring. */
import t from 'tap';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import type { ReportedRing } from '../../../../src/modes/leader/messages.ts';
import type { StepDecision } from '../../../../src/modes/leader/stage/step.ts';
import { mirrorMerges } from '../../../../src/modes/leader/status/mirrored-merges.ts';
import type { NodeFacts, RingFacts } from '../../../../src/modes/leader/status/ring-facts.ts';
import { verdictFactsOf } from '../../../../src/modes/leader/status/ring-findings.ts';
import { reportedFence, reportedRing } from '../reports.ts';

const VIEW = { fences: 1, stage: 'enforce' as const, members: 2, unknownStages: 0, merges: [] };
const SPAN = { from: '2026-01-31T12:00:00Z', until: '2026-01-31T12:05:00Z' };

function node(change: Partial<NodeFacts> = {}, ofReport: Partial<ReportedRing> = {}): NodeFacts {
  const report = reportedRing([reportedFence('10.0.0.1')], { view: VIEW, ...ofReport });
  return { node: 'n1', waiting: [], isFresh: true, whyUnresponsive: undefined, report, ...change };
}

function factsOf(nodes: readonly NodeFacts[], more: Partial<RingFacts> = {}, stages: readonly Stage[] = ['enforce']) {
  const facts = { ring: 'tempo', wallMs: 0, nodes, ...more } as RingFacts;
  return verdictFactsOf(facts, { stages } as StepDecision, {});
}

const codesOf = (...given: Parameters<typeof factsOf>) =>
  factsOf(...given).findings?.flatMap((finding) => (finding ? finding.code : []));

t.test('the leader says why the reports do not cover a ring', async (t) => {
  const [unfenced, idle] = [node({ report: undefined }), node({ isIdle: true })];
  const cases: readonly [string, readonly NodeFacts[], Partial<RingFacts>, readonly string[]][] = [
    ['every node reports', [node(), node()], {}, []],
    ['a node has no fence', [node(), unfenced], {}, ['pods_unreported']],
    ['a pod waits for its fence', [node({ waiting: ['a has no fence yet'] })], {}, ['pods_unreported']],
    ['a node is unresponsive', [node(), node({ whyUnresponsive: 'timed out' })], {}, ['node_silent']],
    ['no node has a fence', [unfenced], {}, ['no_fence']],
    ['all pods have opted out', [unfenced], { hasOptedOut: true }, ['opted_out']],
    ['the same, while a fence still runs', [node()], { hasOptedOut: true }, []],
    ['no app gossips', [idle, idle], {}, ['no_gossip']],
    ['some apps gossip', [idle, node()], {}, []],
  ];
  for (const [what, nodes, more, codes] of cases) t.strictSame(codesOf(nodes, more), codes, what);
});

t.test('fences are too far apart only if a stage lies between them', async (t) => {
  t.strictSame(codesOf([node()], {}, ['label', 'accept']), []);
  t.strictSame(codesOf([node()], {}, ['enforce', 'accept']), ['stages_apart']);
});

t.test('pods that would start before their fence matter only in a ring that filters', async (t) => {
  const unfencedStarts = { pods: [], newPodsProblem: 'the webhook is down' } as never;
  t.strictSame(codesOf([node()], { unfencedStarts }, ['observe']), []);
  t.strictSame(codesOf([node()], { unfencedStarts }, ['accept', 'observe']), ['start_unfenced']);
});

t.test('the leader has not heard from all fences if a report is old, or the ring has sidecars', async (t) => {
  const seconds = [node(), node({ isFresh: false }), node({}, { otherStages: ['enforce'] })];
  t.strictSame(
    seconds.map((second) => factsOf([node(), second]).hasUnobservedFences),
    [false, true, true],
  );
});

t.test('a merge that only the other ring or an earlier leader has seen counts too', async (t) => {
  const ofLoki = reportedRing([], { ring: 'loki', view: { ...VIEW, merges: [{ ring: 'tempo', ...SPAN }] } });
  const mirrored = mirrorMerges([ofLoki]);
  t.strictSame([...mirrored.keys()], ['tempo']);
  const before = { merges: [{ ring: 'mimir', ...SPAN }] } as RingFacts['before'];
  t.strictSame(factsOf([node()], { before, mirroredMerges: mirrored.get('tempo') }).merges, [
    { ring: 'mimir', ...SPAN },
    { ring: 'loki', ...SPAN },
  ]);
});

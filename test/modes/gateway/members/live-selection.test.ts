import assert from 'node:assert/strict';
import * as fc from 'fast-check';
import t from 'tap';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { LiveSelection } from '../../../../src/modes/gateway/members/live-selection.ts';
import { type SelectionRow, selectPods } from '../../../../src/modes/gateway/members/selection.ts';
import { type PodOrigin, planPod } from '../../../../src/modes/gateway/plan.ts';
import { EXPLAINED_PROPERTY } from '../../../property.ts';
import { alertmanagerPod, legacyMimirPod, lokiPod, podOf, tempoPod } from '../pods.ts';

const RELEASE = 'app.kubernetes.io/instance';
const CONFIG = 'gateway: { rings: [{ ring: wide.default, admit: { cidrs: [10.0.0.0/8] } }] }';
const settings = parseConfig(CONFIG, 'g.yaml', {}).gateway as GatewayFile;

function plan(pod: Pod, origin: PodOrigin): SelectionRow {
  const planned = planPod({ pod, origin, namespaceAnnotations: {} }, settings);
  return { pod, origin, plan: planned, rings: planned.rings };
}

/** An umbrella chart, a sibling, apps from the table, and a ring whose allowlist may cover one of them. */
const PODS = [
  tempoPod({ name: 'a', labels: { [RELEASE]: 'stack' } }),
  lokiPod({ name: 'b', labels: { [RELEASE]: 'stack' } }),
  lokiPod({ name: 'c', labels: { [RELEASE]: 'stack', 'app.kubernetes.io/part-of': 'nothing' } }),
  tempoPod({ name: 'd', labels: { [RELEASE]: 'wide' } }),
  legacyMimirPod({
    name: 'e',
    namespace: 'metrics',
    labels: { loki_gossip_member: 'true' },
    spec: { containers: [{ name: 'app', ports: [{ name: 'gossip-ring', containerPort: 7946 }] }] },
  }),
  alertmanagerPod({ name: 'f' }),
  tempoPod({ name: 'g', namespace: 'traces' }),
  tempoPod({ name: 'h', namespace: 'traces', status: { phase: 'Failed' } }),
].map(podOf);

const summaryOf = (rows: Iterable<SelectionRow>) =>
  [...rows]
    .map(({ pod, rings, plan }) => `${pod.name} ${rings?.map(({ cluster }) => cluster)} ${plan.skipped?.why}`)
    .sort();

t.test('after any changes of the pods, the selection is the one that a new gateway would make', async (t) => {
  const seen = new Set<string>();
  const property = fc.property(fc.array(fc.subarray(PODS), { maxLength: 6 }), (steps) => {
    const selection = new LiveSelection<SelectionRow>();
    const tracked = new Set<SelectionRow>();
    for (const pods of steps) {
      const { added, removed } = selection.update(pods, { settings, plan }, false);
      for (const row of removed) assert.ok(tracked.delete(row));
      for (const row of added) tracked.add(row);
      const expected = summaryOf(selectPods(pods, settings, plan));
      assert.deepEqual(summaryOf(selection.members()), expected);
      assert.deepEqual(summaryOf(tracked), expected);
      for (const line of expected) seen.add(line);
    }
  });
  await fc.assert(property, EXPLAINED_PROPERTY);
  const resultsOf = (name: string) => [...seen].filter((line) => line.startsWith(`${name} `)).length;
  t.strictSame([resultsOf('b'), resultsOf('e')], [2, 2], 'some plans depended on pods of other apps and releases');
});

t.test("a changed pod costs only its own release's plans", async (t) => {
  const planned: string[] = [];
  const rules = {
    settings,
    plan(pod: Pod, origin: PodOrigin) {
      planned.push(pod.name);
      return plan(pod, origin);
    },
  };
  const selection = new LiveSelection<SelectionRow>();
  selection.update(PODS, rules, false);
  planned.length = 0;
  const changed = PODS.map((pod) => (pod.name === 'g' ? { ...pod, leaving: true } : pod));
  selection.update(changed, rules, false);
  t.strictSame(planned.sort(), ['g', 'h']);
  selection.update(changed, rules, true);
  t.ok(planned.includes('a'), 'unless the rules have changed');
});

/** What `ringfence inject` reads: Kubernetes objects in YAML or JSON. */
import { deepStrictEqual, ok, strictEqual } from 'node:assert';
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { stringify } from 'yaml';
import { oneLine } from '../../../src/base/process/exit.ts';
import { refusalLines, reportLines } from '../../../src/commands/cli/sidecar/report.ts';
import { ManifestError } from '../../../src/modes/sidecar/manifests/documents.ts';
import type { ManifestOptions, RewriteResult } from '../../../src/modes/sidecar/manifests/manifests.ts';
import { APP, KINDS, LABELS, member, OPTIONS, rewrite, workload } from '../../modes/sidecar/pods.ts';
import { assertPrintable } from '../checks.ts';
import { JSON_CHOICES, withOddValues } from '../json.ts';
import { defineTarget, NO_YES } from '../target.ts';

/** Undefined for a refusal. Any other error is a finding. */
function rewritten(text: string, options: ManifestOptions): RewriteResult | undefined {
  try {
    const result = rewrite(text, options);
    const unfit = result.outcomes.filter(({ action }) => action === 'unfit');
    assertPrintable([...reportLines(result, options), ...refusalLines(unfit)].join('\n'));
    return result;
  } catch (error) {
    if (!(error instanceof ManifestError)) throw error;
    assertPrintable(oneLine(error.message));
    return undefined;
  }
}

const SETTINGS = [
  { 'app-port': '7947', sends: 'own', takes: 'own', stage: 'enforce', 'admit-cidrs': '10.0.0.0/8' },
  { 'config-map': 'fence', port: '7946,8301', secret: 'keys', 'token-secret': 'token', 'cpu-limit': '1' },
];

function objectSeeds(): unknown[] {
  const service = {
    apiVersion: 'v1',
    kind: 'Service',
    metadata: { name: 'gossip', namespace: 'traces' },
    spec: { clusterIP: 'None', selector: LABELS, ports: [{ port: 7946, targetPort: 'http-memberlist' }] },
  };
  const policy = {
    apiVersion: 'networking.k8s.io/v1',
    kind: 'NetworkPolicy',
    metadata: { name: 'only-gossip' },
    spec: { podSelector: { matchLabels: LABELS }, ingress: [{ ports: [{ port: 7946 }] }] },
  };
  const namespace = { apiVersion: 'v1', kind: 'Namespace', metadata: { name: 'traces', labels: { a: 'b' } } };
  const annotated = member(
    { inject: 'enabled', cluster: 'ring', stage: 'auto', 'admit-dns': 'ring' },
    {
      serviceAccountName: 'tempo',
      securityContext: { runAsUser: 10_001 },
      initContainers: [{ name: 'first', args: ['-memberlist.join=dns+gossip:7946'] }],
      containers: [{ ...APP, env: [{ name: 'A', value: 'b' }], readinessProbe: { httpGet: { port: 3200 } } }],
      volumes: [{ name: 'data', emptyDir: {} }],
    },
  );
  const inTraces = workload(member(), 'StatefulSet', { name: 'one', namespace: 'traces' });
  return [
    ...KINDS.map((kind) => workload(member(), kind)),
    workload(annotated),
    ...SETTINGS.map((settings) => workload(member(settings))),
    { apiVersion: 'v1', kind: 'List', items: [inTraces, service, policy, namespace] },
  ];
}

function textSeeds(): string[] {
  const charts = join(import.meta.dirname, '..', '..', 'fixtures', 'charts');
  const plain = stringify(workload());
  const shared = { ...member(), metadata: { labels: LABELS } };
  const flow = stringify(workload(), { collectionStyle: 'flow' });
  const aliased = stringify({ apiVersion: 'v1', kind: 'List', items: [workload(shared), workload(shared, 'Job')] });
  return [
    ...readdirSync(charts).map((name) => readFileSync(join(charts, name), 'utf8')),
    `# one\n---\n${plain}...\n---\n${plain.replace('one', 'two').replaceAll('\n', ' # why\r\n')}`,
    flow,
    aliased,
    ...[plain, flow, aliased].map((text) => rewrite(text, { admitPods: true }).text),
  ];
}

export const target = defineTarget({
  choices: { all: NO_YES, plainContainer: NO_YES, netAdmin: NO_YES, admitPods: NO_YES, ...JSON_CHOICES },
  quickRuns: 60,
  seeds: () => [...objectSeeds().map((object) => JSON.stringify(object)), ...textSeeds()].map((text) => [text]),
  run(body, { all, plainContainer, netAdmin, admitPods, ...odd }) {
    const text = withOddValues(body.toString(), odd);
    const options = { ...OPTIONS, all, plainContainer, netAdmin, admitPods };
    const first = rewritten(text, options);
    if (first === undefined) return;
    const actions = new Set(first.outcomes.map(({ action }) => action));
    if (!actions.has('injected')) {
      rewritten(text, { ...OPTIONS, uninject: true });
      return;
    }
    strictEqual(rewritten(first.text, options)?.text, first.text, 'a second injection changes nothing');
    const removed = rewritten(first.text, { ...OPTIONS, uninject: true });
    ok(removed !== undefined, 'what was injected can be removed');
    if (actions.size > 1) return;
    deepStrictEqual(
      removed.outcomes.map(({ pod }) => pod),
      first.outcomes.map(({ workload: { original } }) => original),
    );
  },
});

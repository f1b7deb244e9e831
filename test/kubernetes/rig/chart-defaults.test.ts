/** The defaults that the templates choose: the stage, the wait, its timeout, and where the webhook runs. */
import { execFileSync } from 'node:child_process';
import t from 'tap';
import { parse } from 'yaml';
import { requireTools } from '../../lab/tools.ts';
import { lacks, matches } from '../../matches.ts';
import { CHART, helm, type KubernetesObject, renderChart } from './tools.ts';

const skip = requireTools(['go', 'k8s.io modules']);
const MODES: Readonly<Record<string, string>> = { '/await-gateway': 'true', '/await-gateway/auto': 'auto' };
const SERVICE = 'ringfence-await.fences.svc';

function installed(values: object, ...flags: readonly string[]): object {
  const { find } = renderChart(values, '-n', 'fences', ...flags);
  const entries: KubernetesObject[] = find('MutatingWebhookConfiguration')?.webhooks ?? [];
  const entry = entries.find(({ name }) => name === 'await-gateway.ringfence.dev');
  const variables: KubernetesObject[] = find('Deployment')?.spec.template.spec.containers[0].env ?? [];
  const variable = (name: string) => variables.find((one) => one.name === name)?.value;
  return {
    stage: parse(find('ConfigMap', 'ringfence').data['ringfence.yaml']).gateway.stage,
    wait: entry && MODES[entry.clientConfig.service.path],
    service: variable('RINGFENCE_AWAIT_SERVICE'),
    hasService: find('Service', 'ringfence-await') !== undefined,
    timeout: variable('RINGFENCE_AWAIT_TIMEOUT'),
  };
}

function notesOf(values: object): string {
  const options = { encoding: 'utf8', input: JSON.stringify(values) } as const;
  const text = execFileSync(helm(), ['install', 'ringfence', CHART, '--dry-run=client', '--values', '-'], options);
  return text.split('\nNOTES:\n')[1] as string;
}

const DEFAULTS = { stage: 'auto', wait: 'auto', service: SERVICE, hasService: true, timeout: undefined };
const WITHOUT_WAIT = { stage: 'accept', wait: undefined, service: undefined, hasService: false, timeout: undefined };

t.test('by default, rings advance and pods wait without a timeout', { skip }, async (t) => {
  t.strictSame(installed({}), DEFAULTS);
  t.strictSame(installed({}, '--is-upgrade'), DEFAULTS);
  const preferred = { nodeAffinity: { preferredDuringSchedulingIgnoredDuringExecution: [{ weight: 1 }] } };
  const tolerations = [{ key: 'a', operator: 'Exists' }, { operator: 'Exists' }];
  t.strictSame(installed({ image: { pullPolicy: 'Never' }, affinity: preferred, tolerations }), DEFAULTS);
  lacks(t, notesOf({}), /DEFAULT STAGE|DO NOT WAIT/);
  const render = () => execFileSync(helm(), ['template', 'ringfence', CHART], { encoding: 'utf8' });
  t.equal(render(), render(), 'every render is the same');
});

t.test('explicit values keep their meaning', { skip }, async (t) => {
  t.strictSame(installed({ gateway: { stage: 'observe' } }), { ...DEFAULTS, stage: 'observe' });
  t.strictSame(installed({ gateway: { stage: 'manual' } }), { ...DEFAULTS, stage: undefined });
  t.strictSame(installed({ webhook: { awaitGateway: true, awaitTimeout: '3m' } }), {
    ...DEFAULTS,
    wait: 'true',
    timeout: '3m',
  });
  t.strictSame(installed({ gateway: { stage: 'auto' }, webhook: { awaitGateway: false } }), {
    ...WITHOUT_WAIT,
    stage: 'auto',
  });
  t.strictSame(installed({ rbac: { create: false }, webhook: { awaitGateway: 'auto' } }), DEFAULTS);
  t.throws(() => installed({ gateway: { rings: [{ ring: 'a.b', stage: 'manual' }] } }), /gateway\/rings\/0\/stage/);
  t.throws(() => installed({ webhook: { awaitGateway: 'auto' } }, '--kube-version=1.27.0'), /needs Kubernetes 1.28/);
});

t.test('without the wait, the default stage is accept', { skip }, async (t) => {
  t.strictSame(installed({}, '--kube-version=1.27.0'), WITHOUT_WAIT);
  t.strictSame(installed({ webhook: { enabled: true, awaitGateway: false } }), { ...WITHOUT_WAIT, service: SERVICE });
  for (const values of [{ rbac: { create: false } }, { serviceAccount: { create: false } }]) {
    t.strictSame(installed(values), WITHOUT_WAIT);
    matches(t, notesOf(values), /DEFAULT STAGE IS accept.*do not wait.*DO NOT WAIT.*RBAC permissions of its own/s);
  }
});

t.test('if the values exclude nodes, the default stage is accept, and the wait has a timeout', { skip }, async (t) => {
  const nodeSelectorTerms = [{ matchExpressions: [{ key: 'pool', operator: 'Exists' }] }];
  for (const values of [
    { nodeSelector: { 'kubernetes.io/arch': 'amd64' } },
    { affinity: { nodeAffinity: { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms } } } },
    { tolerations: [] },
    { tolerations: [{ operator: 'Exists', effect: 'NoSchedule' }] },
  ]) {
    t.strictSame(installed(values), { ...DEFAULTS, stage: 'accept', timeout: '10m' }, JSON.stringify(values));
    matches(t, notesOf(values), new RegExp(`DEFAULT STAGE IS accept.*\`${Object.keys(values)}\``));
  }
});

t.test("the webhook tolerates the gateways' named taints, but never a cordoned or failed node", { skip }, async (t) => {
  const keysOf = (values: object): readonly unknown[] =>
    renderChart(values)
      .find('Deployment')
      .spec.template.spec.tolerations.map(({ key }: KubernetesObject) => key);
  const tolerations = [undefined, 'dedicated', 'node.kubernetes.io/unschedulable'].map((key) => ({
    key,
    operator: 'Exists',
  }));
  const usual = keysOf({});
  t.ok(usual.includes('CriticalAddonsOnly') && !usual.includes(undefined));
  t.strictSame(keysOf({ tolerations }), [...usual, 'dedicated']);
  t.strictSame(keysOf({ tolerations, webhook: { tolerations: [{ key: 'own', operator: 'Exists' }] } }), ['own']);
});

t.test('only a webhook that was asked for requests capacity', { skip }, async (t) => {
  const resourcesOf = (webhook: object) =>
    renderChart({ webhook }).find('Deployment').spec.template.spec.containers[0].resources;
  const limits = { memory: '512Mi' };
  t.strictSame(resourcesOf({}), { requests: { cpu: '0', memory: '0' }, limits });
  t.strictSame(resourcesOf({ enabled: true, resources: { requests: { cpu: '1' } } }), {
    requests: { cpu: '1', memory: '96Mi' },
    limits,
  });
});

t.test('an image that cannot create a certificate is refused', { skip }, async (t) => {
  t.throws(() => renderChart({ image: { tag: '0.4.0' } }), /image.tag=0.4.0 is too old/);
  t.doesNotThrow(() => renderChart({ image: { tag: '0.4.0' }, webhook: { certManager: { enabled: true } } }));
  t.doesNotThrow(() => renderChart({ image: { tag: '0.10.0' } }));
});

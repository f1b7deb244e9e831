/** What real Helm and kustomize make of the chart's values, without a cluster. */
import { execFileSync } from 'node:child_process';
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { parse, parseAllDocuments } from 'yaml';
import { requireTools } from '../../lab/tools.ts';
import { containing, lacks, matches } from '../../matches.ts';
import { CHART, helm, type KubernetesObject, kustomize, renderChart, renderWithHook } from './tools.ts';

const skip = requireTools(['go', 'k8s.io modules']);

const gatewayPod = (values: object): KubernetesObject =>
  renderChart(values).find('DaemonSet', 'ringfence').spec.template;
const objectsOf = (program: string, ...args: readonly string[]): readonly KubernetesObject[] =>
  parseAllDocuments(execFileSync(program, args, { encoding: 'utf8' })).map((one) => one.toJS());

t.test('only a setting that needs a restart replaces pods', { skip }, async (t) => {
  const live = { stage: 'label', admit: { cidrs: ['10.0.0.0/8'] }, limits: { pushPullNodes: 500 }, quarantine: false };
  const gateway = { ...live, rings: [{ ring: 'loki.logs', ...live }] };
  const plain = gatewayPod({});
  t.strictSame(gatewayPod({ gateway, log: { level: 'debug' } }), plain);
  const webhook = { enabled: true };
  const { find } = renderChart({ gateway, webhook });
  t.strictSame(parse(find('ConfigMap').data['ringfence.yaml']).gateway, gateway, 'the file has the live settings');
  t.strictSame(find('Deployment'), renderChart({ webhook }).find('Deployment'), 'the webhook stays too');

  const renamed = { ring: 'loki.logs', cluster: 'logs' };
  for (const fixed of [{ limits: { settle: '3s' } }, { namespaces: ['logs'] }, { rings: [renamed] }])
    t.strictNotSame(gatewayPod({ gateway: fixed }), plain, JSON.stringify(fixed));
  t.strictSame(
    gatewayPod({ gateway: { rings: [...gateway.rings, { ...renamed, ...live }] } }),
    gatewayPod({ gateway: { rings: [renamed] } }),
  );
});

t.test("with kustomize, a user's own file replaces no pod", { skip }, async (t) => {
  const generator = { name: 'ringfence', namespace: 'ringfence', behavior: 'replace', files: ['ringfence.yaml'] };
  const folder = t.testdir({
    'kustomization.yaml': JSON.stringify({ resources: ['base'], configMapGenerator: [generator] }),
    'ringfence.yaml': 'gateway: { stage: observe }',
  });
  cpSync(join(CHART, '..', 'kustomize'), join(folder, 'base'), { recursive: true });
  const find = (path: string, kind: string) => objectsOf(kustomize(), 'build', path).find((one) => one.kind === kind);
  matches(t, find(folder, 'ConfigMap').data['ringfence.yaml'], /observe/);
  t.strictSame(find(folder, 'DaemonSet'), find(join(folder, 'base'), 'DaemonSet'));
});

t.test('the priority class', { skip }, async (t) => {
  const { find } = renderChart({});
  const own = find('PriorityClass');
  matches(t, own, { value: 1e9, preemptionPolicy: 'Never' });
  t.equal(find('DaemonSet', 'ringfence').spec.template.spec.priorityClassName, own.metadata.name);
  t.equal(renderWithHook({}).find('Job').spec.template.spec.priorityClassName, undefined, 'Helm has deleted the class');
  for (const priorityClassName of ['', 'system-node-critical']) {
    const written = renderChart({ priorityClassName });
    t.equal(written.find('DaemonSet', 'ringfence').spec.template.spec.priorityClassName, priorityClassName);
    t.equal(written.find('PriorityClass'), undefined);
  }
});

const MOUNTED = {
  extraVolumes: [{ name: 'gossip', secret: { secretName: 'gossip' } }],
  extraVolumeMounts: [{ name: 'gossip', mountPath: '/keys/' }],
};

t.test('the values of pods', { skip }, async (t) => {
  const digest = `sha256:${'a'.repeat(64)}`;
  const terms = ['a', 'b'].map((key) => ({ matchExpressions: [{ key, operator: 'Exists' }] }));
  const podAntiAffinity = { requiredDuringSchedulingIgnoredDuringExecution: [{ topologyKey: 'zone' }] };
  const nodeAffinity = { requiredDuringSchedulingIgnoredDuringExecution: { nodeSelectorTerms: terms } };
  const extraEnv = [{ name: 'TZ', value: 'UTC' }];
  const { find } = renderWithHook({
    ...{ ...MOUNTED, extraEnv, image: { digest }, affinity: { nodeAffinity, podAntiAffinity } },
    podLabels: { team: 'true', 'sidecar.istio.io/inject': 'false' },
    podAnnotations: { note: 'a: {{ b }}\nc' },
  });
  const workloads = [find('DaemonSet', 'ringfence'), find('Job')];
  const [gateway, ...hooks] = workloads.map(({ spec }) => spec.template);
  for (const { metadata, spec } of [gateway, ...hooks]) {
    matches(t, metadata, {
      labels: { team: 'true', 'sidecar.istio.io/inject': 'false', 'istio.io/dataplane-mode': 'none' },
      annotations: { note: 'a: {{ b }}\nc', 'linkerd.io/inject': 'disabled' },
    });
    t.equal(spec.containers[0].image, `ringfence@${digest}`);
    matches(
      t,
      spec.affinity.nodeAffinity.requiredDuringSchedulingIgnoredDuringExecution.nodeSelectorTerms,
      ['a', 'b'].map((key) => ({
        matchExpressions: [{ key }, { values: ['fargate'] }, { values: ['virtual-kubelet'] }],
      })),
    );
  }
  t.strictSame(gateway.spec.affinity.podAntiAffinity, podAntiAffinity);
  for (const { spec } of hooks)
    t.equal(spec.affinity.podAntiAffinity, undefined, 'no pod stands in the way of a removal');
  const [{ env, volumeMounts }] = gateway.spec.containers;
  t.strictSame(
    [env, volumeMounts, gateway.spec.volumes].map((list) => list.slice(-1)),
    [extraEnv, MOUNTED.extraVolumeMounts, MOUNTED.extraVolumes],
  );
});

t.test('a wrong value is refused by its name', { skip }, async (t) => {
  const refused = (values: object, words: string) => t.throws(() => renderChart(values), containing(words), words);
  refused({ image: { digest: 'abc' } }, 'image/digest');
  refused({ podLabels: { team: 1 } }, 'podLabels/team');
  refused({ podLabels: { 'app.kubernetes.io/name': 'x' } }, 'podLabels may not change "app.kubernetes.io/name"');
  refused({ podAnnotations: { 'linkerd.io/inject': 'enabled' } }, 'podAnnotations may not change "linkerd.io/inject"');
  refused({ affinity: { nodeAfinity: {} } }, 'nodeAfinity');
  refused({ extraVolumeMounts: MOUNTED.extraVolumeMounts }, 'no volume "gossip"');
  refused({ fullnameOverride: 'A b' }, 'fullnameOverride');
  refused({ enabled: false }, 'enabled=false');
  const [{ env, volumeMounts }] = gatewayPod({}).spec.containers;
  for (const { name } of env) refused({ extraEnv: [{ name }] }, `already has a variable "${name}"`);
  for (const { name, mountPath } of volumeMounts) {
    refused({ extraVolumes: [{ name }] }, `already has a volume "${name}"`);
    refused({ extraVolumeMounts: [{ name, mountPath }] }, `already has a mount at "${mountPath}"`);
  }
});

t.test('the notes name a key or certificate that no mount provides', { skip }, async (t) => {
  const notesOf = (gateway: object) =>
    execFileSync(helm(), ['install', 'ringfence', CHART, '--dry-run=client', '--values', '-'], {
      encoding: 'utf8',
      input: JSON.stringify({ ...MOUNTED, gateway }),
    }).split('\nNOTES:\n')[1] as string;
  lacks(t, notesOf({ encryption: { keyFiles: ['/keys/a'] }, tls: { caFile: '' } }), /NO MOUNT/);
  const rings = [{ ring: 'loki.logs', tls: { certFile: '/keys/crt', caFile: '/ca' } }];
  t.strictSame(notesOf({ encryption: { keyFiles: ['/keys2/a'] }, rings }).match(/gateway\.\S+: .*/g), [
    'gateway.encryption.keyFiles: "/keys2/a"',
    'gateway.rings[loki.logs].tls.caFile: "/ca"',
  ]);
});

t.test('as a subchart', { skip }, async (t) => {
  const dependencies = [{ name: 'ringfence', version: '*', alias: 'fence', condition: 'fence.enabled' }];
  const on = { enabled: true };
  const fence = { ...on, fullnameOverride: 'fence', webhook: on, podMonitor: on, alerts: on, networkPolicy: on };
  const folder = t.testdir({
    'Chart.yaml': JSON.stringify({ apiVersion: 'v2', name: 'parent', version: '1.0.0', dependencies }),
    'values.yaml': JSON.stringify({ global: { region: 'north' }, fence }),
  });
  cpSync(CHART, join(folder, 'charts', 'ringfence'), { recursive: true });
  const render = (...flags: readonly string[]) => objectsOf(helm(), 'template', 'umbrella', folder, ...flags);
  const objects = render('--api-versions', 'security.openshift.io/v1');
  t.equal(JSON.stringify(objects).match(/[^{]*umbrella[^}]*/g), null, "no object has the parent's name");
  t.strictSame(render('--set', 'fence.enabled=false'), []);
});

t.test('NetworkPolicies', { skip }, async (t) => {
  const policiesOf = (networkPolicy: object) => {
    const { find } = renderWithHook({ networkPolicy, webhook: { awaitGateway: true } });
    const names = ['', '-webhook', '-allow', '-uninstall', '-webhook-allow'];
    return names.flatMap((suffix) => find('NetworkPolicy', `ringfence${suffix}`) ?? []);
  };
  t.strictSame(
    policiesOf({ enabled: true }).map(({ spec }) => spec.policyTypes),
    [['Ingress'], ['Ingress']],
    '`enabled` restricts no egress',
  );
  const byDefault = policiesOf({ defaultDeny: true });
  t.strictSame(
    byDefault.map(({ spec }) => spec.egress[0]),
    Array(3).fill({ ports: [{ port: 443 }, { port: 6443 }] }),
  );
  t.strictSame(
    byDefault[0].spec.egress[1],
    { ports: [{ port: 9746 }] },
    "the gateways' egress selects no pods, so pod changes do not update it",
  );
  const to = [{ ipBlock: { cidr: '10.0.0.0/28' } }];
  const from = [{ namespaceSelector: { matchLabels: { name: 'monitoring' } } }];
  const narrowed = policiesOf({ defaultDeny: true, from, apiServer: { to, ports: [8443] } });
  t.strictSame(
    narrowed.map(({ spec }) => spec.egress[0]),
    Array(3).fill({ ports: [{ port: 8443 }], to }),
  );
  const scrapers = narrowed.flatMap(({ spec }) => spec.ingress?.at(-1).from.at(-1) ?? []);
  t.strictSame(scrapers, [...from, ...from], 'the peers in `from` reach the gateways and the webhook');
});

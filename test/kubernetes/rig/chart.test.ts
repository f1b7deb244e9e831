/** The chart with real Helm on a real API server: installed, changed in every value, and removed. */

import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { parse } from 'yaml';
import { renderBase } from '../../../scripts/kustomize-base.ts';
import { RING_KIND, ringsPath } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { offServiceOf } from '../../../src/inputs/kubernetes/off-switch.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { lacks, matches } from '../../matches.ts';
import { until } from '../../netns/transparent-kit.ts';
import { startApiServer } from './api-server.ts';
import { startContainer } from './container.ts';
import { moduleFolder } from './go-program.ts';
import { openImage } from './image.ts';
import { addNode, EXITED, runRemovers, startKubelets } from './kubelet.ts';
import { CHART, helm, type KubernetesObject, renderChart, renderWithHook } from './tools.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'k8s.io modules', 'buildah']);
const CRDS = 'example/prometheus-operator-crd';
const OPERATOR = 'github.com/prometheus-operator/prometheus-operator@v0.93.0';
const NODES = ['n1', 'n2'];

/** Every value, and none as it is by default. */
const VALUES = {
  gateway: { stage: 'auto', namespaces: ['traces'], rings: [{ ring: 'loki.logs', stage: 'observe' }] },
  webhook: { enabled: true, replicas: 3, port: 10250, tolerations: [{ key: 'system', operator: 'Exists' }] },
  log: { level: 'debug' },
  image: { repository: 'registry.example/ringfence', tag: 'next', pullPolicy: 'Always' },
  imagePullSecrets: [{ name: 'registry' }],
  writeToken: { secret: 'ringfence-token', key: 'write' },
  resources: { requests: { cpu: '100m', memory: '200Mi' }, limits: { memory: '2Gi' } },
  nodeSelector: { 'kubernetes.io/os': 'linux', ring: 'yes' },
  tolerations: [{ key: 'ring', operator: 'Exists' }],
  priorityClassName: 'system-cluster-critical',
  podMonitor: { enabled: true, interval: '10s', labels: { release: 'prometheus' } },
  dashboard: { enabled: true, namespace: 'monitoring', labels: { team: 'sre' }, annotations: { folder: 'Rings' } },
  alerts: {
    enabled: true,
    kind: 'PrometheusRule',
    namespace: 'monitoring',
    labels: { release: 'prometheus' },
    docsUrl: 'https://git.example/manual/',
  },
  networkPolicy: { enabled: true, from: [{ namespaceSelector: { matchLabels: { name: 'monitoring' } } }] },
};

const deployed = (name: string): string => readFileSync(join(CHART, '..', name), 'utf8');

/** The chart turns the commands in the alerts into kubectl commands. */
const withoutCommands = (rules: string): string =>
  rules.replace(/`(kubectl exec|ringfence) [^`]*`( (in|on) tha?[te] [\w' ]*?(gateway(?! on)|node))?/g, 'COMMAND');

t.test('by default the alerts are a ConfigMap with the rule file', { skip }, async (t) => {
  const { data } = renderChart({ alerts: { enabled: true } }).find('ConfigMap', 'ringfence-alerts');
  t.strictSame(Object.keys(data), ['ringfence-alerts.yaml']);
  t.equal(withoutCommands(data['ringfence-alerts.yaml']), withoutCommands(deployed('alerts.yaml')));
  matches(
    t,
    data['ringfence-alerts.yaml'],
    /Run `kubectl exec -n \S+ ds\/ringfence -- ringfence status --fleet` to see/,
  );
  lacks(t, data['ringfence-alerts.yaml'], /`ringfence (status|rejoin)/);
  const short = renderChart({ alerts: { enabled: true, set: 'short' } }).find('ConfigMap', 'ringfence-alerts');
  t.equal(withoutCommands(short.data['ringfence-alerts.yaml']), withoutCommands(deployed('alerts-short.yaml')));
  t.throws(() => renderChart({ alerts: { docsUrl: 'wiki/ringfence' } }), /alerts\/docsUrl/);
});

t.test('what the platforms of docs/install/platforms.md need', { skip }, async (t) => {
  const podOf = (daemonSet: KubernetesObject) => daemonSet.spec.template.spec;
  const netnsOf = (daemonSet: KubernetesObject) =>
    podOf(daemonSet).volumes.find(({ name }: KubernetesObject) => name === 'netns').hostPath;
  const plain = renderChart({});
  const gateways = plain.find('DaemonSet', 'ringfence');
  t.strictSame(netnsOf(gateways), { path: '/var/run/netns', type: 'DirectoryOrCreate' }, 'a fresh containerd node');
  t.strictSame(podOf(gateways).initContainers[0].securityContext.seLinuxOptions, { type: 'spc_t' }, 'SELinux');

  t.test('k3d, where /var/run is not a link to /run', async (t) => {
    const { annotations } = plain.find('ClusterRoleBinding', 'ringfence').metadata;
    t.equal(annotations['ringfence.dev/netns-dir'], '/var/run/netns', 'for kubectl ringfence off');
  });

  t.test('Docker', async (t) => {
    const path = '/run/docker/netns';
    const { find } = renderWithHook({ netnsDir: path });
    t.equal(netnsOf(find('DaemonSet', 'ringfence')).path, path);
    const { env } = podOf(find('Job')).containers[0];
    t.equal(env.find(({ name }: KubernetesObject) => name === 'NETNS_DIR').value, path);
    t.throws(() => renderChart({ netnsDir: 'netns' }), /netnsDir/);
  });

  t.test('GKE', async (t) => {
    const classesOf = (values: object) =>
      renderChart(values).find('ResourceQuota')?.spec.scopeSelector.matchExpressions[0].values;
    const webhook = { enabled: true, priorityClassName: 'system-cluster-critical' };
    t.strictSame(classesOf({ webhook, priorityClassName: 'system-node-critical' }), [
      'system-node-critical',
      'system-cluster-critical',
    ]);
    t.equal(classesOf({}), undefined);
    t.equal(classesOf({ priorityClassName: 'high' }), undefined);
    t.equal(classesOf({ gateway: { enabled: false }, webhook: { enabled: true } }), undefined);
  });

  t.test('AKS', async (t) => {
    for (const enabled of [false, true]) {
      const { find } = renderChart({ webhook: { enabled: true, awaitGateway: true, certManager: { enabled } } });
      const { metadata, webhooks } = find('MutatingWebhookConfiguration');
      t.equal(metadata.annotations['admissions.enforcer/disabled'], 'true');
      t.equal('cert-manager.io/inject-ca-from' in metadata.annotations, enabled);
      for (const { name, namespaceSelector } of webhooks) {
        const [{ operator, values }] = namespaceSelector.matchExpressions;
        t.ok(operator === 'NotIn' && values.includes('kube-system'), `${name} excludes kube-system itself`);
      }
    }
  });

  t.test('OpenShift', async (t) => {
    t.equal(plain.find('Role', 'ringfence-scc'), undefined, 'other clusters get no SCC');
    const { find } = renderWithHook({ webhook: { enabled: true } }, '--api-versions', 'security.openshift.io/v1');
    matches(t, find('Role', 'ringfence-uninstall').rules.at(-1), { verbs: ['use'], resourceNames: ['privileged'] });
    for (const [workload, constraint] of [
      [find('DaemonSet', 'ringfence'), 'privileged'],
      [find('Deployment'), 'nonroot-v2'],
    ]) {
      const account = podOf(workload).serviceAccountName;
      const { subjects, roleRef } = find('RoleBinding', `${account}-scc`);
      matches(t, subjects, [{ name: account }]);
      matches(t, find('Role', roleRef.name).rules, [{ verbs: ['use'], resourceNames: [constraint] }]);
    }
  });
});

t.test('the kustomize base is what the chart makes: npm run kustomize', { skip }, async (t) => {
  for (const [name, text] of Object.entries(renderBase(helm()))) {
    t.equal(readFileSync(join(CHART, '..', 'kustomize', name), 'utf8'), text, name);
  }
});

t.test('the chart on an API server', { skip }, async (t) => {
  const server = await startApiServer(t);
  const folder = mkdtempSync(join(tmpdir(), 'ringfence-helm-'));
  t.teardown(() => rmSync(folder, { recursive: true, force: true }));
  const env = { PATH: process.env['PATH'], HOME: folder, KUBECONFIG: server.kubeconfig };
  const run = (...args: readonly string[]) =>
    new Promise<{ ok: boolean; output: string }>((resolve) => {
      execFile(helm(), args, { env }, (error, stdout, stderr) =>
        resolve({ ok: error === null, output: stdout + stderr }),
      );
    });
  const get = (path: string) => server.call('GET', path) as Promise<KubernetesObject>;
  for (const name of NODES) await addNode(server, name);
  // Neither gateways nor removers get a pod for these, and an uninstall does not wait for them.
  for (const [key, name] of Object.entries({ 'eks.amazonaws.com/compute-type': 'fargate', type: 'virtual-kubelet' })) {
    await addNode(server, name, { labels: { [key]: name } });
  }
  const addNamespace = (name: string, level: string) =>
    server.call('POST', '/api/v1/namespaces', {
      metadata: { name, labels: { 'pod-security.kubernetes.io/enforce': level } },
    });
  await addNamespace('ringfence', 'privileged');

  t.test('it names what the namespace lacks', async (t) => {
    await addNamespace('strict', 'baseline');
    const { ok, output } = await run('install', 'strict', CHART, '-n', 'strict');
    t.ok(ok, output);
    matches(t, output, /ITS LEVEL IS baseline: NO GATEWAY CAN START/);
    t.ok((await run('uninstall', 'strict', '-n', 'strict', '--no-hooks')).ok);
  });

  t.test('like GKE, this server refuses a critical pod in a namespace without a quota', async (t) => {
    const spec = { priorityClassName: 'system-node-critical', containers: [{ name: 'app', image: 'app' }] };
    const create = () => server.call('POST', '/api/v1/namespaces/default/pods', { metadata: { name: 'app' }, spec });
    await t.rejects(create, /insufficient quota to match these scopes/);
  });

  t.test('a mistake is refused before anything is there', async (t) => {
    const { ok, output } = await run('install', 'ringfence', CHART, '-n', 'ringfence', '--set', 'gateway.stage=on');
    t.notOk(ok);
    matches(t, output, /'\/gateway\/stage': value must be one of 'observe', 'accept'/);
  });

  t.test('installed, and changed in every value', async (t) => {
    const installed = await run('install', 'ringfence', CHART, '-n', 'ringfence');
    t.ok(installed.ok, installed.output);
    lacks(t, installed.output, /NO GATEWAY/);
    const pods = async () =>
      (await get('/api/v1/namespaces/ringfence/pods?labelSelector=app.kubernetes.io/name=ringfence')).items;
    await until('a pod for each node', async () => (await pods()).length >= NODES.length);
    const wanted = async () =>
      (await get('/apis/apps/v1/namespaces/ringfence/daemonsets/ringfence')).status.desiredNumberScheduled;
    await until('the DaemonSet has counted its nodes', async () => (await wanted()) > 0);
    t.equal(await wanted(), NODES.length);
    const renamed = await run('upgrade', 'ringfence', CHART, '-n', 'ringfence', '--set', 'fullnameOverride=other');
    matches(t, renamed, { ok: false, output: /fullnameOverride must stay "ringfence"/ });

    for (const kind of ['podmonitors', 'prometheusrules']) {
      const crd = parse(readFileSync(join(moduleFolder(OPERATOR), CRDS, `monitoring.coreos.com_${kind}.yaml`), 'utf8'));
      await server.call('POST', '/apis/apiextensions.k8s.io/v1/customresourcedefinitions', crd);
      await until('the CRD', () =>
        get(`/apis/monitoring.coreos.com/v1/${kind}`).then(
          () => true,
          () => false,
        ),
      );
    }
    await addNamespace('monitoring', 'baseline');
    const file = join(folder, 'values.json');
    writeFileSync(file, JSON.stringify(VALUES));
    const defaults = parse(readFileSync(join(CHART, 'values.yaml'), 'utf8'));
    t.strictSame(
      Object.keys(defaults).filter((name) => !(name in VALUES)),
      [],
    );
    const changed = await run('upgrade', 'ringfence', CHART, '-n', 'ringfence', '--values', file);
    t.ok(changed.ok, changed.output);

    const { template } = (await get('/apis/apps/v1/namespaces/ringfence/daemonsets/ringfence')).spec;
    const { priorityClassName, nodeSelector, tolerations, imagePullSecrets } = template.spec;
    const { priorityClassName: priority, ...same } = VALUES;
    matches(t, same, { nodeSelector, tolerations, imagePullSecrets });
    t.equal(priorityClassName, priority);
    const [gateway] = template.spec.containers;
    matches(t, gateway, {
      image: 'registry.example/ringfence:next',
      imagePullPolicy: 'Always',
      resources: VALUES.resources,
    });
    matches(t, gateway.env[1].valueFrom.secretKeyRef, { name: 'ringfence-token', key: 'write' });
    const config = parse((await get('/api/v1/namespaces/ringfence/configmaps/ringfence')).data['ringfence.yaml']);
    matches(t, config, { gateway: VALUES.gateway, log: VALUES.log, admin: { writeToken: /RINGFENCE_TOKEN/ } });
    const monitor = await get('/apis/monitoring.coreos.com/v1/namespaces/ringfence/podmonitors/ringfence');
    matches(t, monitor, {
      metadata: { labels: { release: 'prometheus' } },
      spec: { podMetricsEndpoints: [{ interval: '10s' }] },
    });
    const dashboard = await get('/api/v1/namespaces/monitoring/configmaps/ringfence-dashboard');
    matches(t, dashboard.metadata, {
      labels: { grafana_dashboard: '1', team: 'sre' },
      annotations: { folder: 'Rings' },
    });
    t.equal(dashboard.data['ringfence.json'], deployed('dashboard.json'));
    const rules = await get('/apis/monitoring.coreos.com/v1/namespaces/monitoring/prometheusrules/ringfence-alerts');
    matches(t, rules.metadata.labels, VALUES.alerts.labels);
    const expected = parse(deployed('alerts.yaml').replaceAll(/(?<=runbook_url: )docs\//g, VALUES.alerts.docsUrl));
    const comparable = (spec: object) => JSON.parse(withoutCommands(JSON.stringify(spec)));
    t.strictSame(comparable(rules.spec), comparable(expected));
    const policy = await get('/apis/networking.k8s.io/v1/namespaces/ringfence/networkpolicies/ringfence');
    matches(t, policy.spec.ingress[0].from[0], VALUES.networkPolicy.from[0]);
    const webhook = await get('/apis/apps/v1/namespaces/ringfence/deployments/ringfence-webhook');
    matches(t, webhook.spec, {
      replicas: 3,
      template: { spec: { imagePullSecrets, tolerations: VALUES.webhook.tolerations } },
    });
    t.ok(webhook.spec.template.spec.containers[0].args.includes('--listen=[::]:10250'));
    t.ok(await get('/apis/monitoring.coreos.com/v1/namespaces/ringfence/podmonitors/ringfence-webhook'));

    const tokens = [];
    for (let i = 0; i < 2; i++) {
      const back = await run('upgrade', 'ringfence', CHART, '-n', 'ringfence', '--reset-values');
      t.ok(back.ok, back.output);
      tokens.push((await get('/api/v1/namespaces/ringfence/secrets/ringfence')).data.token);
    }
    t.equal(tokens[0], tokens[1], 'the token that the chart made stays');
  });

  const image = openImage(t);
  const config = join(folder, 'config');
  mkdirSync(config);
  let runs = 0;
  /** Runs a container of the chart with the credentials that Kubernetes gives it. */
  const runInPod = async (container: KubernetesObject, serviceAccount: string) => {
    const asked = server.call('POST', `/api/v1/namespaces/ringfence/serviceaccounts/${serviceAccount}/token`, {});
    const { token } = ((await asked) as KubernetesObject).status;
    const directory = join(folder, `container-${runs++}`);
    const account = join(directory, 'account');
    mkdirSync(account, { recursive: true });
    writeFileSync(join(account, 'token'), token);
    writeFileSync(join(account, 'ca.crt'), readFileSync(server.settings.caFile ?? ''));
    const volumeMounts = [
      { name: 'account', mountPath: '/var/run/secrets/kubernetes.io/serviceaccount' },
      { name: 'config', mountPath: '/etc/ringfence' },
    ];
    const { hostname, port } = new URL(server.settings.server);
    const own = container.env.map((one: KubernetesObject) => [one.name, one.value ?? '']);
    const more = { KUBERNETES_SERVICE_HOST: hostname, KUBERNETES_SERVICE_PORT: port };
    const env = Object.entries({ ...Object.fromEntries(own), ...more }).map(([name, value]) => ({ name, value }));
    const place = { directory, volumes: { account, config } };
    const running = startContainer(image, { ...container, env, volumeMounts }, place);
    return [await running.exited(), running.lines().join('\n')] as const;
  };

  t.test('a gateway may read what it needs', async (t) => {
    const { data } = await get('/api/v1/namespaces/ringfence/configmaps/ringfence');
    writeFileSync(join(config, 'ringfence.yaml'), data['ringfence.yaml']);
    const { template } = (await get('/apis/apps/v1/namespaces/ringfence/daemonsets/ringfence')).spec;
    const [gateway] = template.spec.containers;
    const args = ['gateway', '--dry-run', '-c', '/etc/ringfence/ringfence.yaml'];
    const [code, output] = await runInPod({ ...gateway, args }, 'ringfence');
    matches(t, output, /No pod in any namespace has the labels/);
    t.equal(code, 0);
  });

  /** Uninstalls with gateways that are ready, and that exit only once the first round has begun elsewhere. */
  const uninstall = async (stateOn: (node: string) => object) => {
    const gateways = '/api/v1/namespaces/ringfence/pods?labelSelector=app.kubernetes.io/name=ringfence';
    let log = '';
    const kubelets = startKubelets(server, 'ringfence', ['n1'], async ({ metadata, spec }) => {
      if (metadata.labels['job-name'] === undefined) return undefined;
      const running = runInPod(spec.containers[0], spec.serviceAccountName);
      await until('a remover on the node without a gateway', () => removers.runs.length > 0);
      await server.call('DELETE', `${gateways}&gracePeriodSeconds=0`);
      const [code, output] = await running;
      log = output;
      return code === 0 ? 'Succeeded' : 'Failed';
    });
    const removers = runRemovers(server, ({ node }) => ({ state: stateOn(node) }));
    try {
      await until('a ready gateway', async () =>
        (await get(gateways)).items.some(({ status }: KubernetesObject) => status.phase === 'Running'),
      );
      const result = await run('uninstall', 'ringfence', '-n', 'ringfence', '--timeout', '2m');
      return { ...result, log, runs: removers.runs.map(({ round, node }) => `${round} ${node}`) };
    } finally {
      await Promise.all([kubelets.stop(), removers.stop()]);
    }
  };

  t.test('an uninstall that misses a node fails, and says how to finish', async (t) => {
    const failed = { terminated: { exitCode: 1, message: 'ringfence: cannot read /run/netns' } };
    const { ok, log, runs } = await uninstall((node) => (node === 'n2' ? failed : EXITED));
    t.notOk(ok);
    matches(t, log, /^FAILED {2}n2: .*cannot read \/run\/netns$/m);
    matches(t, log, /^kubectl ringfence off -n ringfence --release ringfence --image ringfence:\S+$/m);
    t.strictSame(runs, ['allow n2', 'allow n1']);
    // The next test's kubelets would run the failed Job's pod again.
    await server.call('DELETE', '/api/v1/namespaces/ringfence/pods?labelSelector=job-name&gracePeriodSeconds=0');
  });

  t.test('an uninstall cleans every node, and leaves nothing behind', async (t) => {
    const installed = await run('install', 'ringfence', CHART, '-n', 'ringfence');
    t.ok(installed.ok, installed.output);
    await server.call(
      'POST',
      '/api/v1/namespaces/ringfence/services',
      offServiceOf({ namespace: 'ringfence', release: 'ringfence' }),
    );
    for (const [name, spec, release] of [
      ['made', undefined, undefined],
      ['other', undefined, 'other'],
      ['written', { stage: 'accept' }, 'ringfence'],
    ] as const) {
      await server.call('POST', ringsPath('monitoring'), { ...RING_KIND, metadata: { name }, spec });
      const status = { installation: 'lease', release, observedGeneration: 1, conditions: [], verdict: 'Isolated' };
      await server.call('PATCH', `${ringsPath('monitoring')}/${name}/status`, { status });
    }
    const { ok, output, log, runs } = await uninstall(() => EXITED);
    t.ok(ok, `${output}\n${log}`);
    t.strictSame([...runs.slice(0, 2), ...runs.slice(2).sort()], ['allow n2', 'allow n1', 'remove n1', 'remove n2']);
    t.strictSame(
      (await get(ringsPath())).items.map(({ metadata, status }: KubernetesObject) => [metadata.name, status?.verdict]),
      [
        ['other', 'Isolated'],
        ['written', undefined],
      ],
      "a user's spec and another installation's ring are kept",
    );
    const rbac = '/apis/rbac.authorization.k8s.io/v1';
    const paths = [
      ...['services', 'serviceaccounts'].map((kind) => `/api/v1/namespaces/ringfence/${kind}`),
      ...['roles', 'rolebindings'].map((kind) => `${rbac}/namespaces/ringfence/${kind}`),
      ...['clusterroles', 'clusterrolebindings'].map((kind) => `${rbac}/${kind}`),
      '/apis/batch/v1/jobs',
      '/api/v1/pods?labelSelector=ringfence.dev/removal',
    ];
    for (const path of paths) {
      const names = (await get(path)).items.map(({ metadata }: KubernetesObject) => metadata.name);
      t.strictSame(
        names.filter((name: string) => name.startsWith('ringfence')),
        [],
        path,
      );
    }
  });
});

/** The chart with real Helm on a real API server: installed, changed in every value, and removed. */

import { execFile } from 'node:child_process';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { parse } from 'yaml';
import { renderBase } from '../../../scripts/kustomize-base.ts';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import { RING_KIND, ringsPath } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { startAdmin } from '../../../src/report/admin/server.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { lacks, matches } from '../../matches.ts';
import { until } from '../../netns/transparent-kit.ts';
import { startApiServer } from './api-server.ts';
import { startContainer } from './container.ts';
import { moduleFolder } from './go-program.ts';
import { openImage } from './image.ts';
import { addressOf, startKubelets } from './kubelet.ts';
import { CHART, helm, type KubernetesObject, renderChart } from './tools.ts';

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
  t.equal(gateways.metadata.annotations['argocd.argoproj.io/sync-options'], 'Prune=confirm,Delete=confirm', 'Argo CD');

  t.test('k3d, where /var/run is not a link to /run', async (t) => {
    const { annotations } = plain.find('ClusterRoleBinding', 'ringfence').metadata;
    t.equal(annotations['ringfence.dev/netns-dir'], '/var/run/netns', 'for the removal that check prints');
  });

  t.test('Docker', async (t) => {
    const path = '/run/docker/netns';
    const { find } = renderChart({ netnsDir: path });
    for (const name of ['ringfence', 'ringfence-remover']) t.equal(netnsOf(find('DaemonSet', name)).path, path, name);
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
    const { find } = renderChart({ webhook: { enabled: true } }, '--api-versions', 'security.openshift.io/v1');
    for (const [workload, constraint] of [
      [find('DaemonSet', 'ringfence'), 'privileged'],
      [find('DaemonSet', 'ringfence-remover'), 'privileged'],
      [find('Job'), 'privileged'],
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
  for (const name of NODES) {
    await server.call('POST', '/api/v1/nodes', { metadata: { name, labels: { 'kubernetes.io/os': 'linux' } } });
  }
  // Neither gateways nor removers get a pod for these, and an uninstall does not wait for them.
  for (const [key, name] of Object.entries({ 'eks.amazonaws.com/compute-type': 'fargate', type: 'virtual-kubelet' })) {
    await server.call('POST', '/api/v1/nodes', {
      metadata: { name, labels: { 'kubernetes.io/os': 'linux', [key]: name } },
    });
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
  const runInPod = async (container: KubernetesObject, secret: string) => {
    const asked = server.call('POST', '/api/v1/namespaces/ringfence/serviceaccounts/ringfence/token', {});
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
    const own = container.env.map((one: KubernetesObject) => [one.name, one.value ?? secret]);
    const more = { KUBERNETES_SERVICE_HOST: hostname, KUBERNETES_SERVICE_PORT: port, SECONDS: '5' };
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
    const [code, output] = await runInPod({ ...gateway, args }, '');
    matches(t, output, /No pod in any namespace has the labels/);
    t.equal(code, 0);
  });

  t.test('removed only once each node has let go of its rules', async (t) => {
    const secret = await get('/api/v1/namespaces/ringfence/secrets/ringfence');
    const writeToken = Buffer.from(secret.data.token, 'base64').toString();
    const retired: string[] = [];
    const metrics = async () => ({ contentType: '', body: '' });
    for (const node of NODES) {
      const view = {
        version: '',
        rings: new Rings({ clock: SYSTEM_CLOCK }),
        fences: [],
        notReady: () => [],
        fileProblems: () => [],
        metrics,
      };
      const retire = async () => {
        retired.push(node);
        return [];
      };
      const admin = await startAdmin(
        { ...view, retire },
        { address: { address: addressOf(node), port: 9746 }, writeToken },
      );
      t.teardown(() => admin.stop());
    }
    const outputs: string[] = [];
    const runJob = async ({ metadata, spec }: KubernetesObject) => {
      if (metadata.labels['job-name'] === undefined) return undefined;
      const [code, output] = await runInPod(spec.containers[0], writeToken);
      outputs.push(output);
      return code === 0 ? 'Succeeded' : 'Failed';
    };
    const uninstall = async (up: readonly string[]) => {
      const kubelets = startKubelets(server, 'ringfence', up, runJob);
      try {
        return await run('uninstall', 'ringfence', '-n', 'ringfence', '--timeout', '2m');
      } finally {
        await kubelets.stop();
      }
    };
    const { uid: installation } = (await get('/apis/coordination.k8s.io/v1/namespaces/ringfence/leases/ringfence'))
      .metadata;
    for (const [name, spec] of [
      ['made', undefined],
      ['written', { stage: 'accept' }],
    ] as const) {
      await server.call('POST', ringsPath('monitoring'), { ...RING_KIND, metadata: { name }, spec });
      const status = { installation, observedGeneration: 1, conditions: [], verdict: 'Isolated' };
      await server.call('PATCH', `${ringsPath('monitoring')}/${name}/status`, { status });
    }
    const stuck = await uninstall(['n1']);
    t.notOk(stuck.ok, stuck.output);
    matches(t, outputs[0], /^The fences are ready/);
    matches(t, outputs[1], /node\/n2 .*ringfence gateway --remove --netns \/host\/run\/netns$/m);
    lacks(t, outputs[1], /node\/n1/);
    t.strictSame(retired, ['n1'], 'the gateway of the other node lays no rules any more');
    t.ok(await get('/apis/apps/v1/namespaces/ringfence/daemonsets/ringfence'), 'the gateways are still there');

    const upgrade = () => run('upgrade', 'ringfence', CHART, '-n', 'ringfence', '--reuse-values');
    matches(t, await upgrade(), { ok: false, output: /has no deployed releases/ }, 'Helm is still uninstalling');
    const [, rollback = ''] = /: helm (rollback .*)$/m.exec(outputs[1] ?? '') ?? [];
    matches(t, [await run(...rollback.split(' ')), await upgrade()], [{ ok: true }, { ok: true }], rollback);

    const done = await uninstall(NODES);
    t.ok(done.ok, `${done.output}\n${outputs.slice(2)}`);
    const left = await get('/apis/apps/v1/namespaces/ringfence/daemonsets');
    t.strictSame(left.items, []);
    t.strictSame(
      (await get(ringsPath())).items.map(({ metadata, spec, status }: KubernetesObject) => [
        metadata.name,
        spec,
        status,
      ]),
      [['written', { stage: 'accept' }, undefined]],
      "of the rings' objects only what people wrote is left",
    );
  });

  t.test("the manual's remover needs nothing else of the release", async (t) => {
    const command =
      /^helm (template .*) \| kubectl apply/m.exec(readFileSync('docs/operate/remove.md', 'utf8'))?.[1] ?? '';
    const { ok, output } = await run(...command.split(' '));
    t.ok(ok, output);
    await addNamespace('bare', 'privileged');
    const remover = parse(output);
    await server.call('POST', '/apis/apps/v1/namespaces/bare/daemonsets', {
      ...remover,
      metadata: { ...remover.metadata, namespace: 'bare' },
    });
    const pods = async () => (await get('/api/v1/namespaces/bare/pods')).items;
    await until('a pod for each node', async () => (await pods()).length === NODES.length);
  });
});

/** Renders the values that most Helm charts have: update strategy, common labels, registry, service account and RBAC. */
import { execFileSync } from 'node:child_process';
import { cpSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { parseAllDocuments } from 'yaml';
import { RELEASED, requireRelease } from '../../lab/dist.ts';
import { requireTools } from '../../lab/tools.ts';
import { containing, matches } from '../../matches.ts';
import { CHART, helm, type KubernetesObject, renderChart, renderWithHook } from './tools.ts';

const skip = requireTools(['go', 'k8s.io modules']);

/** Enables every template. */
const ALL_FEATURES = {
  writeToken: { secret: 'token' },
  webhook: { enabled: true, awaitGateway: true, certManager: { enabled: true } },
  priorityClassName: 'system-node-critical',
  podMonitor: { enabled: true },
  dashboard: { enabled: true },
  alerts: { enabled: true },
  networkPolicy: { enabled: true, from: [{ podSelector: {} }] },
};
const RBAC_API = 'rbac.authorization.k8s.io/v1';

/** All objects on OpenShift, which has the most. Duplicate keys are an error. */
function render(values: object, chart: string = CHART): readonly KubernetesObject[] {
  const args = ['template', 'ringfence', chart, '--api-versions', 'security.openshift.io/v1', '--values', '-'];
  const text = execFileSync(helm(), args, { encoding: 'utf8', input: JSON.stringify(values), stdio: 'pipe' });
  return parseAllDocuments(text).map((document) => {
    if (document.errors[0] !== undefined) throw document.errors[0];
    return document.toJS();
  });
}

const idOf = ({ kind, metadata }: KubernetesObject): string => `${kind}/${metadata.name}`;
const podsIn = (objects: readonly KubernetesObject[]): readonly KubernetesObject[] =>
  objects.flatMap(({ spec }) => spec?.template ?? []);
const daemonSetSpec = (values: object): KubernetesObject => renderChart(values).find('DaemonSet', 'ringfence').spec;

t.test('values stored by the last release', { skip: skip || requireRelease(RELEASED) }, async (t) => {
  const released = (file: string): string =>
    execFileSync('git', ['show', `${RELEASED}:deploy/chart/${file}`], { encoding: 'utf8' });
  // `helm upgrade --reuse-values` replaces the new chart's defaults with those of the installed chart.
  const directory = t.testdir({ upgrade: {}, downgrade: {} });
  const [upgrade, downgrade] = [join(directory, 'upgrade'), join(directory, 'downgrade')];
  for (const chart of [upgrade, downgrade]) cpSync(CHART, chart, { recursive: true });
  writeFileSync(join(upgrade, 'values.yaml'), released('values.yaml'));
  writeFileSync(join(downgrade, 'values.schema.json'), released('values.schema.json'));

  for (const values of [{}, ALL_FEATURES]) {
    t.strictSame(render(values, upgrade), render(values), 'the objects are those of a new installation');
  }
  t.doesNotThrow(() => render({}, downgrade), "the last release's schema accepts today's defaults");
});

t.test('a missing key has its documented default', { skip }, async (t) => {
  const defaults = {
    updateStrategy: { type: 'RollingUpdate', rollingUpdate: { maxSurge: '10%', maxUnavailable: 0 } },
    minReadySeconds: 0,
    commonLabels: {},
    image: { registry: '' },
    serviceAccount: { create: true, name: '', annotations: {} },
    rbac: { create: true },
  };
  const expected = render(ALL_FEATURES);
  t.strictSame(render({ ...ALL_FEATURES, ...defaults }), expected);
  t.strictSame(render({ ...ALL_FEATURES, updateStrategy: {}, serviceAccount: {}, rbac: {} }), expected);
});

t.test('updateStrategy and minReadySeconds', { skip }, async (t) => {
  const slow = daemonSetSpec({ updateStrategy: { rollingUpdate: { maxSurge: 1 } }, minReadySeconds: 30 });
  t.strictSame(slow, {
    ...daemonSetSpec({}),
    updateStrategy: { rollingUpdate: { maxSurge: 1, maxUnavailable: 0 } },
    minReadySeconds: 30,
  });
  const percentages = { rollingUpdate: { maxSurge: '50%', maxUnavailable: '0%' } };
  t.strictSame(daemonSetSpec({ updateStrategy: percentages }).updateStrategy, {
    rollingUpdate: { maxSurge: '50%', maxUnavailable: 0 },
  });

  for (const [updateStrategy, message] of [
    [{ type: 'OnDelete' }, 'type must be RollingUpdate'],
    [{ rollingUpdate: { maxUnavailable: 1 } }, 'maxUnavailable must be 0'],
    [{ rollingUpdate: { maxUnavailable: '10%' } }, 'maxUnavailable must be 0'],
    [{ rollingUpdate: { maxSurge: 0 } }, 'maxSurge must be greater than 0'],
    [{ rollingUpdate: { maxSurge: '0%' } }, 'maxSurge must be greater than 0'],
    [{ rollingUpdate: { maxSurge: '101%' } }, 'updateStrategy/rollingUpdate/maxSurge'],
  ] as const) {
    t.throws(() => render({ updateStrategy }), containing(message), JSON.stringify(updateStrategy));
  }
  t.throws(() => render({ minReadySeconds: '30s' }), /minReadySeconds/);
});

t.test('without a cluster, the chart has no hook that kubectl apply would run', { skip }, async (t) => {
  t.notOk(JSON.stringify(render({ ...ALL_FEATURES, networkPolicy: { defaultDeny: true } })).includes('helm.sh/hook'));
  const { find } = renderWithHook({ commonLabels: { team: 'sre' }, networkPolicy: { defaultDeny: true } });
  for (const kind of [
    'Job',
    'ServiceAccount',
    'Role',
    'RoleBinding',
    'ClusterRole',
    'ClusterRoleBinding',
    'NetworkPolicy',
  ]) {
    const expected = { labels: { team: 'sre' }, annotations: { 'helm.sh/hook': 'post-delete' } };
    matches(t, find(kind, 'ringfence-uninstall').metadata, expected, kind);
  }
});

t.test('commonLabels', { skip }, async (t) => {
  const commonLabels = { 'example.com/team': 'sre', billed: 'true' };
  const labelled = render({ ...ALL_FEATURES, commonLabels });
  // These values render the Secret and the PriorityClass, which ALL_FEATURES replaces.
  const others = render({ webhook: { enabled: true }, commonLabels });
  for (const object of [...labelled, ...others]) {
    for (const { metadata } of [object, ...podsIn([object])]) {
      matches(t, metadata.labels, commonLabels, idOf(object));
      for (const key of Object.keys(commonLabels)) delete metadata.labels[key];
      if (Object.keys(metadata.labels).length === 0) delete metadata.labels;
    }
  }
  t.strictSame(labelled, render(ALL_FEATURES), 'nothing else changes, so no selector has them');

  const { find } = renderChart({
    commonLabels: { team: 'sre' },
    podLabels: { team: '' },
    podMonitor: { enabled: true, labels: { team: 'monitoring' } },
  });
  t.equal(find('DaemonSet', 'ringfence').spec.template.metadata.labels.team, '', 'podLabels override them');
  t.equal(find('PodMonitor').metadata.labels.team, 'monitoring', "an object's own labels override them");

  for (const key of ['app.kubernetes.io/instance', 'ringfence.dev/known-apps', 'sidecar.istio.io/inject']) {
    t.throws(() => render({ commonLabels: { [key]: 'x' } }), containing(`commonLabels may not change "${key}"`), key);
  }
  const onlyWebhook = { gateway: { enabled: false }, webhook: { enabled: true } };
  t.throws(() => render({ ...onlyWebhook, commonLabels: { 'app.kubernetes.io/name': 'x' } }), /may not change/);
  t.throws(() => render({ commonLabels: { team: 'two words' } }), /commonLabels\/team/);
});

t.test('image.registry', { skip }, async (t) => {
  const withImage = (image: object): readonly KubernetesObject[] => render({ ...ALL_FEATURES, image });
  const expected = withImage({ repository: 'registry.example:5000/mirror/ringfence' });
  t.strictSame(withImage({ registry: 'registry.example:5000/mirror' }), expected);
  t.strictSame(withImage({ registry: 'registry.example:5000/', repository: 'mirror/ringfence' }), expected);
  t.throws(() => withImage({ registry: 'https://registry.example' }), /image\/registry/);
  t.strictSame(
    render({ ...ALL_FEATURES, global: { imageRegistry: 'registry.example' } }),
    render(ALL_FEATURES),
    'global.imageRegistry is ignored',
  );
});

t.test('serviceAccount and rbac.create', { skip }, async (t) => {
  const serviceAccount = { name: 'gossip', annotations: { owner: 'sre' } };
  const objects = render({ ...ALL_FEATURES, serviceAccount });
  const names = ['gossip', 'gossip-webhook'];
  const distinct = (all: readonly string[]): readonly string[] => [...new Set(all)].sort();
  const accounts = objects.filter(({ kind }) => kind === 'ServiceAccount');
  matches(
    t,
    accounts.map(({ metadata }) => metadata),
    names.map((name) => ({ name, annotations: serviceAccount.annotations })),
  );
  t.strictSame(distinct(podsIn(objects).map(({ spec }) => spec.serviceAccountName)), names, 'the pods use them');
  const subjects = objects.flatMap((object) => object.subjects ?? []);
  t.strictSame(distinct(subjects.map(({ name }) => name)), names, 'the bindings name them');

  t.strictSame(
    render({ ...ALL_FEATURES, serviceAccount: { ...serviceAccount, create: false } }),
    objects.filter((object) => !accounts.includes(object)),
    'serviceAccount.create=false omits only the accounts',
  );
  const withoutRbac = render({ ...ALL_FEATURES, serviceAccount, rbac: { create: false } });
  t.strictSame(
    withoutRbac,
    objects.filter((object) => object.apiVersion !== RBAC_API),
    'rbac.create=false omits only the roles and bindings',
  );
  for (const values of [{ rbac: { create: false } }, { serviceAccount: { create: false } }])
    t.equal(renderWithHook(values).find('Job'), undefined, 'the uninstall hook would lack its own account');
  t.throws(() => render({ serviceAccount: { name: 'Not valid' } }), /serviceAccount\/name/);
});

t.test('a malformed CIDR or selector fails at helm template', { skip }, async (t) => {
  const admit = { cidrs: ['10.0.0.0/8', '10.0.0.0/99'] };
  for (const [gateway, path] of [
    [{ admit }, '/gateway/admit/cidrs/1'],
    [{ rings: [{ ring: 'loki.logs', admit }] }, '/gateway/rings/0/admit/cidrs/1'],
    [{ selector: 'app: loki' }, '/gateway/selector'],
    [{ selector: ['app=loki', 'app in loki'] }, '/gateway/selector/1'],
  ] as const) {
    t.throws(() => render({ gateway }), containing(`'${path}'`), path);
  }
  const valid = {
    selector: ['app in (loki, tempo),!canary', `app=\${APP}`],
    admit: { cidrs: ['fd00::/8', '10.0.0.1'] },
  };
  t.doesNotThrow(() => render({ gateway: valid }));
  t.doesNotThrow(() => render({ gateway: { enabled: false, selector: '', admit } }), 'unused settings are not checked');
});

t.test('the values of the GitOps examples', { skip }, async (t) => {
  const specOf = (file: string, kind: string): KubernetesObject =>
    parseAllDocuments(readFileSync(`examples/gitops/${file}`, 'utf8'))
      .map((document) => document.toJS())
      .find((object) => object.kind === kind).spec;
  const argo = specOf('argocd.yaml', 'Application').source.helm.valuesObject;
  t.strictSame(render(argo), render(argo), 'Argo CD renders the same objects each time');
  for (const values of [argo, specOf('flux.yaml', 'HelmRelease').values]) {
    t.equal(daemonSetSpec(values).template.spec.containers[0].image, 'registry.example/ringfence:0.5.0');
  }
});

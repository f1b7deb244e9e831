import { readFileSync } from 'node:fs';
import t from 'tap';
import { parse } from 'yaml';
import { matches } from '../../matches.ts';
import {
  APP,
  configOf,
  type Json,
  kinds,
  LABELS,
  member,
  objectsOf,
  podOf,
  rewrite,
  service,
  workload,
} from './pods.ts';

const admitOf = (objects: Json[]) => configOf(rewrite(objects).outcomes[0]?.pod).fences[0]?.admit;

t.test('a first injection uses auto, and a later one keeps what it finds', async (t) => {
  const stageOf = ({ outcomes }: ReturnType<typeof rewrite>) => configOf(outcomes[0]?.pod).fences[0]?.stage;
  const first = rewrite([workload()]);
  const manual = rewrite([workload()], { settings: { stage: '' } });
  t.strictSame([first, rewrite(first.text), manual, rewrite(manual.text)].map(stageOf), [
    'auto',
    'auto',
    undefined,
    undefined,
  ]);
  t.equal(stageOf(rewrite(first.text, { settings: { stage: 'observe' } })), 'observe');
  t.equal(stageOf(rewrite([workload(member({ stage: 'observe' }))])), 'observe');
  const [own] = rewrite([workload(member({ 'config-map': 'mine' }))]).outcomes;
  t.strictSame(
    own?.warnings?.filter((text) => /stage/.test(text)),
    [],
    'a ConfigMap has its own stage',
  );
});

t.test('a Service names the ring only if it lists every member, early, and nobody of another ring', async (t) => {
  const first = workload(member({}, {}, { ...LABELS, part: 'a' }), 'Deployment', { name: 'a', namespace: 'traces' });
  const outsider = workload(member({}, {}, { ...LABELS, 'app.kubernetes.io/instance': 'loki' }));
  matches(t, admitOf([first, workload(), outsider, service()]), { dns: ['ring.traces.svc'], pods: undefined });
  for (const others of [
    [service({ clusterIP: '' })],
    [service({ publishNotReadyAddresses: false })],
    [service({ ports: [{ port: 80 }] })],
    [service({ selector: undefined })],
    [service({}, { namespace: 'other' })],
    [service({ selector: { part: 'a' } }), workload(member({ inject: 'disabled' }))],
    [service({ selector: { 'app.kubernetes.io/part-of': 'memberlist' } }), outsider],
    [service(), workload(member({}, { dnsPolicy: 'Default' }))],
  ]) {
    matches(t, admitOf([first, ...others]), { dns: { length: 0 }, pods: { selector: [/instance=tempo/] } });
  }
});

t.test('one Role serves an account, and goes when nobody needs it', async (t) => {
  const pod = member({}, { serviceAccountName: 'tempo' });
  const { text } = rewrite([workload(pod), workload(pod, 'StatefulSet')]);
  t.strictSame(kinds(text), ['Deployment', 'StatefulSet', 'Role', 'RoleBinding']);
  t.strictSame(objectsOf(text)[3].subjects, [{ kind: 'ServiceAccount', name: 'tempo' }]);
  t.equal(rewrite(text).text, text);
  t.strictSame(kinds(rewrite([...objectsOf(text), service()]).text), ['Deployment', 'StatefulSet', 'Service']);
});

t.test('an update keeps the Service and the settings of the first run, and a mistake keeps the fence', async (t) => {
  const [before] = objectsOf(rewrite([workload(), service()], { settings: { stage: 'auto' } }).text);
  const { outcomes, text } = rewrite([before], { image: 'new:2' });
  matches(t, outcomes, [
    { action: 'updated', pod: { spec: { initContainers: [{ image: 'new:2' }, { image: 'new:2' }] } } },
  ]);
  t.strictSame(configOf(outcomes[0]?.pod), configOf(podOf(before)));
  t.equal(configOf(rewrite(text, { settings: { stage: '' } }).outcomes[0]?.pod).fences[0]?.stage, undefined);
  t.equal(rewrite(text, { podSecurity: 'baseline' }).text, text);
  matches(t, rewrite(text, { settings: { cluster: 'new' } }).outcomes, [{ warnings: [/CHANGES ITS CLUSTER LABEL/] }]);
  matches(t, rewrite(text, { settings: { inject: 'disabled' } }).outcomes, [{ action: 'removed' }]);
});

t.test('what would go wrong later is said now', async (t) => {
  const policy = (port: number | string) => ({
    apiVersion: 'networking.k8s.io/v1',
    kind: 'NetworkPolicy',
    spec: { ingress: [{ ports: [{ port }] }] },
  });
  const namespace = {
    kind: 'Namespace',
    metadata: { name: 'a', labels: { 'pod-security.kubernetes.io/enforce': 'restricted' } },
  };
  const labelling = member({ cluster: 'ring' }, { containers: [{ ...APP, args: ['--cluster.label=mine'] }] });
  const cases: [Json[], RegExp][] = [
    [[workload(member({ stage: 'enforce' }))], /CUTS OFF.*auto/],
    [[workload(labelling, 'Job', { namespace: 'a' })], /stays at observe .*: add --set cluster=mine$/],
    [
      [workload(member({}, { containers: [{ ...APP, args: ['--cluster.label=mine'] }] }), 'Job', { namespace: 'a' })],
      /^$/,
    ],
    [[workload(), service({ publishNotReadyAddresses: false })], /set publishNotReadyAddresses/],
    [[workload(member({ 'admit-dns': 'my-ring' })), service()], /its ring's Service is ring/],
    [[workload(member({ 'ringfence.io/stage': 'auto' }))], /annotation ringfence.io\/stage, which has no effect/],
    [[workload(member({}, {}, { ...LABELS, 'ringfence.dev/inject': 'disabled' }))], /label .*has no effect/],
    [
      [workload(member({}, { containers: [{ ...APP, ports: [{ containerPort: 7946, hostPort: 7946 }] }] }))],
      /hostPort.*admit-cidrs/,
    ],
    [[workload(), policy(7946)], /may block port 9746/],
    [[workload(), policy(7946), policy(9746)], /^$/],
    [[workload(), policy(9747)], /may block port 9746/],
    [[workload(), policy('ringfence')], /^$/],
    [[workload(), { ...policy(7946), spec: { ingress: [{}] } }], /^$/],
    [[workload(), { ...policy(7946), spec: { podSelector: { matchLabels: { app: 'other' } } } }], /^$/],
    [[workload(member({ stage: 'label' }))], /starts at label, which CUTS OFF/],
    [[workload(member({ stage: 'enforce', wire: 'own' }))], /^$/],
    [[workload(member({ stage: 'auto' }), 'Pod')], /^$/],
    [[workload(member({ 'admit-pods': 'true' })), service({ publishNotReadyAddresses: false })], /^$/],
    [[workload(member(), 'Job', { uid: '1' })], /already exists/],
    [[workload(member(), 'Deployment', { uid: '1' })], /^$/],
    [[workload(member(), 'Pod', { uid: '1' })], /already exists/],
    [[workload(member(), 'Job', { annotations: { 'ringfence.dev/stage': 'auto' } })], /move it to the pod template/],
    [
      [workload(member(), 'Pod', { ownerReferences: [{ controller: true, kind: 'Job', name: 'a' }] })],
      /controlled by Job a/,
    ],
    [[workload(member(), 'Job', { namespace: 'a' }), namespace], /Pod Security restricted/],
  ];
  for (const [objects, words] of cases) {
    const [outcome] = rewrite(objects).outcomes;
    matches(t, outcome?.why ?? outcome?.warnings?.join(), words, words.source);
  }
});

t.test('a change or removal that would cut members off is reported', async (t) => {
  const cases: [Record<string, string>, object, RegExp][] = [
    [{ stage: 'observe' }, { settings: { stage: 'enforce' } }, /CUTS OFF.*accept first/],
    [{ stage: 'enforce' }, { settings: { stage: 'accept' } }, /CUTS OFF.*label first/],
    [{ stage: 'auto' }, { settings: { stage: 'observe' } }, /observe without a safety check/],
    [{ stage: 'enforce' }, { settings: { stage: 'label' } }, /^$/],
    [{}, { settings: { stage: 'auto' } }, /^$/],
    [{ stage: 'accept', wire: 'own' }, { settings: { stage: 'enforce' } }, /^$/],
    [{ wire: 'own' }, { settings: { wire: '' } }, /LOSES SETTINGS.*--set wire=own/],
    [{ stage: 'auto' }, { uninject: true }, /IS CUT OFF.*advances/],
    [{ wire: 'own' }, { uninject: true }, /IS CUT OFF.*uses a cluster label/],
    [{ 'app-port': '7947' }, { uninject: true }, /IS CUT OFF.*advertises/],
    [{ stage: 'enforce', sends: 'own', takes: 'own' }, { uninject: true }, /^$/],
  ];
  for (const [settings, change, words] of cases) {
    const { text } = rewrite([workload()], { settings });
    matches(t, rewrite(text, change).outcomes[0]?.warnings?.join(), words, words.source);
  }
});

t.test('what seems to gossip and gets no fence is reported', async (t) => {
  const agent = (name?: string) =>
    member({ cluster: 'dc1' }, { containers: [{ ...APP, ports: [{ name, containerPort: 8301 }] }] }, { app: 'consul' });
  const { missed } = rewrite([
    workload(agent('serflan-tcp')),
    workload(agent(), 'DaemonSet'),
    { ...workload(member(), 'Rollout'), apiVersion: 'argoproj.io/v1alpha1' },
    { ...workload(member({ inject: 'disabled' }), 'Rollout'), apiVersion: 'argoproj.io/v1alpha1' },
    { apiVersion: 'monitoring.coreos.com/v1', kind: 'Alertmanager' },
    service(),
  ]);
  matches(t, missed.join('\n'), /^Rollout one .*webhook\nAlertmanager .*webhook\nDaemonSet one .*port: "8301"$/);
});

t.test("a pod's annotation wins over --set, and the report says so", async (t) => {
  const [outcome] = rewrite([workload(member({ stage: 'auto' }))], { settings: { stage: 'observe' } }).outcomes;
  t.equal(configOf(outcome?.pod).fences[0]?.stage, 'auto');
  matches(t, outcome?.warnings, [/override --set: change ringfence.dev\/stage/]);
});

t.test('an update of one workload still admits the rest of its ring', async (t) => {
  const ring = ['a', 'b'].map((app) => workload(member({ cluster: 'ring' }, {}, { app })));
  const [first] = objectsOf(rewrite(ring).text);
  t.strictSame(admitOf([first])?.pods?.selector, ['app=a', 'app=b']);
});

t.test('other pods of the release are not admitted', async (t) => {
  const release = { 'app.kubernetes.io/instance': 'a' };
  const objects = [member({}, {}, { ...release, b: 'c' }), member({}, { containers: [{ name: 'web' }] }, release)];
  t.strictSame(admitOf(objects.map((pod) => workload(pod)))?.pods?.selector, ['app.kubernetes.io/instance=a,b=c']);
});

t.test('with deploy/values, the members of each chart get a sidecar and no warning', async (t) => {
  for (const [chart, key, name, port, ring] of [
    ['tempo', 'tempo', 'distributor', 7946, 'gossip-ring'],
    ['loki', 'loki', 'ingester', 7946, 'memberlist'],
    ['mimir', 'global', 'ingester', 7946, 'gossip-ring'],
    ['alertmanager', undefined, 'main', 9094, 'headless'],
  ] as const) {
    const values = parse(readFileSync(`deploy/values/${chart}.yaml`, 'utf8'));
    const annotations = JSON.stringify((key === undefined ? values : values[key]).podAnnotations);
    const manifests = readFileSync(`test/fixtures/charts/${chart}.yaml`, 'utf8');
    const { outcomes } = rewrite(manifests.replaceAll('annotations: {}', `annotations: ${annotations}`));
    const changed = outcomes.filter(({ action }) => action !== 'untouched');
    t.strictSame(
      changed.map((one) => [one.workload.object.name, one.warnings]),
      [[`${chart}-${name}`, []]],
    );
    const fence = {
      cluster: `${chart}.traces`,
      transparent: { port },
      admit: { dns: [`${chart}-${ring}.traces.svc`] },
    };
    matches(t, configOf(changed[0]?.pod).fences, [fence]);
  }
});

t.test('known apps get their ports and names from the table, and a second run changes nothing', async (t) => {
  const listing = (ports: Record<string, number>) => ({
    containers: [{ ...APP, ports: Object.entries(ports).map(([name, containerPort]) => ({ name, containerPort })) }],
  });
  const release = (name: string) => ({ 'app.kubernetes.io/name': name, 'app.kubernetes.io/instance': 'r' });
  const apps = [
    [release('tempo'), {}, 'r.traces 7946 auto'],
    [{ app: 'weaviate', 'app.kubernetes.io/name': 'weaviate' }, {}, 'weaviate.traces 7000 auto'],
    [{ app: 'consul', release: 'r' }, { 'serflan-tcp': 8301, 'serfwan-tcp': 8302 }, 'consul.r.traces 8301 auto'],
    [{ gossip_ring_member: 'true' }, { 'gossip-ring': 7946 }, 'gossip-ring.traces 7946 auto'],
    // It had a sidecar before there was a table.
    [release('alertmanager'), { 'clusterpeer-tcp': 9094 }, 'r.traces 9094 enforce'],
  ] as const;
  for (const [labels, ports, expected] of apps) {
    const { text, outcomes } = rewrite([workload(member({}, listing(ports), labels))], {
      settings: { stage: 'enforce' },
    });
    const { fences } = configOf(outcomes[0]?.pod);
    t.strictSame(
      fences.map(({ cluster, transparent, stage }) => `${cluster} ${transparent?.port} ${stage}`),
      [expected],
    );
    t.equal(rewrite(text).text, text, expected);
  }
});

t.test("a workload that is left out is warned of if it runs the members' image, or is a known app", async (t) => {
  const labels = { 'app.kubernetes.io/instance': 'tempo' };
  const other = (name: string, container: object, more = {}) =>
    workload(member({}, { containers: [{ name, ...container }] }, { ...labels, ...more }), 'Deployment', { name });
  const ports = [{ name: 'clusterpeer-tcp', containerPort: 9094 }];
  const { missed } = rewrite([
    workload(),
    other('reader', { image: 'app:2' }),
    other('cache', { image: 'memcached' }),
    other('pager', { image: 'pager', ports }, { 'app.kubernetes.io/name': 'alertmanager' }),
  ]);
  matches(t, missed, [
    /^Deployment reader GETS NO FENCE, but runs the same image as the ring members in its Helm release/,
    /^Deployment pager GETS NO FENCE, but belongs to a second ring .* ringfence\.dev\/cluster: "\{app/,
  ]);
});

t.test("a Role that has the injector's name, but not its annotation, is never removed", async (t) => {
  const objects = objectsOf(rewrite([workload()]).text);
  delete objects[1].metadata.annotations;
  t.strictSame(kinds(rewrite(objects, { uninject: true }).text), ['Deployment', 'Role']);
  t.strictSame(kinds(rewrite([...objects, service()]).text), ['Deployment', 'Role', 'Service']);
});

t.test("a cluster label in the app's own settings is reported with the settings that it needs", async (t) => {
  const warningWith = (annotations: object, label: string, configMap: object = {}) => {
    const volumes = [{ name: 'config', configMap: { name: 'tempo' } }];
    const data = { 'tempo.yaml': `memberlist:\n  cluster_label: ${label}` };
    const objects = [
      workload(member(annotations, { volumes }), 'Deployment', { name: 'one', namespace: 'a' }),
      { apiVersion: 'v1', kind: 'ConfigMap', metadata: { name: 'tempo', ...configMap }, data },
    ];
    const warning = rewrite(objects).outcomes[0]?.warnings?.find((one) => one.includes('sets the cluster label'));
    return warning?.split(': add ')[1];
  };
  const named = { cluster: 'ring' };
  t.equal(warningWith(named, 'mine'), '--set cluster=mine');
  t.equal(warningWith({ 'admit-cidrs': '10.0.0.0/8' }, 'mine'), '--set cluster=mine', 'a CIDR cannot tell rings apart');
  t.equal(warningWith({ ...named, sends: 'none' }, 'ring'), '--set sends=own --set takes=own --set wire=own');
  t.equal(warningWith({ sends: 'own', takes: 'own', wire: 'own' }, 'mine'), '--set cluster=mine');
  for (const label of ['ring', '$LABEL']) t.equal(warningWith(named, label), undefined, label);
  for (const other of [{ name: 'loki' }, { namespace: 'b' }]) t.equal(warningWith(named, 'mine', other), undefined);
});

t.test('a Role is written for the namespace and the account of its workload', async (t) => {
  const bindingOf = (spec: object, metadata: object) =>
    objectsOf(rewrite([workload(member({}, spec), 'Deployment', metadata)]).text)[2];
  matches(t, bindingOf({}, { name: 'a' }), { metadata: { namespace: undefined }, subjects: [{ name: 'default' }] });
  matches(t, bindingOf({ serviceAccount: 'old' }, { name: 'a', namespace: 'b' }), {
    metadata: { namespace: 'b' },
    subjects: [{ name: 'old' }],
  });
});

t.test("a Service counts if it is in the members' namespace and offers their gossip port", async (t) => {
  const first = workload(member(), 'Deployment', { name: 'a', namespace: 'traces' });
  for (const one of [
    service({}, { namespace: 'traces' }),
    service({ ports: [] }),
    service({ ports: [{ port: 1, targetPort: 'http-memberlist' }] }),
  ])
    matches(t, admitOf([first, one]), { dns: ['ring.traces.svc'] });
  const spread = ['traces', 'logs'].map((namespace) =>
    workload(member({ cluster: 'shared' }), 'Deployment', { name: 'a', namespace }),
  );
  matches(t, admitOf([...spread, service()]), { dns: { length: 0 } }, 'no Service spans namespaces');
});

t.test('a second run keeps the image of the first, unless another is requested', async (t) => {
  const { text } = rewrite([workload(), service()]);
  const imageWith = (isDefaultImage: boolean) =>
    podOf(objectsOf(rewrite(text, { image: 'other:2', isDefaultImage }).text)[0]).spec.initContainers[0].image;
  t.strictSame([imageWith(true), imageWith(false)], ['registry.example/ringfence:1', 'other:2']);
});

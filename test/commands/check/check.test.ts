/** The check of a cluster, from the API server's answers to the verdict on each ring. */

import t from 'tap';
import { render } from '../../../src/base/terminal/layout.ts';
import { formatReport } from '../../../src/commands/cli/check.ts';
import { surveyPods, withNamespaces } from '../../../src/modes/gateway/members/survey.ts';
import { LABEL_CHANGE_RISK } from '../../../src/report/handover/app-settings.ts';
import { matches } from '../../matches.ts';
import {
  alertmanagerPod,
  consulClientPod,
  gatewayPod,
  lokiPod,
  makePod,
  pendingGatewayPod,
  podOf,
} from '../../modes/gateway/pods.ts';
import { binding, configOf, gatewayOf, gossip, listOf, played, ring, ringObject } from './played-cluster.ts';
import { check, findings, start, verdicts } from './run-check.ts';

t.test('a whole ring with a label of its own is well, and nothing but GET is sent', async (t) => {
  const { report, asked, progress } = await start(t, { pods: ring('a', 3) });
  t.strictSame((await report).rings, [
    {
      ring: 'a.default',
      verdict: 'well',
      members: 3,
      read: 3,
      idle: 0,
      labels: ['a'],
      stage: null,
      mergedWith: [],
      parts: [],
      cutOff: [],
      findings: [],
      signals: [],
      notes: [],
    },
  ]);
  t.strictSame([...new Set(asked.map((line) => line.split(' ')[0]))], ['GET']);
  t.strictSame(progress, [0, 1, 2, 3]);
});

t.test('merged rings name each other, and come first', async (t) => {
  const [a, b, c] = [ring('a', 2), ring('b', 2, ''), ring('c', 1, '')];
  gossip([...b, ...c]);
  matches(t, (await check(t, { pods: [...a, ...b, ...c] })).rings, [
    { ring: 'b.default', verdict: 'merged', mergedWith: ['c.default'] },
    { ring: 'c.default', verdict: 'merged', mergedWith: ['b.default'] },
    { ring: 'a.default', verdict: 'well' },
  ]);
});

t.test('a dead member whose address another ring has now is no merge, also under the same pod name', async (t) => {
  const [a, b] = [ring('a', 2), ring('b', 2)];
  gossip(a, { ...b[0].self, Name: 'b-0-ffffffff' });
  t.strictSame(await verdicts(t, { pods: [...a, ...b] }), ['a.default unknown', 'b.default well']);
});

t.test('a merge with pods that the check was not asked about', async (t) => {
  const [a, b] = [ring('a', 2), ring('b', 2, 'a', { namespace: 'other' })];
  gossip([...a, ...b]);
  const pods = [...a, ...b];
  matches(t, (await check(t, { pods }, 'namespaces: [default]')).rings, [
    { verdict: 'merged', mergedWith: ['the pod other/b-0', 'the pod other/b-1'] },
  ]);
  const limited = await check(t, { pods, forbidden: /^\/api\/v1\/(pods|nodes|namespaces)$/ }, 'namespaces: [default]');
  matches(t, limited, {
    rings: [
      {
        verdict: 'unknown',
        findings: [{ code: 'outside_rules', text: /none of its pods: b-0-0a1b2c3d at 10\.1\.\d+\.\d+:7946 and b-1/ }],
      },
    ],
    unread: [
      /^Could not list the gateway pods/,
      /^Could not list the namespaces.* you lack the RBAC permission/,
      /^Could not list the nodes/,
    ],
    gateway: { fit: 'unknown' },
  });
});

t.test('a pod of the namespace that names no release may be an own one', async (t) => {
  const a = ring('a', 2);
  const plain = played(makePod('ruler-0', {}, [], {}));
  gossip(a, plain.self);
  t.strictSame(await verdicts(t, { pods: [...a, plain] }), ['a.default unknown']);
});

t.test('a split ring has its parts', async (t) => {
  const a = ring('a', 3);
  gossip([a[1], a[2]], { ...a[0].self, Name: 'a-0-ffffffff' });
  gossip([a[0]]);
  matches(t, (await check(t, { pods: a })).rings, [
    { verdict: 'split', parts: [['a-1', 'a-2'], ['a-0']], cutOff: [{ namespace: 'default', name: 'a-0' }] },
  ]);
});

t.test('a pod that joins meanwhile is no split', async (t) => {
  const a = ring('a', 2);
  for (const pod of a) {
    const lists = [listOf([pod.self]), pod.pages['3200/memberlist'] as string];
    pod.pages['3200/memberlist'] = () => lists.shift() ?? 500;
  }
  t.strictSame(await verdicts(t, { pods: a }), ['a.default well']);
});

t.test('a member that one other does not list is not well', async (t) => {
  const a = ring('a', 3);
  a[0].pages['3200/memberlist'] = listOf([a[0].self, a[1].self]);
  matches(t, await findings(t, { pods: a }), [/^unknown: Not all of its members list each other/]);
});

t.test('labels that protect nothing', async (t) => {
  const [a, b, c, d, e] = [ring('a', 2), ring('b', 2), ring('c', 1, 'copied'), ring('d', 1, 'copied'), ring('e', 1)];
  a[1].pages['3200/status/config'] = configOf('join_members: [a]');
  for (const pod of b)
    pod.pages['3200/status/config'] = configOf('cluster_label: b', 'cluster_label_verification_disabled: true');
  e[0].pages['3200/status/config'] = '<html>';
  t.strictSame(await findings(t, { pods: [...a, ...b, ...c, ...d, ...e] }), [
    `no_label: The cluster label is missing on a-1, so any other unlabelled ring can merge with this one. ${LABEL_CHANGE_RISK}`,
    'verification_off: Cluster label verification is off on all of its members, so gossip from other rings is not rejected.',
    `shared_label: Its cluster label 'copied' is also used by d.default, so the label does not keep these rings apart. ${LABEL_CHANGE_RISK}`,
    `shared_label: Its cluster label 'copied' is also used by c.default, so the label does not keep these rings apart. ${LABEL_CHANGE_RISK}`,
    'unknown: The cluster label of all of its members could not be read.',
  ]);
});

t.test('fences stand in for a label at enforce, if every pod has one', async (t) => {
  const object = (name: string, stage: string, members: number, fenced: number) => ({
    metadata: { uid: name, namespace: 'default', name },
    status: {
      observedGeneration: 1,
      installation: 'lease',
      conditions: [],
      ring: `${name}.default`,
      stage,
      members,
      fenced,
    },
  });
  const ready = { status: { conditions: [{ type: 'Ready', status: 'True' }] } };
  const gateway = played(gatewayPod('node-1', ready));
  const pods = ['a', 'b', 'c', 'd'].flatMap((name) => ring(name, 2, ''));
  const gossiprings = [
    object('a', 'enforce', 2, 2),
    object('b', 'accept', 2, 2),
    object('c', 'enforce', 3, 2),
    object('d', 'enforce', 1, 1),
  ];
  matches(t, await check(t, { pods: [...pods, gateway], gossiprings }), {
    rings: [
      { ring: 'b.default', verdict: 'no_label', stage: 'accept' },
      { ring: 'c.default', verdict: 'no_label', stage: null },
      { ring: 'd.default', verdict: 'no_label', stage: null },
      { ring: 'a.default', verdict: 'well', stage: 'enforce' },
    ],
    gateway: { fit: 'installed', install: null },
  });
  const { rings, gateway: left } = await check(t, { pods, gossiprings });
  t.strictSame(
    [rings[0]?.findings.map(({ kind }) => kind), left.fit],
    [['gateways_gone', 'no_label'], 'yes'],
    'an object that outlasts its gateways excuses no missing label',
  );
});

t.test('rings whose gateways are gone are named, also those that the check does not select', async (t) => {
  const gossiprings = [ringObject('a', 'enforce'), ringObject('b', 'observe'), ringObject('unselected', 'accept')];
  const evicted = played(gatewayPod('node-1', { status: { phase: 'Failed' } }));
  matches(t, await check(t, { pods: [...ring('a', 2), ...ring('b', 2), evicted], gossiprings }), {
    rings: [
      {
        ring: 'a.default',
        verdict: 'gateways_gone',
        stage: null,
        findings: [{ code: 'gateways_gone', text: /stage enforce, which block new members/ }],
      },
      { ring: 'b.default', verdict: 'gateways_gone', findings: [{ text: /stage observe, which allow all gossip/ }] },
      { ring: 'unselected.default', verdict: 'gateways_gone' },
    ],
    removal: { notes: [/RINGFENCE_IMAGE/], command: 'kubectl ringfence off --image "$RINGFENCE_IMAGE"' },
  });
});

t.test("where no gateway has led, the chart's binding is the sign; an uninstall leaves no sign", async (t) => {
  const pods = ring('a', 2);
  matches(t, await check(t, { pods, bindings: [binding({ 'ringfence.dev/image': 'ringfence:1' })] }), {
    rings: [{ verdict: 'unknown', findings: [{ text: /deleted without helm uninstall/ }] }],
    removal: { command: /^kubectl ringfence off$/ },
  });
  const cleared = { ...ringObject('a', 'enforce'), spec: { stage: 'enforce' }, status: undefined };
  matches(t, await check(t, { pods, gossiprings: [cleared] }), { rings: [{ verdict: 'well' }], removal: null });
});

t.test('no removal is offered while a gateway runs, waits, or cannot be seen', async (t) => {
  const [pods, gossiprings] = [ring('a', 2), [ringObject('a', 'enforce')]];
  for (const [gateway, text] of [
    [gatewayPod('node-2'), /members on node-1, where no gateway is running/],
    [pendingGatewayPod('node-1'), /members on node-1, where no gateway is running/],
    [gatewayPod('node-1', { labels: { 'app.kubernetes.io/instance': 'other' } }), /Reinstall the release ringfence/],
  ] as const) {
    matches(t, await check(t, { pods: [...pods, played(gateway)], gossiprings }), {
      rings: [{ verdict: 'gateways_gone', findings: [{ text }] }],
      removal: null,
    });
  }
  matches(t, await check(t, { pods, gossiprings, forbidden: /v1\/pods$/ }, 'namespaces: [default]'), {
    rings: [{ verdict: 'unknown', findings: [{ text: /gateways are still running/ }] }],
    removal: null,
  });
});

t.test('the verdicts Off and Uninstalled claim no leftover rules', async (t) => {
  const pods = ring('a', 2);
  const marked = (verdict: string) => {
    const object = ringObject('a', 'enforce');
    return [{ ...object, status: { ...object.status, stage: undefined, stages: ['observe'], verdict } }];
  };
  matches(t, await check(t, { pods, gossiprings: marked('Uninstalled') }), {
    rings: [{ verdict: 'unknown', findings: [{ text: /If one was not running at that time/ }] }],
    removal: { command: /kubectl ringfence off/ },
  });
  const off = { rings: [{ verdict: 'well', stage: null }], isOff: true, removal: null };
  const report = await check(t, { pods, gossiprings: marked('Off'), bindings: [binding()] });
  matches(t, report, off);
  matches(t, render(formatReport(report, undefined)), /While Ringfence is off, the check does not test for blocked/);
  matches(t, await check(t, { pods: [...pods, played(gatewayPod('node-1'))], gossiprings: marked('Off') }), off);
});

t.test('without permission to read the binding, the removal asks for the image', async (t) => {
  const bindings = [binding({ 'ringfence.dev/image': 'ringfence:1' })];
  const cluster = { pods: ring('a', 2), gossiprings: [ringObject('a', 'enforce')], bindings };
  matches(t, await check(t, { ...cluster, forbidden: /clusterrolebindings/ }), {
    unread: [/^Could not list the ClusterRoleBindings.*lack the RBAC permission/],
    removal: { command: /RINGFENCE_IMAGE/ },
  });
});

t.test('pods with sidecars are never passed over in silence', async (t) => {
  const initContainers = [{ name: 'ringfence', restartPolicy: 'Always' }];
  const pods = [
    ...ring('a', 2, '', { spec: { initContainers } }),
    played(alertmanagerPod({ spec: { initContainers } })),
  ];
  matches(t, await check(t, { pods }), {
    rings: [{ verdict: 'unknown', findings: [{ code: 'protection_unknown', text: /sidecars/ }] }],
    unchecked: [/^default\/alertmanager-main-0: this pod has a sidecar/],
  });
});

t.test('members with two labels, or of two apps, are not well', async (t) => {
  const a = ring('a', 2);
  a[1].pages['3200/status/config'] = configOf('cluster_label: new');
  matches(t, await findings(t, { pods: a }), [/^unknown: Its members have different cluster labels/]);
  const b = [...ring('b', 1), ...ring('b', 1, 'b', { name: 'own-0', labels: { 'app.kubernetes.io/name': 'own' } })];
  gossip(b);
  matches(t, await findings(t, { pods: b }), [/^unknown: It may be several rings that have merged.*\(own, tempo\)/]);
});

t.test('what was not read is said, and is not well', async (t) => {
  const a = ring('a', 6);
  for (const [i, page] of [403, 503, 401, '{"SortedMembers":[{"Name":"x"}]}', listOf([a[0].self])].entries())
    Object.assign(a[i + 1]?.pages ?? {}, { '3200/memberlist': page });
  const pending = ring('b', 1, 'b', { status: { phase: 'Pending' } });
  t.strictSame(await findings(t, { pods: [...a, ...pending, played(consulClientPod())] }), [
    'unknown: a-1 could not be read: /memberlist on port 3200 is forbidden: you lack the RBAC permission get on pods/proxy. A port-forward failed too: it is turned off.',
    'unknown: a-2 could not be read: the API server cannot reach /memberlist on port 3200: the app is down, or a NetworkPolicy, firewall or service mesh blocks the request. A port-forward failed too: it is turned off.',
    'unknown: a-3 could not be read: /memberlist on port 3200 requires a login (401).',
    'unknown: a-4 could not be read: /memberlist on port 3200 is not a member list.',
    "unknown: a-5 could not be read: /memberlist on port 3200 does not list the pod's own address.",
    'unknown: None of its pods is running.',
    'unknown: consul-client-x7k2p could not be read: it has no /memberlist on port 8500.',
  ]);
});

t.test('pods that never answer end with the time of the check, and leave time for other rings', async (t) => {
  const [a, b] = [ring('a', 120), ring('b', 2)];
  for (const pod of a) pod.pages['3200/memberlist'] = 'silent';
  const { report, progress, endTime } = await start(t, { pods: [...a, ...b] });
  for (let i = 0; i < 6_000 && progress.length < 3; i++) await new Promise((resolve) => setTimeout(resolve, 10));
  endTime();
  matches(t, (await report).rings, [
    {
      verdict: 'unknown',
      members: 120,
      read: 0,
      findings: [{ code: 'members_unknown', text: /and 117 more could not be read: the check ran out of time/ }],
    },
    { verdict: 'well', read: 2 },
  ]);
});

t.test('a page behind TLS', async (t) => {
  const [pod] = ring('a', 1);
  pod.pages = Object.fromEntries(Object.entries(pod.pages).map(([path, page]) => [`https:${path}`, page]));
  pod.pages['3200/memberlist'] = 400;
  t.strictSame(await verdicts(t, { pods: [pod] }), ['a.default well']);
});

t.test('siblings count if they gossip, and only HTTP ports are asked', async (t) => {
  const a = ring('a', 2);
  const labels = {
    'app.kubernetes.io/name': 'tempo',
    'app.kubernetes.io/instance': 'a',
    'app.kubernetes.io/component': 'x',
  };
  const sibling = (name: string, port: readonly [string, number]) => played(makePod(name, labels, [port], {}));
  const [cache, nginx, querier] = [
    sibling('cache', ['client', 11211]),
    sibling('nginx', ['http', 3200]),
    sibling('querier', ['http', 3200]),
  ];
  gossip([...a, querier]);
  querier.pages = nginx.pages = a[0].pages;
  const pods = [...a, cache, nginx, querier];
  const { report, asked } = await start(t, { pods });
  matches(t, (await report).rings, [{ verdict: 'well', members: 3 }]);
  t.strictSame(
    asked.filter((line) => line.includes('cache')),
    [],
  );
  querier.pages = {};
  matches(t, await findings(t, { pods }), [/^unknown: querier could not be read/]);
  gossip(a);
  t.strictSame(await findings(t, { pods }), [], 'nobody lists it, and it has no page');
  querier.pages = { '3200/memberlist': 503 };
  matches(
    t,
    await findings(t, { pods }),
    [/^unknown: querier could not be read/],
    'it may be a member that is cut off',
  );
});

t.test('Alertmanager by its status and its flags, and an app without memberlist', async (t) => {
  const spec = {
    containers: [
      {
        args: ['--cluster.label=ns/main'],
        ports: [
          { name: 'web', containerPort: 9093 },
          { name: 'mesh-tcp', containerPort: 9094 },
        ],
      },
    ],
  };
  const alertmanager = played(alertmanagerPod({ spec }));
  const peers = [{ name: '01J', address: `${alertmanager.self.Addr}:9094` }];
  alertmanager.pages['9093/api/v2/status'] = JSON.stringify({ cluster: { status: 'ready', peers } });
  const loki = played(lokiPod());
  loki.pages['3100/memberlist'] = "This instance doesn't use memberlist.";
  matches(t, (await check(t, { pods: [alertmanager, loki] })).rings, [
    { verdict: 'no_gossip', members: 0 },
    { verdict: 'well', members: 1, labels: ['ns/main'] },
  ]);
});

/** Alertmanagers that only a selector finds, and whose pods name no port. Each lists itself alone, at `address` or at its own. */
function loneAlertmanagers(size: number, address?: string) {
  return Array.from({ length: size }, (_, i) => {
    const pod = played(makePod(`alerts-${i}`, { team: 'ops' }, [], {}));
    const peers = [{ name: `01J${i}`, address: `${address ?? pod.self.Addr}:9094` }];
    pod.pages['9093/api/v2/status'] = JSON.stringify({ cluster: { name: `01J${i}`, status: 'ready', peers } });
    return pod;
  });
}
const BY_TEAM = 'selector: team=ops, ports: [9094], cluster: alerts';

t.test('Alertmanagers that a selector has found, and that have not found each other', async (t) => {
  const [first] = (await check(t, { pods: loneAlertmanagers(3) }, BY_TEAM)).rings;
  matches(t, first, { verdict: 'split', read: 3 });
  matches(t, first?.findings[0]?.text, /not found each other.*own alert notifications.*--cluster\.peer/);

  const pod = played(makePod('alerts-0', { team: 'ops' }, [['web', 8080]], {}));
  pod.pages['8080/api/v2/status'] = JSON.stringify({ cluster: { status: 'disabled', peers: [] } });
  const { rings } = await check(t, { pods: [pod] }, 'selector: team=ops, ports: [6783], cluster: alerts');
  matches(t, rings, [{ verdict: 'no_gossip', members: 0 }], 'on any port, and replicas without gossip are no finding');
});

t.test('Alertmanagers that advertise a loopback address', async (t) => {
  matches(t, (await check(t, { pods: loneAlertmanagers(2, '127.0.0.1') }, BY_TEAM)).rings, [
    {
      verdict: 'split',
      findings: [
        { code: 'wrong_address', text: /alerts-0 advertises 127.0.0.1 and .*--cluster.advertise-address/ },
        { code: 'protection_unknown' },
      ],
    },
  ]);
});

t.test('a ring is not well while its current object says that it is broken', async (t) => {
  const ready = { status: { conditions: [{ type: 'Ready', status: 'True' }] } };
  const pods = [...ring('a', 2), played(gatewayPod('node-1', ready))];
  for (const kind of ['cut_off', 'merged', 'split', 'own']) {
    const object = ringObject('a', 'enforce');
    Object.assign(object.status, { findings: { kind, head: 'The head', text: 'The text.', short: '' } });
    t.strictSame(await verdicts(t, { pods, gossiprings: [object] }), [`a.default ${kind === 'own' ? 'well' : kind}`]);
  }
});

t.test('a page that is huge, HTML or behind a login leaves the ring unknown, with the cause', async (t) => {
  const a = ring('a', 4);
  for (const [i, page] of [' '.repeat(5 * 1024 * 1024), '<!DOCTYPE html><form>', 302].entries())
    Object.assign(a[i + 1]?.pages ?? {}, { '3200/memberlist': page });
  t.strictSame(await findings(t, { pods: a }), [
    'unknown: a-1 could not be read: /memberlist on port 3200 is larger than 4 MiB.',
    'unknown: a-2 could not be read: /memberlist on port 3200 returned HTML, which suggests a login page or an old release.',
    'unknown: a-3 could not be read: /memberlist on port 3200 redirects (302), perhaps to a login.',
  ]);
});

t.test('pods that are selected and do not gossip change no verdict, unless no pod gossips', async (t) => {
  const a = ring('a', 4);
  gossip([a[0], a[1]]);
  const idle = a.slice(2);
  a[2].pages['3200/memberlist'] = "This instance doesn't use memberlist.";
  Object.assign(a[3]?.pages ?? {}, { '3200/memberlist': 404 });
  matches(t, (await check(t, { pods: a })).rings, [{ verdict: 'well', members: 2, idle: 2 }]);
  matches(t, (await check(t, { pods: [a[2]] })).rings, [{ verdict: 'no_gossip', members: 0, idle: 1 }]);
  matches(t, await findings(t, { pods: idle }), [/^unknown: a-3 could not be read/], 'no pod has the page');
  const pending = ring('a', 1, 'a', { status: { phase: 'Pending' } });
  matches(t, await findings(t, { pods: [a[2], ...pending] }), [
    /^unknown: Some of its pods are not running. The running pods do not gossip/,
  ]);
  gossip([a[0], a[1]], ...idle.slice(1).map(({ self }) => self));
  matches(t, await findings(t, { pods: a }), [/^unknown: a-3 could not be read/], 'the members list it');
});

t.test("Bitnami's Alertmanager is found beside its Prometheus, and Grafana leaves no cluster unknown", async (t) => {
  const ofRelease = (name: string, more = {}) => ({
    'app.kubernetes.io/name': name,
    'app.kubernetes.io/instance': 'mon',
    ...more,
  });
  const ofPrometheus = (component: string) => ofRelease('prometheus', { 'app.kubernetes.io/component': component });
  const alertmanager = played(
    makePod(
      'am-0',
      ofPrometheus('alertmanager'),
      [
        ['http', 9093],
        ['tcp-cluster', 9094],
        ['udp-cluster', 9094],
      ],
      {},
    ),
  );
  const peers = [{ name: '01J', address: `${alertmanager.self.Addr}:9094` }];
  alertmanager.pages['9093/api/v2/status'] = JSON.stringify({ cluster: { status: 'ready', peers } });
  const server = played(makePod('server-0', ofPrometheus('server'), [['http', 9090]], {}));
  const grafanas = ['a', 'b'].map((name) =>
    played(
      makePod(
        name,
        ofRelease('grafana'),
        [
          ['gossip-tcp', 9094],
          ['gossip-udp', 9094],
        ],
        {},
      ),
    ),
  );
  matches(t, await check(t, { pods: [alertmanager, server, ...grafanas] }), {
    rings: [{ ring: 'alertmanager.mon.default', members: 1, read: 1 }],
    unchecked: [],
    strays: ['default/a and default/b, on port 9094.'],
  });
  const { rings } = surveyPods(
    withNamespaces(
      grafanas.map(({ object }) => podOf(object)),
      [],
    ),
    gatewayOf(''),
  );
  matches(
    t,
    rings,
    [{ cluster: 'grafana.mon.default', members: [{ port: 9094 }, { port: 9094 }] }],
    'gateways find it',
  );
});

t.test('rings on the network of one node differ by their ports', async (t) => {
  const onHost = { spec: { hostNetwork: true }, status: { podIP: '192.0.2.1', podIPs: [] } };
  const [a] = ring('a', 1, 'a', onHost);
  const [b] = ring('b', 1, 'b', { ...onHost, annotations: { 'ringfence.dev/port': '7947' } });
  b.self.Port = 7947;
  gossip([b]);
  t.strictSame(await verdicts(t, { pods: [a, b] }), ['a.default well', 'b.default well']);
  gossip([a, b]);
  matches(t, (await check(t, { pods: [a, b] })).rings, [{ mergedWith: ['b.default'] }, { mergedWith: ['a.default'] }]);
});

/** Members that advertise another address than their pod's: a host port, or a wrong address. */
import t, { type Test } from 'tap';
import { matches } from '../../matches.ts';
import { podOf } from '../../modes/gateway/pods.ts';
import { gossip, hashRing, NOW_S, type PlayedPod, READY, ring, store } from './played-cluster.ts';
import { check, findings, verdicts } from './run-check.ts';

type Parts = NonNullable<Parameters<typeof ring>[3]>;

const NODE = '192.0.2.1';

/** A pod that advertises its node's address and `hostPort`. Its gRPC port is published at the next host port. */
function behindHostPort(release: string, index: number, hostPort: number, parts: Parts = {}): PlayedPod {
  const ports = [
    { name: 'http-memberlist', containerPort: 7946, hostPort },
    { name: 'grpc', containerPort: 9095, hostPort: hostPort + 1 },
    { name: 'http-metrics', containerPort: 3200 },
  ];
  const [pod] = ring(release, 1, release, {
    name: `${release}-${index}`,
    spec: { containers: [{ name: 'app', ports }] },
    status: { ...READY, hostIP: NODE },
    ...parts,
  });
  return Object.assign(pod, { self: { ...pod.self, Addr: NODE, Port: hostPort } });
}

function advertise(pods: readonly PlayedPod[], address: string): void {
  for (const { self } of pods) self.Addr = address;
}

async function codes(t: Test, pods: readonly PlayedPod[]): Promise<readonly string[] | undefined> {
  const { rings } = await check(t, { pods });
  return rings.find((one) => one.ring === 'a.default')?.findings.map(({ code }) => code);
}

t.test("pods that advertise a host port are the ring's own members", async (t) => {
  const pods = [behindHostPort('a', 0, 8301), behindHostPort('a', 1, 9301)];
  gossip(pods);
  matches(t, (await check(t, { pods })).rings, [{ verdict: 'well', members: 2, read: 2, parts: [] }]);
  for (const pod of pods) pod.self.Name = `custom-${pod.self.Port}`;
  gossip(pods);
  t.strictSame(await verdicts(t, { pods }), ['a.default well'], 'whatever their names');
});

t.test("neither a node's address nor a pod's name makes a member the ring's own", async (t) => {
  const pods = [behindHostPort('a', 0, 8301), behindHostPort('a', 1, 9301)];
  gossip(pods, { Name: 'a-1-ffffffff', Addr: NODE, Port: 7301 });
  matches(t, await findings(t, { pods }), [/^unknown: .*none of its pods: a-1-ffffffff at 192.0.2.1:7301\./]);
});

t.test("another ring's member at another host port of the same node is a merge", async (t) => {
  const [a, b] = [behindHostPort('a', 0, 8301), behindHostPort('b', 0, 9301, { namespace: 'other' })];
  const pods = [a, b];
  for (const pod of pods) gossip([pod]);
  t.strictSame(await verdicts(t, { pods }), ['a.default well', 'b.other well']);
  gossip(pods);
  matches(t, (await check(t, { pods })).rings, [{ mergedWith: ['b.other'] }, { mergedWith: ['a.default'] }]);
  matches(t, (await check(t, { pods }, 'namespaces: [default]')).rings, [{ mergedWith: ['the pod other/b-0'] }]);
});

t.test('a split between the pods of one node is found, and has each pod in one part', async (t) => {
  const onHostNetwork = (index: number, port: number): PlayedPod => {
    const [pod] = ring('a', 1, 'a', {
      name: `a-${index}`,
      annotations: { 'ringfence.dev/port': `${port}` },
      spec: { hostNetwork: true },
      status: { podIP: NODE, podIPs: [] },
    });
    pod.self.Port = port;
    return pod;
  };
  for (const podAt of [onHostNetwork, (index: number, port: number) => behindHostPort('a', index, port)]) {
    const pods = [podAt(0, 7301), podAt(1, 8301), podAt(2, 9301)];
    gossip(pods.slice(0, 2));
    gossip(pods.slice(2));
    matches(t, (await check(t, { pods })).rings, [{ parts: [['a-0', 'a-1'], ['a-2']], findings: [{ code: 'split' }] }]);
  }
});

t.test('pods of one name in two namespaces are told apart in a split', async (t) => {
  const annotations = { 'ringfence.dev/cluster': 'shared' };
  const pods = ['east', 'west'].flatMap((namespace) => ring('a', 1, 'a', { namespace, annotations }));
  matches(t, (await check(t, { pods })).rings, [{ parts: [['east/a-0'], ['west/a-0']] }]);
});

t.test('unselected components that gossip through host ports are one ring', async (t) => {
  const unselected = { 'app.kubernetes.io/part-of': 'store', 'app.kubernetes.io/component': 'store' };
  const pods = ['reader', 'writer'].map((app, i) =>
    behindHostPort('a', i, 8301 + 1_000 * i, { labels: { ...unselected, 'app.kubernetes.io/name': app } }),
  );
  gossip(pods);
  matches(t, (await check(t, { pods })).rings, [{ members: 2, mergedWith: [] }]);
});

t.test("an instance can use another of its pod's addresses than its member", async (t) => {
  const [first, second] = [behindHostPort('a', 0, 8301), behindHostPort('a', 1, 9301)];
  const pods = [first, second];
  const ingesters = {
    east: { addr: `${podOf(first.object).addresses[0]}:9095`, timestamp: NOW_S },
    west: { addr: `${NODE}:9302`, timestamp: NOW_S },
  };
  gossip(pods);
  store(pods, { 'collectors/ring': { ingesters } });
  t.strictSame(await codes(t, pods), []);

  const north = { addr: `${NODE}:7302`, timestamp: NOW_S - 900 };
  store(pods, { 'collectors/ring': { ingesters: { ...ingesters, north } } });
  t.strictSame(await codes(t, pods), ['dead_instance'], "the node's address does not give it a member");
  const other = behindHostPort('b', 0, 7301);
  gossip([other]);
  store(pods, { 'collectors/ring': { ingesters: { ...ingesters, 'b-0': north } } });
  t.strictSame(await codes(t, [...pods, other]), ['foreign_instances']);
});

t.test('hostNetwork pods of two rings have instances with the same ID and address', async (t) => {
  const pods = ['a', 'b'].map((release, i) => {
    const [pod] = ring(release, 1, release, {
      annotations: { 'ringfence.dev/port': `${7946 + i}` },
      spec: { hostNetwork: true },
      status: { podIP: NODE, podIPs: [] },
    });
    Object.assign(pod.self, { Name: `node-1-0000000${i}`, Port: 7946 + i });
    gossip([pod]);
    store([pod], { 'collectors/ring': { ingesters: { 'node-1': { addr: `${NODE}:${9095 + i}`, timestamp: NOW_S } } } });
    return pod;
  });
  t.strictSame(await verdicts(t, { pods }), ['a.default well', 'b.default well']);
});

t.test('members that all advertise the same address get one finding', async (t) => {
  for (const address of ['172.17.0.1', '127.0.0.1']) {
    const a = ring('a', 3);
    advertise(a, address);
    for (const parts of [[a], [a.slice(0, 2), a.slice(2)], a.map((pod) => [pod])]) {
      for (const part of parts) gossip(part);
      matches(t, (await check(t, { pods: a })).rings, [
        { parts: [], findings: [{ code: 'wrong_address', text: RegExp(`a-2 advertises ${address}.*advertise_addr`) }] },
      ]);
    }
  }
});

t.test('a wrong address replaces only the findings about its own member', async (t) => {
  const [a, b] = [ring('a', 4), ring('b', 1)];
  advertise([a[0]], '127.0.0.1');
  gossip(a);
  t.strictSame(await codes(t, a), ['wrong_address']);
  gossip(a, { Name: 'vm', Addr: '192.0.2.7', Port: 7946 });
  t.strictSame(await codes(t, a), ['wrong_address', 'outside_rules']);
  gossip(a.slice(0, 3));
  gossip(a.slice(3));
  t.strictSame(await codes(t, a), ['wrong_address', 'split']);
  advertise(a, '172.17.0.1');
  gossip([...a, ...b]);
  t.strictSame(await codes(t, [...a, ...b]), ['merged', 'wrong_address']);
});

t.test('an address that NAT may lead to the pod is neither wrong nor verified', async (t) => {
  const a = ring('a', 3);
  advertise([a[0]], '192.0.2.7');
  gossip(a);
  matches(t, await findings(t, { pods: a }), [/^unknown: a-0 advertises 192.0.2.7:7946\. .* cannot verify/]);
});

t.test('an app that runs alone may use a loopback address', async (t) => {
  const a = ring('a', 1);
  advertise(a, '127.0.0.1');
  gossip(a);
  hashRing(a);
  t.strictSame(await verdicts(t, { pods: a }), ['a.default well']);
});

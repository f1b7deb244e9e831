/** Which ring a Service leads to, while Services and pods change. */
import t from 'tap';
import { groupBy } from '../../../../src/base/process/group-by.ts';
import type { Service } from '../../../../src/inputs/kubernetes/service-watch.ts';
import { type BackendPod, LiveRingServices, RING_SERVICES_MAX } from '../../../../src/modes/gateway/watch/services.ts';
import { podOf, tempoPod } from '../pods.ts';

function service(namespace: string, change: Partial<Service> = {}): Service {
  const ports = [{ port: 80, target: 7946 }];
  return {
    uid: namespace,
    namespace,
    name: 'join',
    addresses: ['10.96.0.5'],
    selector: { app: 'a' },
    ports,
    ...change,
  };
}

function backend(namespace: string, host: number, cluster = 'tempo', port = 7946, labels = {}): BackendPod {
  const pod = podOf(tempoPod({ namespace, name: `pod-${host}`, labels: { app: 'a', ...labels } }));
  return { pod: { ...pod, addresses: [`10.0.0.${host}`] }, rings: [{ cluster, port }] };
}

function update(
  live: LiveRingServices,
  services: readonly Service[],
  pods: readonly BackendPod[],
  ...changed: string[]
) {
  return live.update(
    services,
    groupBy(pods, ({ pod }) => pod.namespace),
    new Set(changed),
  );
}

const linesOf = (found: ReturnType<typeof update>) =>
  [...found].flatMap(([ring, all]) => all.map(({ name, pods }) => `${ring} ${name} ${pods.map((one) => one.address)}`));
const routes = (one: Service, ...pods: BackendPod[]) => linesOf(update(new LiveRingServices(), [one], pods));

t.test("a ring's Services follow the changes in each of its namespaces", async (t) => {
  const live = new LiveRingServices();
  const [a, b] = [service('a'), service('b')];
  const pods = [backend('a', 1), backend('b', 2)];
  t.strictSame(linesOf(update(live, [a], pods, 'a', 'b')), ['tempo a/join 10.0.0.1']);
  const both = update(live, [a, b], pods);
  t.strictSame(linesOf(both), ['tempo a/join 10.0.0.1', 'tempo b/join 10.0.0.2']);
  t.equal(update(live, [a, b], pods, 'a', 'c'), both, 'the fences get no new rules without a change');
  t.strictSame(linesOf(update(live, [a, b], [backend('b', 2)], 'a')), ['tempo b/join 10.0.0.2']);
  t.strictSame(linesOf(update(live, [], [])), []);
});

t.test('the limit on Services applies to the whole ring', async (t) => {
  const ports = Array.from({ length: RING_SERVICES_MAX - 1 }, (_, port) => ({ port, target: 7946 }));
  const services = [service('a', { ports }), service('b', { ports: ports.slice(0, 2) })];
  const found = update(new LiveRingServices(), services, [backend('a', 1), backend('b', 2)]);
  t.equal(found.get('tempo')?.length, RING_SERVICES_MAX);
});

t.test('a Service lists the pods that match its whole selector, ordered by name', async (t) => {
  const pods = [2, 3, 1].map((host) => backend('a', host, 'tempo', 7946, { role: 'x' }));
  t.strictSame(routes(service('a', { selector: { app: 'a', role: 'x' } }), ...pods, backend('a', 4)), [
    'tempo a/join 10.0.0.1,10.0.0.2,10.0.0.3',
  ]);
});

t.test('a Service belongs to no ring if it also selects another ring, or leads to no pod', async (t) => {
  t.strictSame(routes(service('a'), backend('a', 1), backend('a', 2, 'loki', 7000)), []);
  t.strictSame(routes(service('a', { selector: { app: 'b' } }), backend('a', 1)), []);
  t.strictSame(routes(service('a', { addresses: ['fd00::5'] }), backend('a', 1)), []);
  const rings = [
    { cluster: 'loki', port: 7946 },
    { cluster: 'tempo', port: 7000 },
  ];
  t.strictSame(routes(service('a'), backend('a', 1), { ...backend('a', 2), rings }), []);
});

t.test('a named port leads to one ring of a pod that has two', async (t) => {
  const rings = [
    { cluster: 'loki', port: 7000 },
    { cluster: 'tempo', port: 7946 },
  ];
  const named = service('a', { ports: [{ port: 80, target: 'http-memberlist' }] });
  t.strictSame(routes(named, { ...backend('a', 1), rings }), ['tempo a/join 10.0.0.1']);
});

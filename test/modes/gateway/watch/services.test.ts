import t from 'tap';
import { groupBy } from '../../../../src/base/process/group-by.ts';
import { readService, type Service } from '../../../../src/inputs/kubernetes/service-watch.ts';
import {
  type BackendPod,
  findRingServices,
  RING_SERVICES_MAX,
  SERVICE_PODS_MAX,
} from '../../../../src/modes/gateway/watch/services.ts';
import { consulServerPod, lokiPod, podOf, tempoPod } from '../pods.ts';

const INSTANCE = 'app.kubernetes.io/instance';
const READY = { conditions: [{ type: 'Ready', status: 'True' }] };

function service(spec: object = {}, namespace = 'default'): Service {
  return readService({
    metadata: { uid: 's', namespace, name: 'join' },
    spec: { clusterIP: '10.96.0.5', selector: { [INSTANCE]: 'tempo' }, ports: [{ port: 7946 }], ...spec },
  }) as Service;
}

function tempo(address: string, status: object = {}): BackendPod {
  const pod = podOf(tempoPod({ status: { podIP: address, podIPs: [], ...status } }));
  return { pod, rings: [{ cluster: 'tempo', port: 7946 }] };
}

const LOKI: BackendPod = { pod: podOf(lokiPod()), rings: [{ cluster: 'loki', port: 7946 }] };

/** One line for each ring, ClusterIP and port. */
function ways(one: Service, ...members: BackendPod[]): string[] {
  return [
    ...findRingServices(
      [one],
      groupBy(members, ({ pod }) => pod.namespace),
    ),
  ].flatMap(([cluster, all]) =>
    all.map(
      ({ address, port, pods }) => `${cluster} ${address}:${port} ${pods.map((to) => `${to.address}:${to.port}`)}`,
    ),
  );
}

t.test("a Service is a ring's if it leads to its gossip port and selects no other ring", async (t) => {
  const find = (spec: object, namespace?: string) => ways(service(spec, namespace), tempo('10.0.0.1'), LOKI);
  t.strictSame(find({}), ['tempo 10.96.0.5:7946 10.0.0.1:7946']);
  for (const targetPort of [7946, 'http-memberlist'])
    t.strictSame(find({ ports: [{ port: 80, targetPort }] }), ['tempo 10.96.0.5:80 10.0.0.1:7946']);
  t.strictSame(find({ selector: { 'app.kubernetes.io/part-of': 'memberlist' } }), [], 'two rings');
  t.strictSame(find({ selector: { [INSTANCE]: 'mimir' } }), [], 'no pod');
  t.strictSame(find({ selector: undefined }), [], 'endpoints by hand');
  t.strictSame(find({ clusterIP: 'None' }), [], 'headless');
  t.strictSame(find({ ports: [{ port: 7946, protocol: 'UDP' }] }), [], 'datagrams');
  t.strictSame(find({ ports: [{ port: 7946, targetPort: 'grpc' }] }), [], 'another port of the pods');
  t.strictSame(find({}, 'other'), [], 'another namespace');
  t.equal(readService({ metadata: {} }), undefined);
});

t.test('a pod in two rings is reached in each by its port', async (t) => {
  const pod = podOf(consulServerPod({ status: { podIP: '10.0.0.1', podIPs: [] } }));
  const rings = [8301, 8302].map((port) => ({ cluster: `consul-${port}`, port }));
  t.strictSame(ways(service({ selector: { app: 'consul' }, ports: rings }), { pod, rings }), [
    'consul-8301 10.96.0.5:8301 10.0.0.1:8301',
    'consul-8302 10.96.0.5:8302 10.0.0.1:8302',
  ]);
});

t.test('ready pods come before running ones, and each ClusterIP leads to its own family', async (t) => {
  const [ready, running, pending] = [
    tempo('10.0.0.1', READY),
    tempo('10.0.0.2'),
    tempo('10.0.0.3', { phase: 'Pending' }),
  ];
  const leaving = { ...ready, pod: { ...ready.pod, leaving: true } };
  t.strictSame(ways(service(), pending, running, ready), ['tempo 10.96.0.5:7946 10.0.0.1:7946']);
  t.strictSame(ways(service(), pending, running, leaving), ['tempo 10.96.0.5:7946 10.0.0.2:7946']);
  t.strictSame(ways(service(), pending, { ...running, rings: [] }), ['tempo 10.96.0.5:7946 10.0.0.3:7946']);
  t.strictSame(ways(service({ clusterIPs: ['10.96.0.5', 'FD96:0::5'] }), running, tempo('fd00::2')), [
    'tempo 10.96.0.5:7946 10.0.0.2:7946',
    'tempo fd96::5:7946 fd00::2:7946',
  ]);
});

t.test('pods and Services are bounded', async (t) => {
  const pods = Array.from({ length: SERVICE_PODS_MAX + 1 }, (_, i) => tempo(`10.0.0.${i}`));
  const found = findRingServices(
    new Array(RING_SERVICES_MAX + 1).fill(service()),
    groupBy(pods, ({ pod }) => pod.namespace),
  ).get('tempo');
  t.strictSame([found?.length, found?.[0]?.pods.length], [RING_SERVICES_MAX, SERVICE_PODS_MAX]);
});

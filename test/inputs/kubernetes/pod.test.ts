import t from 'tap';
import { readPod } from '../../../src/inputs/kubernetes/pod.ts';
import { matches } from '../../matches.ts';

/** A pod as the API server sends it, cut to what is read and a little more. */
const OBJECT = {
  metadata: {
    uid: 'u-1',
    name: 'ingester-0',
    namespace: 'traces',
    labels: { 'app.kubernetes.io/instance': 'tempo' },
    annotations: { 'ringfence.dev/stage': 'accept', 'kubectl.kubernetes.io/restartedAt': 'x' },
  },
  spec: {
    nodeName: 'node-1',
    initContainers: [{ name: 'migrate' }, { name: 'ringfence', restartPolicy: 'Always' }],
    containers: [{ name: 'tempo', ports: [{ name: 'http-memberlist', containerPort: 7946 }, { containerPort: 3200 }] }],
  },
  status: { phase: 'Running', podIP: '10.1.2.3', podIPs: [{ ip: '10.1.2.3' }, { ip: 'FD00:0::5' }] },
};

t.test('a pod is read with its addresses, ports, sidecars and our annotations alone', async (t) => {
  t.strictSame(readPod(OBJECT), {
    uid: 'u-1',
    namespace: 'traces',
    name: 'ingester-0',
    node: 'node-1',
    labels: { 'app.kubernetes.io/instance': 'tempo' },
    annotations: { stage: 'accept' },
    addresses: ['10.1.2.3', 'fd00::5'],
    hostNetwork: false,
    running: true,
    finished: false,
    leaving: false,
    containers: [
      { name: 'ringfence', ports: [] },
      {
        name: 'tempo',
        ports: [
          { name: 'http-memberlist', port: 7946 },
          { name: '', port: 3200 },
        ],
      },
    ],
  });
});

t.test('a pod that is not scheduled yet, one that has ended, and one that leaves', async (t) => {
  const { metadata } = OBJECT;
  matches(t, readPod({ metadata, spec: {}, status: { phase: 'Pending' } }), { node: undefined, addresses: [] });
  matches(t, readPod({ metadata, status: { phase: 'Succeeded' } }), { finished: true });
  matches(t, readPod({ metadata: { ...metadata, deletionTimestamp: '2026-01-01T00:00:00Z' } }), { leaving: true });
});

t.test('what is no pod is refused, and what a pod should not hold is left out', async (t) => {
  for (const object of [undefined, null, 'x', {}, { metadata: { name: 'a' } }]) t.equal(readPod(object), undefined);
  const odd = { ...OBJECT, spec: { containers: [null, { ports: 'x' }] }, status: { podIP: 'nowhere', podIPs: 7 } };
  matches(t, readPod(odd), { addresses: [], containers: [{ name: '' }, { name: '' }] });
});

t.test("host ports are kept with the node's addresses, once for both protocols", async (t) => {
  const status = { ...OBJECT.status, hostIP: '192.0.2.1', hostIPs: [{ ip: '192.0.2.1' }, { ip: 'FD00:0::1' }] };
  const withPorts = (...ports: object[]) => readPod({ ...OBJECT, spec: { containers: [{ ports }] }, status });
  const gossip = { containerPort: 7946, hostPort: 8301 };
  t.strictSame(withPorts(gossip, { ...gossip, protocol: 'UDP', hostIP: '0.0.0.0' })?.hostEndpoints, [
    { address: '192.0.2.1', port: 8301, containerPort: 7946 },
    { address: 'fd00::1', port: 8301, containerPort: 7946 },
  ]);
  t.strictSame(withPorts({ ...gossip, hostIP: '192.0.2.9' })?.hostEndpoints, [
    { address: '192.0.2.9', port: 8301, containerPort: 7946 },
  ]);
  t.equal(withPorts({ ...gossip, hostIP: '127.0.0.1' })?.hostEndpoints, undefined, 'every node has that address');
  t.strictSame(Object.keys(readPod({ ...OBJECT, status }) ?? {}), Object.keys(readPod(OBJECT) ?? {}));
});

t.test("a pod's node counts as silent only if the node controller has marked the pod as not ready", async (t) => {
  const isSilent = (ready: string, containersReady: string, readinessGates: readonly object[] = []) => {
    const conditions = [
      { type: 'Ready', status: ready },
      { type: 'ContainersReady', status: containersReady },
    ];
    const spec = { ...OBJECT.spec, readinessGates };
    return readPod({ ...OBJECT, spec, status: { ...OBJECT.status, conditions } })?.isNodeSilent === true;
  };
  t.strictSame([isSilent('False', 'True'), isSilent('True', 'True'), isSilent('False', 'False')], [true, false, false]);
  t.equal(isSilent('False', 'True', [{ conditionType: 'example.com/registered' }]), false);
});

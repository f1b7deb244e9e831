/** How a gateway recognises the other gateways of its installation. */
import t from 'tap';
import type { KubernetesApi } from '../../../../src/inputs/kubernetes/api.ts';
import {
  createOwnGatewayCheck,
  GATEWAY_LOOKUP_LIFE_MS,
  GATEWAY_LOOKUP_TIMEOUT_MS,
} from '../../../../src/modes/gateway/installation/own-gateways.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { isSelected } from '../../../simulation/model/selectors.ts';

const LABELS = {
  'app.kubernetes.io/name': 'ringfence',
  'app.kubernetes.io/instance': 'ours',
  'pod-template-generation': '1',
};

function podAt(podIP: string, { namespace = 'ringfence', labels = {}, phase = 'Running' } = {}) {
  const metadata = { uid: podIP, namespace, name: podIP, labels: { ...LABELS, ...labels } };
  return { metadata, spec: {}, status: { phase, podIP } };
}

/** The node's CNI results. The sandbox of the third pod is gone. */
const ON_NODE = [
  { namespace: 'ringfence', name: 'ours-aaaaa', addresses: ['10.1.0.1'] },
  { namespace: 'ringfence', name: 'ours-bbbbb', addresses: ['10.1.0.2'] },
  { namespace: 'ringfence', name: 'ours-ccccc', addresses: ['10.1.0.3'] },
  { namespace: 'tenant', name: 'ours-ddddd', addresses: ['10.1.0.4'] },
];
const REPORTED = '10.2.0.1';

function setUp(get: KubernetesApi['get']) {
  const clock = createFakeClock();
  const isOwnGateway = createOwnGatewayCheck({
    api: { get } as KubernetesApi,
    clock,
    installation: { namespace: 'ringfence', release: 'ours', pod: 'ours-aaaaa' },
    addresses: { readPods: async () => ON_NODE.map((pod) => ({ ...pod, uid: pod.name })) },
    namespaces: { find: ([address]) => (address === '10.1.0.3' ? undefined : '/run/netns/pod') },
    reported: () => [{ address: REPORTED }],
  });
  const among = async (addresses: readonly string[]) => {
    const answers = await Promise.all(addresses.map(isOwnGateway));
    return addresses.filter((_, i) => answers[i]);
  };
  return { clock, among };
}

t.test('the API server decides, and is asked once for a burst of requests', async (t) => {
  const pods = [
    podAt('10.0.0.1'),
    podAt('10.0.0.2', { namespace: 'tenant' }),
    podAt('10.0.0.3', { labels: { 'app.kubernetes.io/instance': 'theirs' } }),
    podAt('10.0.0.4', { labels: { 'app.kubernetes.io/name': 'ringfence-webhook' } }),
    podAt('10.0.0.5', { phase: 'Failed' }),
  ];
  let requests = 0;
  const { clock, among } = setUp(async (path, query, take) => {
    requests++;
    for (const pod of pods) if (path.includes(`/${pod.metadata.namespace}/`) && isSelected(pod, query)) take?.(pod);
    return { metadata: { resourceVersion: '1' }, items: [] };
  });
  const addresses = [...pods.map(({ status }) => status.podIP), REPORTED];
  t.strictSame(await among(addresses), ['10.0.0.1']);
  pods.shift();
  t.strictSame([await among(addresses), requests], [['10.0.0.1'], addresses.length]);
  await clock.pass(GATEWAY_LOOKUP_LIFE_MS);
  t.strictSame(await among(addresses), []);
});

t.test("without the API server, the node's CNI results and the leader's last request decide", async (t) => {
  const { clock, among } = setUp(
    (_path, _query, _take, signal) =>
      new Promise((_, reject) => signal?.addEventListener('abort', () => reject(new Error('timed out')))),
  );
  const found = among(['10.1.0.2', '10.1.0.3', '10.1.0.4', REPORTED, '10.2.0.2']);
  await clock.pass(GATEWAY_LOOKUP_TIMEOUT_MS);
  t.strictSame(await found, ['10.1.0.2', REPORTED]);
});

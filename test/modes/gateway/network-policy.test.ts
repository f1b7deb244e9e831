import t from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { readPodPorts } from '../../../src/inputs/kubernetes/declared-ports.ts';
import { fieldsOf } from '../../../src/inputs/kubernetes/fields.ts';
import { surveyPods } from '../../../src/modes/gateway/members/survey.ts';
import { policiesFor, portLimitWarning } from '../../../src/modes/gateway/network-policy.ts';
import { matches } from '../../matches.ts';
import { alertmanagerPod, consulServerPod, lokiPod, makePod, podOf, tempoPod } from './pods.ts';

function policies(pods: readonly object[], settings = '') {
  const { gateway } = parseConfig(`gateway: { ${settings} }`, 'g.yaml', {});
  if (gateway === undefined) throw new TypeError('the file has no gateway');
  const known = pods.map((pod) => ({ pod: podOf(pod), namespaceAnnotations: {} }));
  return policiesFor(surveyPods(known, gateway).rings, gateway, {
    gossipOnly: false,
    pods: pods.map(readPodPorts),
    adminPort: 9_746,
  });
}

const tcp = (port: number) => ({ protocol: 'TCP', port });

t.test('a ring gossips with itself alone, and every other port stays open', async (t) => {
  const [ring, ...others] = policies([tempoPod({ namespace: 'traces' }), tempoPod({ namespace: 'traces' })]);
  t.strictSame(others, []);
  const matchLabels = { 'app.kubernetes.io/instance': 'tempo' };
  const both = (port: number, endPort?: number) =>
    ['TCP', 'UDP'].map((protocol) => ({ protocol, port, ...(endPort === undefined ? {} : { endPort }) }));
  t.strictSame(ring, {
    cluster: 'tempo.traces',
    policies: [
      {
        apiVersion: 'networking.k8s.io/v1',
        kind: 'NetworkPolicy',
        metadata: { name: 'gossip-tempo', namespace: 'traces' },
        spec: {
          podSelector: { matchLabels },
          policyTypes: ['Ingress'],
          ingress: [
            {
              from: [
                {
                  namespaceSelector: { matchLabels: { 'kubernetes.io/metadata.name': 'traces' } },
                  podSelector: { matchLabels },
                },
              ],
              ports: both(7_946),
            },
            { ports: [...both(1, 7_945), ...both(7_947, 65_535), ...[3_200, 9_095, 9_746].map(tcp)] },
          ],
        },
      },
    ],
    why: undefined,
  });
});

t.test('without endPort, the declared ports of all selected pods stay open, except the gossip port', async (t) => {
  const release = { 'app.kubernetes.io/instance': 'tempo' };
  const ports = [
    { containerPort: 6_831, protocol: 'UDP' },
    { containerPort: 9_000, protocol: 'SCTP' },
  ];
  const [ring] = policies([
    tempoPod(),
    makePod('cache', release, [['client', 11_211]], {}),
    makePod('agent', release, [], { spec: { initContainers: [{ restartPolicy: 'Always', ports }] } }),
    makePod('other-release', { 'app.kubernetes.io/instance': 'shop' }, [['http', 80]], {}),
    makePod('other-namespace', release, [['http', 81]], { namespace: 'staging' }),
  ]);
  t.strictSame(
    ring?.policies[0]?.spec.ingress[1]?.ports.filter((port) => !('endPort' in port)),
    [...[3_200, 9_095, 9_746, 11_211].map(tcp), { protocol: 'UDP', port: 6_831 }],
  );
});

t.test('a policy with more ports than the Amazon VPC CNI supports gets a warning', async (t) => {
  const warningsWith = (length: number) => {
    const ports = Array.from({ length }, (_, i) => [`port-${i}`, 100 + i] as const);
    const extra = makePod('extra', { 'app.kubernetes.io/instance': 'tempo' }, ports, {});
    return policies([tempoPod(), extra])[0]?.policies.map(portLimitWarning);
  };
  t.strictSame(warningsWith(15), [undefined]);
  matches(t, warningsWith(16), [/lists 25 ports/]);
});

t.test('rings that labels cannot tell, or that no policy can name', async (t) => {
  matches(t, policies([tempoPod({ spec: { hostNetwork: true } })]), [{ policies: [], why: /hostNetwork/ }]);
  matches(t, policies([tempoPod()], 'cluster: everything'), [
    { policies: [], why: /cannot be selected by the labels/ },
  ]);
  const annotated = tempoPod({ annotations: { 'ringfence.dev/cluster': 'mine' } });
  matches(t, policies([tempoPod(), annotated]), [
    { cluster: 'mine', policies: [], why: 'has the same labels as tempo.default' },
    { cluster: 'tempo.default', policies: [], why: 'has the same labels as mine' },
  ]);
  const consul = 'selector: app=consul, cluster: "{release}.{namespace}:{port}"';
  matches(t, policies([consulServerPod()], consul), [
    { policies: [], why: 'has the same labels as consul.default:8302' },
    { cluster: 'consul.default:8302', policies: [], why: 'has the same labels as consul.default:8301' },
  ]);
});

t.test('two apps of one release get a policy each', async (t) => {
  const labels = { 'app.kubernetes.io/instance': 'stack' };
  const selectors = policies([tempoPod({ labels }), alertmanagerPod({ labels }), consulServerPod()]).map(
    ({ policies: [one] }) => (one as { spec: { podSelector: unknown } }).spec.podSelector,
  );
  t.strictSame(selectors, [
    { matchLabels: { alertmanager: 'main', 'app.kubernetes.io/managed-by': 'prometheus-operator' } },
    { matchLabels: { app: 'consul', release: 'consul' } },
    { matchLabels: { ...labels, 'app.kubernetes.io/name': 'tempo' } },
  ]);
});

t.test("the policies of an umbrella release's rings tell its apps apart", async (t) => {
  const labels = { 'app.kubernetes.io/instance': 'r' };
  t.strictSame(
    policies([lokiPod({ labels }), tempoPod({ labels })]).map(
      ({ policies }) => fieldsOf(fieldsOf(policies[0])['spec'])['podSelector'],
    ),
    ['loki', 'tempo'].map((name) => ({ matchLabels: { ...labels, 'app.kubernetes.io/name': name } })),
  );
});

import t from 'tap';
import { meshOf, readMeshSettings, whyMeshTakes } from '../../../src/inputs/kubernetes/mesh.ts';
import { matches } from '../../matches.ts';

const istio = (inbound: string, outbound: string) => ({
  'sidecar.istio.io/status': '{}',
  'traffic.sidecar.istio.io/excludeInboundPorts': inbound,
  'traffic.sidecar.istio.io/excludeOutboundPorts': outbound,
});

t.test('each gossip port must be excluded in both directions', async (t) => {
  t.equal(whyMeshTakes([7946], istio('80, 7946', '7946')), undefined);
  for (const outbound of ['', '17946', 'gossip']) matches(t, whyMeshTakes([7946], istio('7946', outbound)), /Istio/);
  matches(t, whyMeshTakes([8301, 8302], istio('8301', '8301')), /by adding 8302 and the admin port 9746 to/);
});

t.test("a namespace's exclusions count for Linkerd only, unless the pod has its own", async (t) => {
  const linkerd = {
    'linkerd.io/inject': 'enabled',
    'config.linkerd.io/skip-inbound-ports': '7000-8000',
    'config.linkerd.io/skip-outbound-ports': '7946',
  };
  t.equal(whyMeshTakes([7946], {}, linkerd), undefined);
  matches(t, whyMeshTakes([7946], { 'config.linkerd.io/skip-inbound-ports': '80' }, linkerd), /Linkerd/);
  matches(t, whyMeshTakes([7946], {}, istio('7946', '7946')), /Istio/);
});

t.test('the advice says what an excluded port loses, and only Istio needs mTLS turned off first', async (t) => {
  const withIstio = whyMeshTakes([7946], istio('', ''));
  matches(t, withIstio, /first turn off mTLS.*ring splits.*Then exclude.*lose the mesh's mTLS and authorization/);
  const withLinkerd = whyMeshTakes([7946], { 'linkerd.io/inject': 'enabled' });
  matches(t, withLinkerd, /7946: exclude the port.*lose the mesh's mTLS and authorization/);
});

t.test('an ambient pod is advised to stay in the mesh, and to use a cluster label', async (t) => {
  const why = whyMeshTakes([7946], {}, { 'istio.io/dataplane-mode': 'ambient' });
  matches(
    t,
    why,
    /Keep the pod in the mesh.*cluster label.*single rollout splits.*turns off mTLS and AuthorizationPolicies on all/,
  );
  t.notOk(why?.includes('dataplane-mode'));
});

t.test("the advice fits in the 500 bytes of a gateway's status", async (t) => {
  const pods = [
    istio('', ''),
    { 'ambient.istio.io/redirection': 'enabled' },
    { 'consul.hashicorp.com/connect-inject': 'true' },
  ];
  for (const pod of pods) {
    const { length } = `has no fence, because it ${whyMeshTakes([8301, 8302], pod)}`;
    t.ok(length <= 500, `${meshOf(pod)?.name}: ${length} bytes`);
  }
});

t.test('a pod can leave an ambient namespace', async (t) => {
  const ambient = { 'istio.io/dataplane-mode': 'ambient' };
  t.equal(whyMeshTakes([7946], { 'istio.io/dataplane-mode': 'none' }, ambient), undefined);
});

t.test('only short settings of meshes are kept', async (t) => {
  t.equal(readMeshSettings({ app: 'loki' }, { 'not-istio.io/a': 'b' }), undefined);
  const key = 'sidecar.istio.io/status';
  t.strictSame(readMeshSettings({}, { [key]: 'x'.repeat(1_000) }), { [key]: '' });
});

t.test(
  "each mesh is recognised by its opt-in setting and by its injector's mark, unless the pod opts out",
  async (t) => {
    const cases: [Record<string, string>, string | undefined][] = [
      [{ 'sidecar.istio.io/inject': 'true' }, 'Istio'],
      [{ 'istio-injection': 'enabled' }, 'Istio'],
      [{ 'istio.io/rev': 'canary' }, 'Istio'],
      [{ 'istio.io/rev': 'canary', 'istio-injection': 'disabled' }, undefined],
      [{ 'istio-injection': 'enabled', 'sidecar.istio.io/inject': 'false' }, undefined],
      [{ 'ambient.istio.io/redirection': 'enabled' }, 'Istio ambient'],
      [{ 'linkerd.io/inject': 'ingress' }, 'Linkerd'],
      [{ 'linkerd.io/proxy-version': 'edge' }, 'Linkerd'],
      [{ 'linkerd.io/inject': 'disabled' }, undefined],
      [{ 'kuma.io/sidecar-injection': 'enabled' }, 'Kuma'],
      [{ 'kuma.io/sidecar-injected': 'true' }, 'Kuma'],
      [{ 'kuma.io/sidecar-injection': 'disabled' }, undefined],
      [{ 'consul.hashicorp.com/connect-inject': 'true' }, 'Consul'],
      [{ 'consul.hashicorp.com/connect-inject-status': 'injected' }, 'Consul'],
      [{ 'consul.hashicorp.com/connect-inject': 'true', 'consul.hashicorp.com/transparent-proxy': 'false' }, undefined],
    ];
    for (const [labels, name] of cases)
      t.equal(meshOf(readMeshSettings(labels, {}))?.name, name, JSON.stringify(labels));
  },
);

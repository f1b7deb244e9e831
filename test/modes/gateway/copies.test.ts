/** Rollout controllers copy workloads, and change the app's name in the copy. */
import t from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { selectorWithCopies } from '../../../src/inputs/kubernetes/copies.ts';
import { AppNamings, type AppRecord } from '../../../src/modes/gateway/members/app-namings.ts';
import { selectPods } from '../../../src/modes/gateway/members/selection.ts';
import { surveyPods } from '../../../src/modes/gateway/members/survey.ts';
import { policiesFor } from '../../../src/modes/gateway/network-policy.ts';
import { planPod } from '../../../src/modes/gateway/plan.ts';
import { listRings, ringsWithCopies } from '../../../src/modes/leader/gossip-rings.ts';
import { makePod, podOf } from './pods.ts';

const NAME = 'app.kubernetes.io/name';
const RELEASE = 'app.kubernetes.io/instance';

function pod(name: string, labels = {}, parts: Parameters<typeof makePod>[3] = {}): object {
  const ports = [['memberlist', 7946]] as const;
  return makePod(name, { [NAME]: name, [RELEASE]: 'prod', ...labels }, ports, parts);
}

const member = (name: string, labels = {}) => pod(name, { 'app.kubernetes.io/part-of': 'memberlist', ...labels });

function gatewayOf(settings: string) {
  const { gateway } = parseConfig(`gateway: { ${settings} }`, 'g.yaml', {});
  if (gateway === undefined) throw new TypeError('the file has no gateway');
  return gateway;
}

function planned(pods: readonly object[], settings = '', records: readonly AppRecord[] = []) {
  const gateway = gatewayOf(settings);
  const appNamings = new AppNamings();
  appNamings.setFromGossipRings(records);
  return selectPods(
    pods.map(podOf),
    gateway,
    (one, origin) => {
      const facts = { pod: one, origin, namespaceAnnotations: {} };
      const plan = planPod(facts, gateway);
      return { ...facts, plan, rings: plan.rings };
    },
    { appNamings },
  );
}

const ringsOf = (...args: Parameters<typeof planned>) =>
  Object.fromEntries(planned(...args).map((one) => [one.pod.name, one.rings?.map(({ cluster }) => cluster).join()]));

t.test('a copy is in the ring of its original, whichever has the member label', async (t) => {
  for (const copy of ['cortex-primary', 'cortex-canary']) {
    const expected = { cortex: 'prod.default', [copy]: 'prod.default' };
    t.strictSame(ringsOf([member('cortex'), pod(copy)]), expected);
    t.strictSame(ringsOf([pod('cortex'), member(copy)]), expected);
  }
  const facts = [member('tempo'), member('tempo-primary')].map((one) => ({
    pod: podOf(one),
    namespaceAnnotations: {},
  }));
  t.equal(surveyPods(facts, gatewayOf('')).rings[0]?.doubt, undefined, 'they are not two apps');
});

t.test('a similar name is not enough', async (t) => {
  for (const [why, other] of Object.entries({
    'another release': pod('loki-primary', { [RELEASE]: 'test' }),
    'a release with the suffix': pod('loki', { [RELEASE]: 'prod-primary' }, { name: 'other' }),
    'another namespace': pod('loki-primary', {}, { namespace: 'other' }),
    'another ring': pod('loki-primary', {}, { annotations: { 'ringfence.dev/cluster': 'other' } }),
    'another suffix': pod('loki-gateway'),
    'Loki Canary': pod('loki-canary'),
    "a subchart's alias": pod('loki-primary', { 'helm.sh/chart': 'loki-primary-6.1.0' }),
  }))
    t.strictSame(ringsOf([member('loki'), other]), { loki: 'prod.default' }, why);
});

t.test("a known app's ring has the original's name, even while only copies run", async (t) => {
  const consul = makePod('consul', { app: 'consul-primary', release: 'dc' }, [['serflan-tcp', 8301]], {});
  t.strictSame(ringsOf([pod('pyroscope-primary'), consul]), {
    'pyroscope-primary': 'pyroscope.prod.default',
    consul: 'consul.dc.default',
  });
});

t.test("an umbrella chart's apps stay apart", async (t) => {
  t.strictSame(ringsOf(['tempo', 'tempo-primary', 'loki', 'loki-primary'].map((name) => member(name))), {
    tempo: 'prod.default',
    'tempo-primary': 'prod.default',
    loki: 'loki.prod.default',
    'loki-primary': 'loki.prod.default',
  });
});

t.test('rings that 0.4.0 has named keep their names', async (t) => {
  const records = ['tempo', 'loki-primary'].map(
    (name): AppRecord => ({ id: `default/prod/${name}`, naming: 'release', isAdvanced: true }),
  );
  t.equal(ringsOf([member('tempo'), member('loki-primary')], '', records)['loki-primary'], 'prod.default');
  t.strictSame(ringsOf([member('loki-primary')], `cluster: "{${NAME}}.{namespace}"`), {
    'loki-primary': 'loki-primary.default',
  });
});

t.test('a selector also selects the copies, unless it excludes them', async (t) => {
  const pods = [pod('serf'), pod('serf-primary')];
  const cluster = `cluster: "{${NAME}}.{namespace}"`;
  t.strictSame(ringsOf(pods, `selector: "${NAME}=serf", ${cluster}`), {
    serf: 'serf.default',
    'serf-primary': 'serf.default',
  });
  t.strictSame(Object.keys(ringsOf(pods, `selector: "${NAME}=serf,${NAME}!=serf-primary"`)), ['serf']);
  t.equal(
    selectorWithCopies('app in (loki, b),tier=x,name'),
    'app in (loki,loki-primary,b,b-primary,b-canary),tier=x,name',
  );
});

t.test('a rollback lowers only the rings that 0.4.0 would get wrong', async (t) => {
  const lowered = (pods: readonly object[], settings = '') =>
    [...ringsWithCopies(listRings(planned(pods, settings), []), gatewayOf(settings))].sort();
  t.strictSame(lowered([member('loki'), member('loki-primary'), pod('loki')]), []);
  t.strictSame(lowered([member('loki'), pod('loki-primary')]), ['prod.default']);
  t.strictSame(lowered([member('tempo'), member('loki-primary')]), ['loki.prod.default', 'prod.default']);
  t.strictSame(lowered([pod('serf-primary')], `selector: "${NAME}=serf"`), ['prod.default']);
});

t.test('a NetworkPolicy selects the copy and its canary', async (t) => {
  const gateway = gatewayOf('');
  const { rings } = surveyPods([{ pod: podOf(pod('pyroscope-primary')), namespaceAnnotations: {} }], gateway);
  const [ring] = policiesFor(rings, gateway, { gossipOnly: true, pods: [], adminPort: 0 });
  t.strictSame(ring?.policies[0]?.spec.podSelector, {
    matchExpressions: [
      { key: NAME, operator: 'In', values: ['pyroscope', 'pyroscope-primary', 'pyroscope-canary'] },
      { key: RELEASE, operator: 'In', values: ['prod'] },
    ],
  });
});

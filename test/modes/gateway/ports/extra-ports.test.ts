/** A member's second gossip port is reported where the pod listens on it, and the printed annotation makes it a ring of its own. */
import t, { type Test } from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { isExtraFence } from '../../../../src/modes/gateway/ports/extra-ports.ts';
import { OPEN_PORTS_CHECK_MS } from '../../../../src/modes/gateway/ports/open-ports.ts';
import { unfencedPortFindings } from '../../../../src/report/findings/of-ports.ts';
import { matches } from '../../../matches.ts';
import { setUp } from '../mock-gateway.ts';
import { consulServerPod, cortexAlertmanagerPod, makePod, mimirPod, podOf } from '../pods.ts';

const RING = 'metrics.default';
const EXTRA_RING = 'port-9094.metrics.default';
const ALERTMANAGER = { 'app.kubernetes.io/component': 'alertmanager' };
const CORTEX = { 'app.kubernetes.io/name': 'cortex', 'app.kubernetes.io/instance': 'metrics' };

/** A running gateway beside the pods. Each listens on `ports`. */
async function start(t: Test, objects: readonly object[], ports: readonly number[], settings = 'stage: enforce') {
  const played = setUp(t, settings);
  const { world, spaces, gateway, clock, view } = played;
  const pods: Pod[] = objects.map(podOf);
  for (const { name, addresses } of pods) {
    spaces.set(name, addresses.join());
    for (const port of ports) world.listening.add(`${name} ${port}`);
  }
  gateway.start();
  const change = async (act: () => unknown) => {
    await played.after(act);
    await clock.pass(2 * OPEN_PORTS_CHECK_MS);
  };
  await change(() => (world.pods = pods));
  return {
    ...played,
    change,
    findings: (ring = RING) => unfencedPortFindings(view.unfencedPorts().filter((one) => one.ring === ring)),
    configs: () => [...played.fences].map(({ config }) => config).sort((a, b) => (a.name < b.name ? -1 : 1)),
  };
}

t.test('the printed annotation fences the port, and leaves the first ring alone', async (t) => {
  const ingester = mimirPod({ name: 'ingester', labels: CORTEX });
  const querier = makePod('querier', CORTEX, [], {});
  const pods = [cortexAlertmanagerPod({ name: 'a' }), cortexAlertmanagerPod({ name: 'b' }), ingester, querier];
  const { findings, configs, change, world, gateway } = await start(t, pods, [7946, 9094]);
  const [finding, ...others] = findings();
  t.strictSame(others, []);
  matches(t, finding, {
    code: 'second_port_unfenced',
    level: 'warning',
    text: /^Gossip port 9094 of default\/a and default\/b has no fence\. .* namespace default ringfence.dev\/extra-ports=9094/,
  });
  const before = configs();
  const [, name = '', value = ''] = /ringfence\.dev\/([a-z-]+)=([\d,]+)/.exec(finding?.text ?? '') ?? [];
  await change(() => world.annotations.set('default', { [name]: value }));

  t.strictSame(findings(), []);
  t.strictSame(
    configs()
      .filter(({ cluster }) => cluster === RING)
      .map(({ learned, ...config }) => config),
    before,
  );
  const starting = { cluster: EXTRA_RING, stage: undefined, birthStage: undefined, floor: 'observe', goal: 'enforce' };
  matches(t, configs().filter(isExtraFence), [
    { name: 'default/a:9094', mode: { port: 9094 }, ...starting },
    { name: 'default/b:9094', mode: { port: 9094 }, ...starting },
  ]);
  const inExtraRing = gateway.members().filter(({ rings }) => rings?.some(({ cluster }) => cluster === EXTRA_RING));
  t.strictSame(
    inExtraRing.map(({ pod }) => pod.name),
    ['a', 'b'],
    'neither other members nor siblings join it',
  );
});

t.test('a port on which nothing listens is not reported', async (t) => {
  const sharded = [
    cortexAlertmanagerPod({ name: 'a' }),
    mimirPod({ name: 'b', labels: { ...CORTEX, ...ALERTMANAGER } }),
  ];
  const { findings, change, world } = await start(t, sharded, [7946]);
  t.strictSame(findings(), []);
  await change(() => world.listening.add('b 9094'));
  matches(t, findings(), [{ text: /^Gossip port 9094 of default\/b has/ }], 'an Alertmanager need not list its port');
  await change(() => world.listening.delete('b 9094'));
  t.equal(findings().length, 1, 'a restart of the app does not end the finding');
  await change(() => (world.pods = []));
  t.strictSame(findings(), []);
});

t.test("Consul's WAN port is only a note", async (t) => {
  const { findings } = await start(t, [consulServerPod()], [8301, 8302]);
  matches(t, findings('consul.consul.default'), [{ code: 'wan_port_unfenced', level: 'note', text: /port 8302/ }]);
});

t.test("the advice keeps the annotation's other ports, and goes to the pod if that has the annotation", async (t) => {
  const pod = cortexAlertmanagerPod({ annotations: { 'ringfence.dev/extra-ports': '7000' } });
  const { findings, configs } = await start(t, [pod], [7946, 9094]);
  matches(t, findings(), [{ text: /annotate the pod template with ringfence.dev\/extra-ports: "7000,9094"/ }]);
  t.strictSame(
    configs().map(({ cluster }) => cluster),
    [RING, 'port-7000.metrics.default'],
  );
});

t.test('settings for the first ring cannot start the extra ring above observe', async (t) => {
  const annotations = {
    'ringfence.dev/extra-ports': '7946,9094',
    'ringfence.dev/transport': 'dskit',
    'ringfence.dev/wire': 'own',
  };
  const settings = 'stage: enforce, app: { sends: none, takes: none }, rings: [{ ring: "*.default", cluster: prod }]';
  const { configs } = await start(t, [cortexAlertmanagerPod({ annotations })], [7946, 9094], settings);
  matches(t, configs(), [
    { cluster: 'prod', stage: 'enforce', floor: 'accept' },
    { cluster: 'port-9094.prod', stage: undefined, floor: 'observe' },
  ]);
});

t.test('a wrong annotation, or a name that would be too long, costs the first ring nothing', async (t) => {
  const long = 'x'.repeat(250);
  for (const [cluster, value] of [
    [RING, '9094;'],
    [long, '9094'],
  ] as const) {
    const annotations = { 'ringfence.dev/cluster': cluster, 'ringfence.dev/extra-ports': value };
    const { configs, findings } = await start(t, [cortexAlertmanagerPod({ annotations })], [7946, 9094]);
    matches(t, configs(), [{ cluster, stage: 'enforce' }]);
    t.equal(findings(cluster).length, 1);
  }
});

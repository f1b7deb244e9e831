/** The chart on nodes whose CPU is requested to 95%: no pod is evicted, and no guarded node loses its gateway. */
import t, { type Test } from 'tap';
import { DIST } from '../commands/cli/fence-process.ts';
import { type Cluster, NODES, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import {
  FREE_MILLICORES,
  fillNodes,
  idlePod,
  millicoresOf,
  podsOf,
  runOf,
  untilReady,
} from '../kubernetes/rig/nodes/full-nodes.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { NAMESPACE, prepareRings } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireNodes();
const SIZE = 2;
/** Requests in millicores. */
const [GATEWAY, SMALL_GATEWAY] = [300, FREE_MILLICORES];

t.test('full nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  const kubectl = (...args: readonly string[]) => cluster.run('kubectl', ...args);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await gateways.createNamespace(cluster);
  await startRings(cluster, SIZE);
  const wholeNode = await millicoresOf(cluster);
  const request = (millicores: number) => `resources.requests.cpu=${millicores}m`;
  const upgrade = (value: string) => gateways.helm(cluster, 'upgrade', version.chart, '--reuse-values', '--set', value);
  const step = (name: string, act: (t: Test) => Promise<void>) =>
    t.test(name, (t) => scene(t, cluster, { size: SIZE }, () => act(t)));

  await fillNodes(cluster, GATEWAY);
  await cluster.apply(NODES.map((node) => idlePod(`spare-${node}`, node, GATEWAY)));
  await untilReady(cluster, 'default', 2 * NODES.length);

  await step('an install waits, and goes on when room is freed', async (t) => {
    const values = [
      ...gateways.imageValues(version.image),
      request(GATEWAY),
      gateways.WITHOUT_WAIT,
      'gateway.stage=observe',
      ...gateways.QUICK_CLIMB,
    ];
    t.strictSame(
      await podsLostBy(cluster, () => gateways.helm(cluster, 'install', version.chart, ...gateways.set(values))),
      [],
    );
    await kubectl('delete', 'pod', ...NODES.map((node) => `spare-${node}`));
    await untilReady(cluster, 'ringfence', NODES.length);
    await gateways.reachStage(cluster, 'observe');
  });

  await step('a changed stage replaces no pod', async (t) => {
    const before = (await podsOf(cluster)).map(runOf);
    await upgrade('gateway.stage=accept');
    await gateways.hurryValues(cluster);
    await gateways.reachStage(cluster, 'accept');
    t.strictSame((await podsOf(cluster)).map(runOf), before);
  });

  const untilObjectSays = (words: RegExp) =>
    waitUntil(`the object says ${words}`, async () =>
      [await kubectl('get', 'gossiprings', '-A', '-o=wide')].filter((table) => !words.test(table)),
    );

  await step('a wrong value is refused by name, and the fences keep what they had', async (t) => {
    // The chart's schema checks IPv6 addresses only roughly, so this one reaches the gateways.
    await upgrade('gateway.stage=observe,gateway.admit.cidrs={fd00:::1/64}');
    await gateways.hurryValues(cluster);
    await untilObjectSays(/accept +gateway.stage .*keep their previous Helm values.*gateway.admit.cidrs\[0\]/);
    t.comment(await kubectl('get', 'gossiprings', '-A', '-o=wide'));
    t.comment(await gateways.ringfence(cluster, 'status').catch(String));
    await gateways.reachStage(cluster, 'accept');
    await upgrade('gateway.stage=accept,gateway.admit.cidrs={192.0.2.0/24}');
    await gateways.hurryValues(cluster);
  });

  await step('a new image waits beside the old gateway, and goes on with a lower request', async (t) => {
    const next = version.image.replace(/:.*/, ':next');
    for (const node of NODES) await cluster.onNode(node, 'ctr', '-n', 'k8s.io', 'images', 'tag', version.image, next);
    t.strictSame(await podsLostBy(cluster, () => upgrade('image.tag=next')), []);
    await gateways.reachStage(cluster, 'accept');
    const waits =
      /The gateway for node node\d is Pending, because the node lacks capacity.* An older gateway still protects that node\. Free up capacity/;
    await untilObjectSays(waits);
    const checked = await cluster.run('sh', '-c', '"$@" || true', 'sh', process.execPath, DIST, 'check');
    matches(t, checked.replace(/\s+/g, ' '), waits, 'the check names the node too');

    const others = async () => (await podsOf(cluster)).filter((pod) => !isGateway(pod)).map(runOf);
    const before = await others();
    await upgrade(request(SMALL_GATEWAY));
    await gateways.untilReplaced(cluster);
    await gateways.reachStage(cluster, 'accept');
    t.strictSame(await others(), before, 'all other pods run on');
  });

  await t.test('on a new node the gateway gets its room before pods that have waited', async (t) => {
    await kubectl('delete', 'statefulsets', '--all', '-n', NAMESPACE);
    await cluster.cutPower(2);
    await kubectl('delete', 'node', 'node2');
    await kubectl('delete', 'pods', '-A', '--field-selector=spec.nodeName=node2', '--force');
    await kubectl('delete', 'pod', 'ballast-1');
    await cluster.apply(['a', 'b'].map((name) => idlePod(`half-${name}`, 2, wholeNode / 2)));
    await cluster.boot(2);
    await untilReady(cluster, 'ringfence', NODES.length);
    await untilReady(cluster, 'default', 1);
    const halves = (await podsOf(cluster)).filter(({ metadata }) => metadata.namespace === 'default');
    t.strictSame(halves.map(({ status }) => status.phase).sort(), ['Pending', 'Running']);
  });

  await t.test('a written system-node-critical evicts', async (t) => {
    await cluster.apply([idlePod('half-c', 1, wholeNode / 2)]);
    await untilReady(cluster, 'default', 2);
    const lost = await podsLostBy(cluster, () =>
      upgrade(`priorityClassName=system-node-critical,${request(wholeNode / 2)}`),
    );
    matches(t, lost.join(), /half-/);
  });
});

/** The pods, gateways too, that end after `act`. It resolves with none only once the scheduler has left a gateway waiting. */
async function podsLostBy(cluster: Cluster, act: () => Promise<unknown>): Promise<readonly string[]> {
  const before = (await podsOf(cluster)).map(runOf);
  const lost = async () => {
    const now = (await podsOf(cluster)).map(runOf);
    return before.filter((run) => !now.includes(run));
  };
  await act();
  await waitUntil('the scheduler has decided', async () => {
    const verdicts = JSON.stringify((await podsOf(cluster)).filter(isGateway).map(({ status }) => status.conditions));
    return /Insufficient cpu.*preemptionPolicy=Never/.test(verdicts) || (await lost()).length > 0 ? [] : [verdicts];
  });
  return lost();
}

function isGateway({ metadata }: KubernetesObject): boolean {
  return metadata.namespace === 'ringfence';
}

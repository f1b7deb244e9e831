/** With `webhook.awaitGateway` no app is faster than its fence: neither when many pods start at once, nor after a power cut. */
import t, { type Test } from 'tap';
import { type Cluster, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { FENCED, isOfRing, NAMESPACE, prepareRings } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const SIZE = 4;
const WHOLE_WITHIN_MS = 60_000;

t.test('apps that wait for their fence', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, 'gateway.stage=enforce', 'webhook.awaitGateway=true', 'webhook.replicas=1');
  await t.test('new pods', async (t) => {
    await scene(t, cluster, { size: SIZE }, () => startRings(cluster, SIZE));
    await assertAwaited(t, cluster);
  });
  await t.test('a reboot', async (t) => {
    await scene(t, cluster, { size: SIZE, withinMs: WHOLE_WITHIN_MS }, async () => {
      await cluster.cutPower(1);
      await cluster.boot(1);
    });
    await assertAwaited(t, cluster);
  });
});

/** The members of the fenced rings, and no others, have the init container. It says nothing unless it gives up. */
async function assertAwaited(t: Test, cluster: Cluster): Promise<void> {
  const query = 'jsonpath={range .items[*]}{.metadata.name} {.spec.initContainers[*].name}{"\\n"}{end}';
  const lines = (await cluster.run('kubectl', 'get', 'pods', '-n', NAMESPACE, '-o', query)).trim().split('\n');
  const pods = lines.map((line) => line.trim().split(' ') as [name: string, container?: string]);
  const waiting = pods.filter(([, container]) => container === 'ringfence-await').map(([name]) => name);
  const members = pods.map(([name]) => name).filter((name) => FENCED.some((ring) => isOfRing(ring, name)));
  t.strictSame([waiting, waiting.length], [members, FENCED.length * SIZE], 'the members have the init container');
  const logOf = (pod: string) => cluster.run('kubectl', 'logs', '-n', NAMESPACE, pod, '-c', 'ringfence-await');
  t.equal((await Promise.all(waiting.map(logOf))).join(''), '', 'none of them gave up waiting');
}

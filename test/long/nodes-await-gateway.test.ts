/** With `webhook.awaitGateway` no app is faster than its fence: neither when many pods start at once, nor after a power cut. */

import t, { type Test } from 'tap';
import { type Cluster, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { statusOf } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, isOfRing, leakedToControls, NAMESPACE, prepareRings, RENAMED } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const REBOOTS = Number(process.env['REBOOTS'] ?? 2);
const MEET_WITHIN_MS = 30_000;
const SIZE = 4;
const WHOLE_WITHIN_MS = 60_000;

t.test('apps that wait for their fence', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, 'gateway.stage=enforce', 'webhook.awaitGateway=true', 'webhook.replicas=1');
  const expected = { size: SIZE, rings: RENAMED };
  await t.test('new pods', async (t) => {
    await scene(t, cluster, expected, () => startRings(cluster, SIZE, {}, RENAMED));
    await assertAwaited(t, cluster);
    for (const ring of FENCED) t.equal((await statusOf(cluster, ring)).startUnfenced, 0);
  });
  for (let turn = 1; turn <= REBOOTS && t.passing(); turn++)
    await t.test(`reboot ${turn}`, async (t) => {
      const node = turn % 2 === 1 ? 1 : 2;
      await scene(t, cluster, { ...expected, withinMs: WHOLE_WITHIN_MS }, async () => {
        await cluster.cutPower(node);
        await cluster.boot(node);
        await sleep(MEET_WITHIN_MS);
      });
      await assertAwaited(t, cluster);
      t.strictSame(await leakedToControls(cluster), [], 'the unfenced rings have nothing of the fenced ones');
    });
});

/** The members of the fenced rings, and no others, have the init container. */
async function assertAwaited(t: Test, cluster: Cluster): Promise<void> {
  const query = 'jsonpath={range .items[*]}{.metadata.name} {.spec.initContainers[*].name}{"\\n"}{end}';
  const lines = (await cluster.run('kubectl', 'get', 'pods', '-n', NAMESPACE, '-o', query)).trim().split('\n');
  const pods = lines.map((line) => line.trim().split(' ') as [name: string, container?: string]);
  const waiting = pods.filter(([, container]) => container === 'ringfence-await').map(([name]) => name);
  const members = pods.map(([name]) => name).filter((name) => FENCED.some((ring) => isOfRing(ring, name)));
  t.strictSame([waiting, waiting.length], [members, FENCED.length * SIZE], 'the members have the init container');
  const logOf = (pod: string) => cluster.run('kubectl', 'logs', '-n', NAMESPACE, pod, '-c', 'ringfence-await');
  const logs = await Promise.all(waiting.map(logOf));
  t.strictSame(
    logs.filter((log) => !log.startsWith('Waiting ') || log.includes('starts without a fence')),
    [],
    'no wait has timed out',
  );
}

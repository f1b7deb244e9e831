/** The move to another chart in docs/operate/admission.md, for a ring at `enforce` with the default timers. */
import t from 'tap';
import { PATIENCE_MS, problemsAfterWaiting, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { setSpec, statusOf, table, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { applyRing, NAMESPACE, prepareRings, type Ring, untilPods } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const SIZE = 3;
const LOKI: Ring = { name: 'loki', app: 'dskit', isFenced: true, chart: 'loki' };
const CONTROL: Ring = { name: 'control', app: 'dskit', isFenced: false };
const rings = [LOKI, CONTROL];

/** With this name, a scene counts the new release's pods as members of the old ring. */
const newReleaseOf = (ring: Ring): Ring => ({ ...ring, name: `${ring.name}-2`, chart: `${ring.name}-distributed` });

t.test('a ring moves to another chart', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE, { saysGoodbye: true }, rings);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, gateways.MANUAL);
  await waitFor(cluster, LOKI, `jsonpath={.status.fenced}=${SIZE}`);
  await setSpec(cluster, LOKI, { stage: 'enforce' });
  await waitFor(cluster, LOKI, 'jsonpath={.status.stage}=enforce');

  const verify = (size: number) =>
    problemsAfterWaiting(async () => {
      const rows = (await table(cluster)).slice(1);
      const expected = RegExp(`^${NAMESPACE} loki.rings loki(-distributed)? ${size} ${size} enforce 0 Isolated$`);
      return expected.test(rows.join()) ? [] : ['rows:', ...rows];
    }, PATIENCE_MS);

  await t.test("the new release joins with the old ring's name", async (t) => {
    await scene(t, cluster, { size: 2 * SIZE, rings }, async () => {
      const annotations = { 'ringfence.dev/cluster': (await statusOf(cluster, LOKI)).ring as string };
      await applyRing(cluster, newReleaseOf(LOKI), SIZE, { joins: LOKI.name, annotations });
      await applyRing(cluster, newReleaseOf(CONTROL), SIZE, { joins: CONTROL.name });
      t.strictSame(await verify(2 * SIZE), [], 'one isolated ring counts both releases');
    });
  });

  await t.test('the old release is removed', async (t) => {
    await scene(t, cluster, { size: SIZE, rings }, async () => {
      await cluster.run('kubectl', 'delete', 'statefulset,service', '-n', NAMESPACE, LOKI.name, CONTROL.name);
      await untilPods(cluster, SIZE * rings.length);
      t.strictSame(await verify(SIZE), [], 'the ring keeps its name and its stage');
    });
  });
});

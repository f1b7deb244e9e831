/** Power cuts at `enforce` beside unfenced rings whose members are not named as their pods. REBOOTS and COMMIT are as in nodes-reboot.test.ts. */
import t from 'tap';
import { type NodeNumber, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { statusOf } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, isOfRing, leakedToControls, prepareRings, RENAMED } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const REBOOTS = Number(process.env['REBOOTS'] ?? 2);
const SIZE = 4;
/** The other node keeps running, so its members must never learn of a foreign member. */
const REBOOTED_NODE: NodeNumber = 1;
/** Right after a boot the rings can look clean while foreigners are still on their way. */
const MEET_WITHIN_MS = 45_000;
const CLEAN_WITHIN_MS = 90_000;

t.test('neighbours that are not named as their pods', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster, process.env['COMMIT']);
  await startRings(cluster, SIZE, {}, RENAMED);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, gateways.WITHOUT_WAIT, ...gateways.QUICK_CLIMB, 'gateway.stage=auto');
  await gateways.reachStage(cluster, 'enforce');
  const rebooted = new Set([REBOOTED_NODE]);
  const leaked = new Set<string>();
  for (let turn = 1; turn <= REBOOTS && t.passing(); turn++)
    await t.test(`reboot ${turn}`, async (t) => {
      await scene(t, cluster, { size: SIZE, rings: RENAMED, withinMs: CLEAN_WITHIN_MS, rebooted }, async () => {
        await cluster.cutPower(REBOOTED_NODE);
        await cluster.boot(REBOOTED_NODE);
        await sleep(MEET_WITHIN_MS);
      });
      const news = (await leakedToControls(cluster)).filter((name) => !leaked.has(name));
      for (const name of news) leaked.add(name);
      for (const ring of FENCED) {
        const { allFindings = [], startUnfenced } = await statusOf(cluster, ring);
        const told = allFindings.find(({ code }) => code === 'met_other_ring')?.text;
        const count = news.filter((name) => isOfRing(ring, name)).length;
        t.comment(`NOTE: ${t.name}: ${count} more names of ${ring.name} are in the unfenced rings. ${told ?? ''}`);
        if (count > 0 && ring.app === 'dskit') t.ok(told, 'the object says that its instances may be there');
        t.equal(startUnfenced, SIZE);
      }
    });
});

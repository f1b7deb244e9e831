/** One gateway crash-loops at `enforce`, while the other node's members are replaced. OUTAGE_MINUTES sets for how long. */
import t from 'tap';
import { type Pod, sleep } from '../kubernetes/rig/nodes/cluster.ts';
import { createNamespace, reachStage } from '../kubernetes/rig/nodes/gateways.ts';
import { gatewaySignaller } from '../kubernetes/rig/nodes/signals.ts';
import * as rig from '../kubernetes/rig/nodes/ways-out.ts';
import { requireNodes } from '../lab/tools.ts';

const OUTAGE_MS = Number(process.env['OUTAGE_MINUTES'] ?? 5) * 60_000;
/** Long enough for some of the gateway's runs to start their fences. */
const KILL_EVERY_MS = 4_000;

t.test('a gateway that crash-loops', { skip: requireNodes() }, async (t) => {
  const cluster = await rig.startAllRings(t);
  await createNamespace(cluster);
  await rig.installWithHelm(cluster);
  await rig.untilAllEnforced(cluster);
  const gateways = await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
  const victim = gateways.find(({ node }) => node === 1) as Pod;
  const kill = async () => (await gatewaySignaller(cluster, victim))('KILL');

  await kill();
  const endMs = Date.now() + OUTAGE_MS;
  let isOver = false;
  const crashes = (async () => {
    // The container usually does not run.
    while (!isOver && Date.now() < endMs + OUTAGE_MS) await Promise.all([kill().catch(() => {}), sleep(KILL_EVERY_MS)]);
  })();
  for (let round = 1; t.passing() && Date.now() < endMs; round++) {
    await t.test(`rollout ${round} of the other node's members`, (t) =>
      rig.wholeScene(t, cluster, async () => {
        await rig.replaceMembersOfNode2(cluster);
        await sleep(30_000);
      }),
    );
  }
  isOver = true;
  await crashes;
  const restarts = '-o=jsonpath={.status.containerStatuses[0].restartCount}';
  t.ok(Number(await rig.inRingfence(cluster, 'get', 'pod', victim.name, restarts)) >= 2, 'the gateway has restarted');

  await t.test('the gateway returns', (t) =>
    rig.wholeScene(t, cluster, async () => {
      await rig.inRingfence(cluster, 'delete', 'pod', victim.name);
      await reachStage(cluster, 'enforce', rig.FENCED_RINGS);
    }),
  );
});

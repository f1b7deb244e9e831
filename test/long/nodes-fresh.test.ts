/** The chart on nodes that have never run a pod, and on nodes whose runtime keeps network namespaces elsewhere than the chart looks. */
import t from 'tap';
import { NODES, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { requireNodes } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';

const skip = requireNodes();
const ADVICE = /set the chart's netnsDir/;

t.test('the directory of network namespaces', { skip }, async (t) => {
  const cluster = await startCluster(t);
  const version = await gateways.loadVersion(t, cluster);
  await gateways.createNamespace(cluster);
  const log = async () => (await gateways.logLines(cluster)).map(({ msg }) => msg).join('\n');

  await t.test('does not exist yet', async (t) => {
    for (const node of NODES) {
      await waitUntil('the first pods have gone', () => cluster.onNode(node, 'rmdir', '/run/netns').then(() => []));
    }
    // A webhook pod could create the directory before the gateway starts.
    await gateways.install(cluster, version, gateways.MANUAL, 'webhook.awaitGateway=false');
    matches(t, await log(), /admin API on/);
    lacks(t, await log(), ADVICE);
  });

  await t.test('is another one: the new gateway says so, and the old ones stay', async (t) => {
    const readyGateways = () => cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
    const before = await readyGateways();
    const flags = ['--reuse-values', '--set=netnsDir=/run/docker/netns', '--wait', '--timeout=30s'];
    await t.rejects(gateways.helm(cluster, 'upgrade', version.chart, ...flags), /UPGRADE FAILED/);
    await waitUntil('the new gateway says why it is not ready', async () => {
      const text = await log();
      return RegExp(`is not ready: .*${ADVICE.source}`).test(text) ? [] : [text];
    });
    t.strictSame(await readyGateways(), before);
  });
});

/** The life of gateways on two nodes, from installation to removal, in front of two live rings of the same app that know no labels. */
import t, { type Test } from 'tap';
import { takePriorityOfHosts } from '../../../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../../../lab/tools.ts';
import { startApiServer } from '../api-server.ts';
import { type Cluster, startCluster, type Variant } from './cluster.ts';
import * as scenes from './scenes.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'go', 'k8s.io modules']);
const UPDATES = 20;
const LOG_LINES = 60;

const SCENES: Readonly<Record<string, (t: Test, cluster: Cluster) => Promise<void>>> = {
  'the gateways find the rings running': scenes.install,
  'a gateway is killed at observe': scenes.killAtObserve,
  'up to accept': (t, cluster) => scenes.setStage(t, cluster, 'accept'),
  'a member from outside': scenes.rejectOutsider,
  'recycled addresses at accept': scenes.swapAddresses,
  'the API server is lost': scenes.loseApiServer,
  'auto reaches enforce': (t, cluster) => scenes.setStage(t, cluster, 'auto'),
  'recycled addresses at enforce': scenes.swapAddresses,
  'a gateway is killed at enforce': scenes.killAtEnforce,
  'every pod is restarted': scenes.restartPods,
  'a gateway is updated under load': (t, cluster) => scenes.updateUnderLoad(t, cluster, UPDATES),
  // Only after the restart: until then serf dials the recycled addresses, and would merge the rings by itself.
  'the gateways are removed': scenes.uninstall,
  'without them the rings merge': scenes.merge,
};

/** IPv4 is tested on real nodes (../nodes), which have neither IPv6 nor an overlay. */
const VARIANTS: readonly Variant[] = [
  { app: 'serf', layout: 'overlay', family: 'ipv6' },
  { app: 'dskit', layout: 'routed', family: 'ipv6' },
];

t.test('two rings on two nodes', { skip }, async (t) => {
  takePriorityOfHosts();
  const server = await startApiServer(t);
  // Members mostly wait for their timers.
  t.jobs = 2;
  for (const variant of VARIANTS) {
    t.test(Object.values(variant).join(', '), async (t) => {
      const cluster = await startCluster(t, server, variant);
      await scenes.startRings(t, cluster);
      for (const [name, play] of Object.entries(SCENES)) {
        await t.test(name, (t) => play(t, cluster));
        if (t.passing()) continue;
        // Each scene builds on the one before.
        for (const { gateway } of cluster.nodes) t.comment(gateway.process().lines().slice(-LOG_LINES).join('\n'));
        return;
      }
    });
  }
});

/** Runs the steps of docs/start/kind.md that need neither Docker nor kind, and compares their output with the page. */
import { readFileSync } from 'node:fs';
import t from 'tap';
import { buildImage } from '../kubernetes/rig/image.ts';
import { startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import { runConsoleBlocks } from '../kubernetes/rig/nodes/console-blocks.ts';
import { loadAlertmanagerImage } from '../kubernetes/rig/nodes/member-images.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const PAGE = readFileSync('docs/start/kind.md', 'utf8');

t.test('the kind page on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await loadAlertmanagerImage(cluster);
  // This replaces `kind load`. The gateways start only if the values file names the same image as the page.
  await cluster.load(buildImage(), /kind load docker-image (\S+)/.exec(PAGE)?.[1] ?? '');

  await runConsoleBlocks(t, cluster, PAGE);
  const stages = await cluster.run('kubectl', 'get', 'gossiprings', '-A', '-o=jsonpath={.items[*].status.stage}');
  t.equal(stages, 'enforce enforce', 'the page takes both rings to enforce');
});

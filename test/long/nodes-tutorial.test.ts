/** Runs the commands of docs/start/tutorial.md on real nodes, and compares what they print with what the page shows. CI runs it. */
import { readFileSync } from 'node:fs';
import t from 'tap';
import { buildImage } from '../kubernetes/rig/image.ts';
import { startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import { runConsoleBlocks } from '../kubernetes/rig/nodes/console-blocks.ts';
import { imageIn } from '../kubernetes/rig/nodes/gateways.ts';
import { loadAlertmanagerImage } from '../kubernetes/rig/nodes/member-images.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const PAGE = readFileSync('docs/start/tutorial.md', 'utf8');

t.test('the tutorial on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  // The nodes can pull nothing, so they get both images under the names that the page and its manifest use.
  await loadAlertmanagerImage(cluster);
  await cluster.load(buildImage(), imageIn(PAGE));

  await runConsoleBlocks(t, cluster, PAGE);
});

/** The README's commands for Kubernetes, word for word and with the default timers, on real nodes that have room for one gateway and no more. */
import { readFileSync } from 'node:fs';
import t, { type Test } from 'tap';
import { onlyAlerts, testRules } from '../deploy/promtool.ts';
import { buildImage } from '../kubernetes/rig/image.ts';
import { CHART_RINGS, startChartRing } from '../kubernetes/rig/nodes/chart-rings.ts';
import { type Cluster, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import { fillNodes, podsOf, runOf } from '../kubernetes/rig/nodes/full-nodes.ts';
import { imageIn, metricsPages, reachStage } from '../kubernetes/rig/nodes/gateways.ts';
import { waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, prepareRings, RINGS, type Ring } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { installPackage } from '../lab/package.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
const SIZE = 4;
const GATEWAY_MILLICORES = 200;
/** Longer than serf needs to give up a silent member. */
const WATCH_MS = 10_000;
const [SERF, DSKIT] = FENCED as [Ring, Ring];
const ALL_FENCED = [...FENCED, ...CHART_RINGS];
const INSTALL = /^## Install\n([\s\S]*?)^## /m.exec(readFileSync('README.md', 'utf8'))?.[1] ?? '';
const COMMANDS = [...INSTALL.matchAll(/^(?:kubectl|helm) .*/gm)].map(([line]) => line);

t.test('the README on full nodes', { skip }, async (t) => {
  const bin = installPackage(t);
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  // No Docker engine runs here and the nodes can pull nothing, so they get the image under the README's name.
  await cluster.load(buildImage(), imageIn(INSTALL));
  await startRings(cluster, SIZE);
  await Promise.all(CHART_RINGS.map((ring) => startChartRing(cluster, ring)));
  await fillNodes(cluster, GATEWAY_MILLICORES);

  const effects = new Map<string, (t: Test) => Promise<void>>([
    ['helm install', (t) => expectEnforce(t, cluster)],
    ['ringfence off', () => waitFor(cluster, DSKIT, 'jsonpath={.status.verdict}=Off')],
    ['helm uninstall', async () => {}],
  ]);
  for (const command of COMMANDS) {
    const [words = '', effect] = [...effects].find(([words]) => command.includes(words)) ?? [];
    effects.delete(words);
    await t.test(command, async (t) => {
      const staying = (await podsOf(cluster)).filter(
        ({ metadata }) => words !== 'helm uninstall' || metadata.namespace !== 'ringfence',
      );
      await scene(t, cluster, { size: SIZE, rings: [...RINGS, ...CHART_RINGS], isQuiet: true }, async () => {
        await cluster.run('bash', '-c', `PATH="$0:$PATH"; ${command}`, bin);
        await effect?.(t).then(() => sleep(WATCH_MS));
      });
      const running = (await podsOf(cluster)).map(runOf);
      t.strictSame(
        staying.map(runOf).filter((run) => !running.includes(run)),
        [],
        'no pod is evicted or replaced',
      );
    });
    if (!t.passing()) return;
  }
  t.strictSame([...effects.keys()], [], 'the README has the way forwards and back');
});

/** Every ring reaches enforce, also with idle pods. It is Ready and isolated then, and no alert is pending. */
async function expectEnforce(t: Test, cluster: Cluster): Promise<void> {
  await waitFor(cluster, SERF, 'jsonpath={.status.goal}=enforce');
  await reachStage(cluster, 'enforce', ALL_FENCED);
  for (const ring of ALL_FENCED) {
    await waitFor(cluster, ring, 'condition=Ready');
    await waitFor(cluster, ring, 'condition=Isolated');
  }
  testRules(t, [onlyAlerts(await metricsPages(cluster))]);
}

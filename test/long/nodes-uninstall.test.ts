/** Uninstalls at `enforce` in two ways that `helm uninstall` of today's chart and image does not cover. */
import { writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t from 'tap';
import { parseAllDocuments } from 'yaml';
import { type Cluster, PATIENCE_MS, sleep, startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import { FENCED, prepareRings } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { RELEASED } from '../lab/dist.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const SIZE = 4;
/** Longer than the removers take if nothing holds them back, and than members need to declare a silent one dead. */
const WATCH_MS = 30_000;

async function installAtEnforce(cluster: Cluster, version: gateways.Version): Promise<void> {
  await gateways.install(cluster, version, gateways.MANUAL, gateways.WITHOUT_WAIT, ...gateways.QUICK_CLIMB);
  for (const ring of FENCED) {
    await waitFor(cluster, ring, `jsonpath={.status.fenced}=${SIZE}`);
    for (const stage of ['accept', 'label', 'enforce'])
      await gateways.ringfence(cluster, 'stage', stage, '--fleet', '--force', '--ring', ringName(ring));
  }
  await gateways.reachStage(cluster, 'enforce');
}

t.test('uninstall', { skip: requireNodes() }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  const directory = t.testdir();
  const kubectl = (...args: readonly string[]) => cluster.run('kubectl', '-n', 'ringfence', ...args);
  const create = (items: readonly object[]) => {
    writeFileSync(join(directory, 'hooks.json'), JSON.stringify({ apiVersion: 'v1', kind: 'List', items }));
    return kubectl('create', '-f', join(directory, 'hooks.json'));
  };

  await t.test('as Argo CD does it: rendered without a cluster, and with the hooks in the worst order', async (t) => {
    await scene(t, cluster, { size: SIZE }, async () => {
      await installAtEnforce(cluster, version);
      const values = gateways.set(gateways.imageValues(version.image));
      const rendered = parseAllDocuments(await gateways.helm(cluster, 'template', version.chart, ...values));
      const hooks = rendered.map((one) => one.toJS()).filter((one) => one?.metadata.annotations?.['helm.sh/hook']);
      const isLower = ({ metadata }: (typeof hooks)[number]) => metadata.name === 'ringfence-lower';
      await create(hooks.filter((one) => !isLower(one)));
      await sleep(WATCH_MS);
      t.equal(await gateways.podsWithRules(cluster), SIZE * FENCED.length, 'the removal waits');
      await create(hooks.filter(isLower));
      await kubectl('wait', 'jobs', '--all', '--for=condition=Complete', `--timeout=${PATIENCE_MS / 1_000}s`);
      t.equal(await gateways.podsWithRules(cluster), 0, 'no pod has rules');
      await kubectl('delete', 'job/ringfence-lower', 'job/ringfence-remover', 'ds/ringfence-remover');
      await gateways.helm(cluster, 'uninstall', '--no-hooks', '--wait');
    });
  });

  await t.test("with the last release's image", async (t) => {
    const { image } = await gateways.loadVersion(t, cluster, RELEASED);
    await scene(t, cluster, { size: SIZE }, async () => {
      await installAtEnforce(cluster, { chart: version.chart, image });
      const output = await cluster.run('bash', '-c', 'helm uninstall ringfence -n ringfence --wait 2>&1');
      matches(t, output, /WARNING: serf\.rings (still needs|may need) its fences/);
      await sleep(WATCH_MS);
      t.equal(await gateways.podsWithRules(cluster), 0, 'no pod has rules');
    });
  });
});

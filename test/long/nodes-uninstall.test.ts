/** Each way to remove Ringfence at `enforce`, and what is no removal. REMOVALS selects some, separated by commas. */
import { writeFileSync } from 'node:fs';
import { join, relative } from 'node:path';
import t, { type Test } from 'tap';
import { type Cluster, sleep } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { README_IMAGE } from '../kubernetes/rig/nodes/new-pods.ts';
import * as rig from '../kubernetes/rig/nodes/ways-out.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

/** Longer than a gateway takes to remove its rules. */
const WATCH_MS = 15_000;
const APPLY_AND_PRUNE = 'KUBECTL_APPLYSET=true kubectl apply -n ringfence --prune --applyset=rendered -f -';

interface Removal {
  install(cluster: Cluster, directory: string): Promise<unknown>;
  /** Runs at `enforce`, before the removal. */
  before?(t: Test, cluster: Cluster): Promise<void>;
  remove(t: Test, cluster: Cluster, directory: string): Promise<unknown>;
}

async function installWithHelm(cluster: Cluster): Promise<void> {
  await gateways.createNamespace(cluster);
  await rig.installWithHelm(cluster);
}

const REMOVALS: Readonly<Record<string, Removal>> = {
  /** The hook cleans up after the gateway that is down. */
  helm: {
    install: installWithHelm,
    before: (_t, cluster) => rig.crashLoopGateways(cluster, [2]),
    async remove(t, cluster) {
      t.comment(await cluster.run('sh', '-c', 'helm uninstall ringfence -n ringfence 2>&1'));
      t.equal(await gateways.podsWithRules(cluster), 0, 'no pod has rules when Helm returns');
    },
  },
  namespace: {
    install: installWithHelm,
    before: replaceDaemonSet,
    remove: (_t, cluster) => cluster.run('kubectl', 'delete', 'namespace', 'ringfence', rig.TIMEOUT),
  },
  kustomize: {
    async install(cluster, directory) {
      const limits = { probeInterval: '1s', settle: '3s', mergeWarmUp: '1s' };
      const config = {
        gateway: { stage: 'auto', limits, memory: { window: '45s' } },
        // biome-ignore lint/suspicious/noTemplateCurlyInString: the gateway expands it.
        admin: { address: '[::]:9746', writeToken: '${RINGFENCE_TOKEN:-}' },
        stateFile: '/var/lib/ringfence/state.json',
      };
      const kustomization = {
        resources: [relative(directory, 'deploy/kustomize')],
        images: [{ name: 'ringfence', newName: README_IMAGE.split(':')[0] }],
        configMapGenerator: [
          { name: 'ringfence', namespace: 'ringfence', behavior: 'replace', files: ['ringfence.yaml'] },
        ],
      };
      writeFileSync(join(directory, 'ringfence.yaml'), JSON.stringify(config));
      writeFileSync(join(directory, 'kustomization.yaml'), JSON.stringify(kustomization));
      await cluster.run('kubectl', 'apply', '-k', directory);
    },
    remove: (_t, cluster, directory) => cluster.run('kubectl', 'delete', '-k', directory, '--ignore-not-found'),
  },
  pruning: {
    async install(cluster) {
      await gateways.createNamespace(cluster);
      const render = `helm template ringfence ${rig.VERSION.chart} -n ringfence ${gateways.set(rig.VALUES).join(' ')}`;
      await cluster.run('bash', '-o', 'pipefail', '-c', `${render} | ${APPLY_AND_PRUNE}`);
    },
    remove(_t, cluster) {
      const other = 'kubectl create configmap other --dry-run=client -o yaml';
      return cluster.run('bash', '-o', 'pipefail', '-c', `${other} | ${APPLY_AND_PRUNE}`);
    },
  },
};
const CHOSEN = process.env['REMOVALS']?.split(',') ?? Object.keys(REMOVALS);

t.test('uninstall', { skip: requireNodes() }, async (t) => {
  const cluster = await rig.startAllRings(t);
  const directory = t.testdir();
  for (const name of CHOSEN) {
    if (t.passing()) await t.test(name, (t) => installAndRemove(t, cluster, REMOVALS[name] as Removal, directory));
  }
});

async function installAndRemove(t: Test, cluster: Cluster, removal: Removal, directory: string): Promise<void> {
  await rig.wholeScene(t, cluster, async () => {
    await removal.install(cluster, directory);
    await rig.untilAllEnforced(cluster);
    await removal.before?.(t, cluster);
    t.ok((await gateways.podsWithRules(cluster)) > 0, 'the pods have rules');
    await removal.remove(t, cluster, directory);
    await rig.untilGatewaysGone(cluster);
    t.equal(await gateways.podsWithRules(cluster), 0, 'no pod has rules');
    for (const node of [1, 2] as const)
      t.equal(await cluster.onNode(node, 'ls', '/var/lib/ringfence'), '', 'no stored file is left');
    t.comment(`NOTE: ${t.name}:\n${await cluster.run('sh', '-c', 'kubectl get gossiprings -A 2>&1 || true')}`);
    await rig.replaceMembersOfNode2(cluster);
  });
  // A deleted namespace leaves the chart's cluster-wide objects.
  const kinds = 'clusterroles,clusterrolebindings,priorityclasses,mutatingwebhookconfigurations';
  await cluster.run('kubectl', 'delete', kinds, '-l', 'app.kubernetes.io/instance=ringfence');
  await cluster.run('kubectl', 'delete', 'namespace/ringfence', 'crd/gossiprings.ringfence.dev', '--ignore-not-found');
}

/** Neither `--cascade=orphan` nor `kubectl replace --force` lowers a stage. */
async function replaceDaemonSet(t: Test, cluster: Cluster): Promise<void> {
  const manifest = 'helm get manifest ringfence -n ringfence | kubectl';
  const onlyDaemonSet = `helm get manifest ringfence -n ringfence | sed -n '/^# Source: .*daemonset.yaml/,/^---/p' | kubectl`;
  await rig.inRingfence(cluster, 'delete', 'ds/ringfence', '--cascade=orphan');
  await sleep(WATCH_MS);
  await cluster.run('sh', '-c', `${manifest} apply -f - 2>&1`);
  await gateways.untilReplaced(cluster);
  const lowered = (await gateways.logLines(cluster)).filter(({ msg }) => String(msg).includes('lowering all fences'));
  t.strictSame(lowered, [], 'orphaned gateways keep filtering');

  await cluster.run('sh', '-c', `${onlyDaemonSet} replace --force -f -`);
  await gateways.untilReplaced(cluster);
  const fences = await gateways.fences(cluster);
  t.ok(fences.length > 0);
  for (const fence of fences) matches(t, fence, { stage: 'enforce', adoption: { origin: 'state_file' } });
}

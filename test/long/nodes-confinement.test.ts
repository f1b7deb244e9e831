/**
 * What the chart's gateway may do under containerd, compared with a command that `kubectl exec` runs in its container.
 *
 * Of the calls that the test tries, containerd's own profile already denies `keyctl`, `process_vm_writev` and
 * `pidfd_getfd`.
 */
import t from 'tap';
import { assertConfined } from '../confinement/judge.ts';
import { startCluster } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { prepareRings } from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const SIZE = 3;

t.test('a confined gateway on a real node', { skip: requireNodes() }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await scene(t, cluster, { size: SIZE }, async () => {
    await gateways.install(cluster, version, gateways.MANUAL, ...gateways.QUICK_CLIMB);
    await gateways.reachStage(cluster, 'observe');
    for (const page of await gateways.metricsPages(cluster)) matches(t, page, /^ringfence_gateway_confined 1$/m);
    const problems = (await gateways.logLines(cluster)).filter(({ msg }) =>
      /CNI results|cannot save|not survive/.test(`${msg}`),
    );
    t.strictSame(problems, [], 'the gateways read the CNI results, and write their files');

    const [pod] = await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
    const exec = (...command: string[]) =>
      cluster.run('kubectl', 'exec', '-n', 'ringfence', `${pod?.name}`, '--', ...command);
    const childOfInit = await exec('sh', '-c', 'grep -l "^PPid:.1$" /proc/[0-9]*/status; true');
    const alreadyDenied = await assertConfined(t, {
      pid: Number(/\d+/.exec(childOfInit)?.[0]),
      entry: '/opt/ringfence/dist/ringfence.js',
      directory: '/var/lib/ringfence',
      run: (script) => exec('node', '-e', script),
    });
    t.strictSame(
      // Which kinds of socket exist depends on the machine's kernel.
      alreadyDenied.filter((name) => !name.startsWith('socket: ')),
      ['keyrings', 'process_vm_writev', 'pidfd_getfd'],
      "this containerd's default profile denies only these",
    );
  });
});

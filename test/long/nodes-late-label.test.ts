/** A rolling update gives a dskit pod a new label, and the pod is faster than its fence. Its only join is refused, and its app sends nothing more. */
import t from 'tap';
import { type Pod, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { gatewaySignaller } from '../kubernetes/rig/nodes/signals.ts';
import { requireNodes } from '../lab/tools.ts';

const skip = requireNodes();
/** One pod on each node. */
const SIZE = 2;
const DSKIT = rings.FENCED.find(({ app }) => app === 'dskit') as rings.Ring;
const POD = `${DSKIT.name}-1`;

t.test('the ring becomes whole', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster, process.env['COMMIT']);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await gateways.install(cluster, version, gateways.MANUAL, gateways.WITHOUT_WAIT, ...gateways.QUICK_CLIMB);
  const { node } = (await rings.memberPods(cluster)).find(({ name }) => name === POD) as Pod;
  /** Resolves with a function that resumes the gateway. */
  const freezeGateway = async () => {
    const pods = await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
    const signal = await gatewaySignaller(cluster, pods.find((pod) => pod.node === node) as Pod);
    await signal('STOP');
    return () => signal('CONT');
  };
  const joins = () =>
    [...rings.memberLogs(cluster).values()]
      .flat()
      .filter((line) => line.startsWith(`${POD}:`) && line.includes('joining memberlist cluster succeeded')).length;
  for (const [stage, label] of [
    ['accept', 'first'],
    ['enforce', 'second'],
  ] as const) {
    await t.test(`at ${stage}`, async (t) => {
      await gateways.upgrade(cluster, version, `gateway.stage=${stage === 'enforce' ? 'auto' : stage}`);
      await gateways.reachStage(cluster, stage);
      await rings.applyRing(cluster, DSKIT, SIZE, { label });
      await scene(t, cluster, { size: SIZE }, async () => {
        const before = joins();
        const thaw = await freezeGateway();
        await rings.deletePods(cluster, [POD]);
        await waitUntil('the new pod has joined itself', async () => (joins() > before ? [] : ['not yet']));
        await thaw();
      });
      const lines = await gateways.logLines(cluster);
      t.ok(
        lines.some(({ appLabel }) => appLabel === label),
        'its fence has learned the label',
      );
    });
    if (!t.passing()) return;
  }
});

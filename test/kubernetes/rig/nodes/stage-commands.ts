/** Runs `ringfence stage` in chosen gateways on real nodes. */
import type { Cluster, Pod } from './cluster.ts';
import { ringName } from './ring-objects.ts';
import { FENCED, type Ring } from './rings.ts';
import { gatewaySignaller } from './signals.ts';

const kubectl = (cluster: Cluster, ...args: readonly string[]) => cluster.run('kubectl', '-n', 'ringfence', ...args);

export function stageAt(cluster: Cluster, gateway: Pod, ring: Ring, ...args: readonly string[]): Promise<string> {
  return kubectl(cluster, 'exec', gateway.name, '--', 'ringfence', 'stage', ...args, '--ring', ringName(ring));
}

export function leaderName(cluster: Cluster): Promise<string> {
  return kubectl(cluster, 'get', 'lease', 'ringfence', '-o=jsonpath={.spec.holderIdentity}');
}

export async function leaderAndOther(cluster: Cluster): Promise<readonly [Pod, Pod]> {
  const holder = await leaderName(cluster);
  const pods = await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence');
  return pods.toSorted((a, b) => Number(b.name === holder) - Number(a.name === holder)) as [Pod, Pod];
}

/**
 * Runs the emergency command for each fenced ring at `asked`, and resolves with its outputs. `late` is frozen meanwhile.
 * It is then killed, so that it never reads the request and the kubelet restarts it.
 */
export async function missEmergencyCommand(cluster: Cluster, asked: Pod, late: Pod): Promise<readonly string[]> {
  const signal = await gatewaySignaller(cluster, late);
  await signal('STOP');
  const outputs = await Promise.all(
    FENCED.map((ring) => stageAt(cluster, asked, ring, 'observe', '--fleet', '--force').catch(String)),
  );
  await signal('KILL');
  return outputs;
}

/** Names the pods that only a restart helps, once Ringfence is off. */

import { sleep } from '../../../base/process/clock.ts';
import { groups } from '../../../base/process/group-by.ts';
import { type Pod, readPod } from '../../../inputs/kubernetes/pod.ts';
import { podPaths } from '../../../inputs/kubernetes/pod-watch.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { checkCluster } from '../../check/check.ts';
import { kubectlForwarder } from '../../check/port-forward.ts';
import { defaultSettings } from '../../cli/check.ts';
import { note } from '../messages.ts';
import type { SwitchContext } from './context.ts';

/** An init container sees the switch in DNS, which may have cached its absence for 30 s. */
export const WAIT_ENDS_WITHIN_MS = 45_000;
const POLL_MS = 3_000;

type NamedPod = Pick<Pod, 'namespace' | 'name'>;

export async function printStuckPods(context: SwitchContext, waitEndsMs: number): Promise<void> {
  note('Checking whether any pods need a restart.');
  let hasPrinted = false;
  const print = async (what: string, finding: Promise<readonly NamedPod[]>) => {
    try {
      const pods = await finding;
      printRestarts(context, `These pods ${what}, and need a restart:`, pods);
      hasPrinted ||= pods.length > 0;
    } catch (error) {
      context.log(`Could not look for pods that ${what}: ${(error as Error).message}`);
      hasPrinted = true;
    }
  };
  await print('still wait for a gateway', findStillWaiting(context, waitEndsMs));
  await print('are still cut off from their ring', findCutOffPods(context));
  if (!hasPrinted) note('Found no pod that needs a restart.');
}

export function printRestarts({ kubectl, log }: SwitchContext, heading: string, pods: readonly NamedPod[]): void {
  if (pods.length > 0) log(heading);
  for (const same of groups(pods, ({ namespace }) => namespace))
    log(`  ${kubectl} delete pod -n ${same[0].namespace} ${same.map(({ name }) => name).join(' ')}`);
}

/** Resolves with the pods that still wait for this installation's gateways at `endMs`, or that cannot stop waiting. */
async function findStillWaiting({ api, clock, installation }: SwitchContext, endMs: number): Promise<readonly Pod[]> {
  const { namespace } = installation;
  const isWaiting = ({ fenceWait, awaitedNamespace = namespace, leaving }: Pod) =>
    fenceWait !== undefined && fenceWait.state !== 'pending' && awaitedNamespace === namespace && !leaving;
  // Only the waiting pods are kept in memory, because the first list has every pod of the cluster.
  const read = (object: unknown) => [readPod(object)].find((pod) => pod !== undefined && isWaiting(pod));
  const listWaiting = (namespaces: readonly string[]) =>
    listAll(
      api,
      podPaths(namespaces).map((path) => ({ path, query: {}, read })),
    );
  let pods = await listWaiting([]);
  // A pod that starts later runs its init container for a moment too.
  const first = new Set(pods.map(({ uid }) => uid));
  const namespaces = pods.map((pod) => pod.namespace);
  while (pods.length > 0) {
    await sleep(clock, POLL_MS);
    pods = (await listWaiting(namespaces)).filter(({ uid }) => first.has(uid));
    if (clock.now() >= endMs || !pods.some(({ fenceWait }) => fenceWait?.state === 'waiting')) break;
  }
  return pods;
}

/** Resolves with the members of Loki, Tempo and Mimir that are outside the largest part of their ring. */
async function findCutOffPods({ api, clock, cluster }: SwitchContext): Promise<readonly NamedPod[]> {
  const forwarder = kubectlForwarder(cluster, clock);
  const options = { api, forwarder, clock, gateway: defaultSettings(), target: cluster, chart: '', onProgress() {} };
  return (await checkCluster(options)).rings.flatMap(({ cutOff }) => cutOff);
}

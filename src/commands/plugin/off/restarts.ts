/** Finds the pods that only a restart helps, once Ringfence is off. */

import { type Clock, sleep } from '../../../base/process/clock.ts';
import { groups } from '../../../base/process/group-by.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import { type Pod, readPod } from '../../../inputs/kubernetes/pod.ts';
import { podPaths } from '../../../inputs/kubernetes/pod-watch.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { type CheckOptions, checkCluster } from '../../check/check.ts';

/** An init container sees the switch in DNS, which may have cached its absence for 30 s. */
export const WAIT_ENDS_WITHIN_MS = 45_000;
const POLL_MS = 3_000;

export type NamedPod = Pick<Pod, 'namespace' | 'name'>;

/** Resolves with the pods that still wait for the gateways in `namespace` at `endMs`, or that cannot stop waiting. */
export async function findStillWaiting(
  api: KubernetesApi,
  clock: Clock,
  namespace: string,
  endMs: number,
): Promise<readonly Pod[]> {
  const isWaiting = ({ fenceWait, awaitedNamespace = namespace, leaving }: Pod) =>
    fenceWait !== undefined && fenceWait.state !== 'pending' && awaitedNamespace === namespace && !leaving;
  const read = (object: unknown) => [readPod(object)].find((pod) => pod !== undefined && isWaiting(pod));
  const list = (namespaces: readonly string[]) =>
    listAll(
      api,
      podPaths(namespaces).map((path) => ({ path, query: {}, read })),
    );
  let pods = await list([]);
  // A pod that starts later runs its init container for a moment too.
  const first = new Set(pods.map(({ uid }) => uid));
  do {
    if (pods.length === 0) break;
    await sleep(clock, POLL_MS);
    pods = (await list(pods.map((pod) => pod.namespace))).filter(({ uid }) => first.has(uid));
  } while (clock.now() < endMs && pods.some(({ fenceWait }) => fenceWait?.state === 'waiting'));
  return pods;
}

/** Resolves with the members of Loki, Tempo and Mimir that are outside the largest part of their ring. */
export async function findCutOffPods(options: CheckOptions): Promise<readonly NamedPod[]> {
  return (await checkCluster(options)).rings.flatMap(({ cutOff }) => cutOff);
}

export function deleteCommands(kubectl: string, pods: readonly NamedPod[]): readonly string[] {
  return groups(pods, ({ namespace }) => namespace).map(
    (same) => `  ${kubectl} delete pod -n ${same[0].namespace} ${same.map(({ name }) => name).join(' ')}`,
  );
}

/** The installation that the uninstall hook removes, and its pods. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { WritableApi } from '../../../inputs/kubernetes/api.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import { intendedNodeOf, readPod } from '../../../inputs/kubernetes/pod.ts';
import { listAll } from '../../../inputs/kubernetes/watch.ts';
import { DEFAULT_ADMIN } from '../../../report/admin/http.ts';
import { adminAt, askEach, whyUnanswered } from '../client/admin.ts';

export const HOOK_POLL_MS = 500;
/** How long a first request is retried. A network plugin can take some seconds to apply policies to a new pod. */
export const POLICY_DELAY_MS = 15_000;
/** Longer than Kubernetes takes to mark the pods of a dead node as not ready. */
export const NOT_READY_MAX_MS = 75_000;

export interface HookedInstallation {
  readonly api: WritableApi;
  readonly namespace: string;
  /** The name of the gateways' DaemonSet and Lease. */
  readonly name: string;
  readonly token: string;
  log(line: string): void;
}

export interface ChartPod {
  /** A gateway that cannot be scheduled has a node too, where an earlier gateway may have left rules. */
  readonly node: string;
  /** Undefined while the pod has no address. */
  readonly admin: string | undefined;
  readonly isReady: boolean;
}

/** Rejects with an ApiError. */
export function listChartPods(
  { api, namespace, name }: HookedInstallation,
  app: 'ringfence' | 'ringfence-remover',
): Promise<readonly ChartPod[]> {
  const labelSelector = `app.kubernetes.io/name=${app},app.kubernetes.io/instance=${name}`;
  const path = `/api/v1/namespaces/${namespace}/pods`;
  return listAll(api, [{ path, query: { labelSelector }, read: readChartPod }]);
}

function readChartPod(object: unknown): (ChartPod & { readonly uid: string }) | undefined {
  const pod = readPod(object);
  const node = pod?.node ?? intendedNodeOf(fieldsOf(fieldsOf(object)['spec'])['affinity']);
  if (pod === undefined || node === undefined) return undefined;
  const [address] = pod.finished ? [] : pod.addresses;
  const admin = address && adminAt(address, DEFAULT_ADMIN);
  return { uid: pod.uid, node, admin, isReady: pod.ready === true && !pod.leaving };
}

/** Calls `ask` for every gateway that has an address. Rejects if that fails for a gateway that is ready. */
export async function askEveryGateway(
  installation: HookedInstallation,
  ask: (admin: string, node: string) => Promise<void>,
): Promise<void> {
  const failures: string[] = [];
  await askEach(await listChartPods(installation, 'ringfence'), async ({ admin, node, isReady }) => {
    if (admin === undefined) return;
    try {
      await ask(admin, node);
    } catch (error) {
      if (isReady) failures.push(`The gateway on ${node} is ready, but the request failed: ${whyUnanswered(error)}.`);
    }
  });
  if (failures.length > 0)
    throw new Error(`${failures[0]} If a NetworkPolicy is the cause, set networkPolicy.defaultDeny=true.`);
}

/** Repeats `attempt` while it rejects, for up to `maxMs`. */
export async function retryFor<Result>(maxMs: number, attempt: () => Promise<Result>): Promise<Result> {
  const endMs = performance.now() + maxMs;
  for (;;) {
    try {
      return await attempt();
    } catch (error) {
      if (performance.now() > endMs) throw error;
    }
    await sleep(HOOK_POLL_MS);
  }
}

/** An installation whose nftables rules are to be removed, and what the cluster has left of it. */

import { groups } from '../../../base/process/group-by.ts';
import { parseJson } from '../../../base/process/json.ts';
import {
  ANSWER_MAX_MS,
  BUFFERED_MAX_BYTES,
  type PageReader,
  type WritableApi,
} from '../../../inputs/kubernetes/api.ts';
import { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import { listRingObjects, type RingObject } from '../../../inputs/kubernetes/gossip-ring.ts';
import { type InstallationName, offServiceNameOf, servicesPathOf } from '../../../inputs/kubernetes/off-switch.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { listPods } from '../../../inputs/kubernetes/pod-watch.ts';
import { RELEASE_LABEL } from '../../../modes/gateway/known-apps.ts';
import { GATEWAY_PODS } from '../../../modes/gateway/other-gateways.ts';

export type ClusterApi = WritableApi & PageReader;

export interface RemovalTarget extends InstallationName {
  /** Runs with a gateway's privileges, so it must never come from an object that a tenant can write. */
  readonly image?: string | undefined;
  readonly netnsDir?: string | undefined;
  readonly pullSecrets?: readonly string[] | undefined;
  /** An account that may run privileged pods on OpenShift. */
  readonly serviceAccount?: string | undefined;
}

export function installationNameOf({ namespace, labels }: Pick<Pod, 'namespace' | 'labels'>): InstallationName {
  return { namespace, release: labels[RELEASE_LABEL] ?? '' };
}

export function isSameInstallation(a: InstallationName, b: InstallationName): boolean {
  return a.namespace === b.namespace && a.release === b.release;
}

/** Lists the gateway pods of all installations. Anyone can copy a gateway's labels, but not its privileges. */
export async function listAllGateways(api: ClusterApi): Promise<readonly Pod[]> {
  return (await listPods(api, [GATEWAY_PODS], [])).filter(({ isPrivileged, finished }) => isPrivileged && !finished);
}

export async function listOwnGateways(api: ClusterApi, installation: InstallationName): Promise<readonly Pod[]> {
  const selector = `${GATEWAY_PODS},${RELEASE_LABEL}=${installation.release}`;
  return (await listPods(api, [selector], [installation.namespace])).filter(({ finished }) => !finished);
}

/** Groups the gateways that do not belong to `own` by their installation. */
export function otherInstallations(
  gateways: readonly Pod[],
  own: InstallationName,
): readonly (readonly [Pod, ...Pod[]])[] {
  const others = gateways.filter((pod) => !isSameInstallation(installationNameOf(pod), own));
  return groups(others, (pod) => switchPathOf(installationNameOf(pod)));
}

/** A status identifies its installation by the UID of a Lease, which may be gone. So this excludes others' rings. */
export async function listOwnRings(api: ClusterApi, own: InstallationName): Promise<readonly RingObject[]> {
  const otherUids = new Set<unknown>();
  for (const [pod] of otherInstallations(await listAllGateways(api), own)) {
    const { namespace, release } = installationNameOf(pod);
    const lease = await getObject(api, `/apis/coordination.k8s.io/v1/namespaces/${namespace}/leases/${release}`);
    otherUids.add(fieldsOf(fieldsOf(lease)['metadata'])['uid']);
  }
  const objects = (await listRingObjects(api, []).catch(ignoreStatus(404))) ?? [];
  return objects.filter(
    ({ status: { installation, release = own.release } }) =>
      installation !== undefined && !otherUids.has(installation) && release === own.release,
  );
}

export function switchPathOf(installation: InstallationName): string {
  return `${servicesPathOf(installation)}/${offServiceNameOf(installation.release)}`;
}

/** Resolves with undefined if the object does not exist. */
export function getObject(api: ClusterApi, path: string): Promise<unknown> {
  // `api.get` is made for lists, and would omit nested fields.
  return api.page(path, { maxMs: ANSWER_MAX_MS, maxBytes: BUFFERED_MAX_BYTES }).then(parseJson, ignoreStatus(404));
}

/** Returns an error handler that turns these HTTP statuses into undefined. */
export function ignoreStatus(...statuses: readonly number[]): (error: unknown) => undefined {
  return (error) => {
    if (!(error instanceof ApiError) || !statuses.includes(error.status ?? 0)) throw error;
    return undefined;
  };
}

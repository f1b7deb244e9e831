/** An installation whose nftables rules are to be removed, and what the cluster has left of it. */

import type { Clock } from '../../../base/process/clock.ts';
import { groups } from '../../../base/process/group-by.ts';
import { parseJson } from '../../../base/process/json.ts';
import { ANSWER_MAX_MS, BUFFERED_MAX_BYTES } from '../../../inputs/kubernetes/api.ts';
import { ApiError } from '../../../inputs/kubernetes/api-error.ts';
import { fieldsOf } from '../../../inputs/kubernetes/fields.ts';
import { listRingObjects, type RingObject } from '../../../inputs/kubernetes/gossip-ring.ts';
import { type InstallationName, switchPathOf } from '../../../inputs/kubernetes/off-switch.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { listPods } from '../../../inputs/kubernetes/pod-watch.ts';
import { GATEWAY_PODS } from '../../../modes/gateway/installation/other-gateways.ts';
import { RELEASE_LABEL } from '../../../modes/gateway/members/known-apps.ts';
import type { ApiConnection } from '../../check/connection.ts';
import type { RecordedInstallation } from '../../check/recorded-installation.ts';

export type ClusterApi = ApiConnection['api'];

/** The image runs with a gateway's privileges, so it must never come from an object that a tenant can write. */
export type RemovalTarget = Omit<RecordedInstallation, 'uid'>;

export interface RunningInstallation extends InstallationName {
  readonly pods: readonly Pod[];
}

export interface RemovalContext {
  readonly api: ClusterApi;
  readonly clock: Clock;
  readonly installation: RemovalTarget;
  /** Listed only once, because that makes the API server go through all pods. */
  readonly others: readonly RunningInstallation[];
  log(line: string): void;
}

/** Lists the installations that have gateway pods. Anyone can copy a gateway's labels, but not its privileges. */
export async function listInstallations(api: ClusterApi): Promise<readonly RunningInstallation[]> {
  const gateways = (await listPods(api, [GATEWAY_PODS], [])).filter((pod) => pod.isPrivileged && !pod.finished);
  const nameOf = ({ namespace, labels }: Pod) => ({ namespace, release: labels[RELEASE_LABEL] ?? '' });
  return groups(gateways, (pod) => switchPathOf(nameOf(pod))).map((pods) => ({ ...nameOf(pods[0]), pods }));
}

export function otherThan(own: InstallationName, all: readonly RunningInstallation[]): readonly RunningInstallation[] {
  return all.filter((other) => switchPathOf(other) !== switchPathOf(own));
}

export async function listOwnGateways({ api, installation }: RemovalContext): Promise<readonly Pod[]> {
  const selector = `${GATEWAY_PODS},${RELEASE_LABEL}=${installation.release}`;
  return (await listPods(api, [selector], [installation.namespace])).filter(({ finished }) => !finished);
}

/** A status identifies its installation by the UID of a Lease, which may be gone. So this excludes others' rings. */
export async function listOwnRings({ api, installation: own, others }: RemovalContext): Promise<readonly RingObject[]> {
  const otherUids = new Set<unknown>();
  for (const { namespace, release } of others) {
    const lease = await getObject(api, `/apis/coordination.k8s.io/v1/namespaces/${namespace}/leases/${release}`);
    otherUids.add(fieldsOf(fieldsOf(lease)['metadata'])['uid']);
  }
  const objects = (await listRingObjects(api, []).catch(ignoreStatus(404))) ?? [];
  return objects.filter(
    ({ status: { installation, release = own.release } }) =>
      installation !== undefined && !otherUids.has(installation) && release === own.release,
  );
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

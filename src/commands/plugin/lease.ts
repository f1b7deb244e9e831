/** Reads the leader's Lease with the user's credentials, which work even if the gateways have lost the API server. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import type { InstallationName } from '../../inputs/kubernetes/off-switch.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../../modes/gateway/members/known-apps.ts';
import { type LeaseResponse, type LeaseState, readLeaseState } from '../check/leader-lease.ts';
import type { Cluster } from './context.ts';
import { KubectlError, runKubectlWithin } from './kubectl.ts';
import { PROBE_MAX_MS } from './search.ts';

/** Reads the Lease of the installation that `gateway` belongs to. Never rejects. */
export async function readLease(cluster: Cluster, { namespace, labels }: Pod): Promise<LeaseState> {
  const name = { namespace, release: labels[RELEASE_LABEL] ?? '' };
  // The clock's timers do not keep the process alive, and no kubectl may be running between two reads.
  const keepAlive = setInterval(() => {}, PROBE_MAX_MS);
  try {
    return await readLeaseState(name, () => getLease(cluster, name), SYSTEM_CLOCK);
  } finally {
    clearInterval(keepAlive);
  }
}

/** Returns a warning unless the Lease shows that the leader's reports are current. */
export function leaseWarning(lease: LeaseState): string | undefined {
  if (lease.kind === 'current') return undefined;
  if (lease.kind === 'unreadable') return `The age of the GossipRings is unknown: ${lease.why}.`;
  return `WARNING: The GossipRings are out of date, and this status may be too: ${lease.why}. Check the gateways' connection to the API server.`;
}

async function getLease(cluster: Cluster, { namespace, release }: InstallationName): Promise<LeaseResponse> {
  const lease = `leases.coordination.k8s.io/${release}`;
  const args = ['get', lease, `--namespace=${namespace}`, '--ignore-not-found', '--output=json'];
  try {
    const json = await runKubectlWithin(cluster, args, PROBE_MAX_MS);
    return json.trim() === '' ? 'missing' : { lease: JSON.parse(json) };
  } catch (error) {
    return error instanceof KubectlError && error.isForbidden ? 'forbidden' : { error: (error as Error).message };
  }
}

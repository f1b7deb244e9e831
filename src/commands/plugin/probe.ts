/** Tests whether a gateway works by reading its overview, which also lists its rings. A probe changes nothing. */

import { SYSTEM_CLOCK } from '../../base/process/clock.ts';
import { overviewSchema } from '../../control/api/overview.ts';
import { readResponse } from '../../control/api/read.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { DEFAULT_ADMIN } from '../../report/admin/http.ts';
import type { Overview } from '../../report/admin/overview/model.ts';
import { kubectlForwarder, PortForwardForbidden } from '../check/port-forward.ts';
import { ANSWER_MAX_BYTES } from '../cli/client/transport.ts';
import type { Cluster } from './context.ts';
import { execArgs } from './exec.ts';
import { KubectlError, runKubectl } from './kubectl.ts';
import { forbidden } from './messages.ts';
import { PROBE_MAX_MS, type Probe } from './search.ts';

export const ADMIN_PORT = Number(new URL(DEFAULT_ADMIN).port);

const OVERVIEW_PATH = '/api/v1/overview';

/**
 * Returns a script that prints a page of the admin API. It runs in the gateway's pod, which has Node.js but no curl.
 * The script has its own timeout, because stopping kubectl does not stop a process in the pod.
 */
export const printPageScript = (path: string): string => `
  const signal = AbortSignal.timeout(${PROBE_MAX_MS});
  http.get('${DEFAULT_ADMIN}${path}', { signal }, (response) => response.pipe(process.stdout))
    .on('error', (error) => { console.error(error.message); process.exit(1); });`;

/** Needs the RBAC permission for `pods/exec`, but not for `pods/portforward`. */
export function execProbe(cluster: Cluster): Probe {
  return async (pod: Pod, deadline: AbortSignal) => {
    try {
      const args = execArgs(pod, [], ['node', '-e', printPageScript(OVERVIEW_PATH)]);
      return parseOverview(await runKubectl(cluster, args, deadline));
    } catch (error) {
      const isForbidden = error instanceof KubectlError && error.permission !== undefined;
      throw isForbidden ? forbidden(error.permission, pod.namespace) : error;
    }
  };
}

/** Needs the RBAC permission for `pods/portforward`, but not for `pods/exec`. */
export function portForwardProbe(cluster: Cluster): Probe {
  const forwarder = kubectlForwarder(cluster, SYSTEM_CLOCK);
  return async (pod: Pod, deadline: AbortSignal) => {
    const tunnel = await forwarder.open(pod, ADMIN_PORT, deadline).catch((error: unknown) => {
      throw error instanceof PortForwardForbidden ? forbidden(error.permission, pod.namespace) : error;
    });
    try {
      const limits = { maxMs: PROBE_MAX_MS, maxBytes: ANSWER_MAX_BYTES };
      return parseOverview(await tunnel.page(OVERVIEW_PATH, false, limits, deadline));
    } finally {
      tunnel.close();
    }
  };
}

function parseOverview(text: string): Overview {
  const overview = readResponse(overviewSchema, JSON.parse(text));
  if (overview === undefined) throw new Error('its admin API returned no ring status');
  return overview;
}

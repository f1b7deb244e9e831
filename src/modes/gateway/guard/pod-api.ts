/** The part of the admin API that a gateway serves inside a pod, as a sidecar would. */

import { oneLine } from '../../../base/process/exit.ts';
import { VERSION } from '../../../base/process/version.ts';
import type { Fence } from '../../../control/fence/fence.ts';
import type { Rings } from '../../../control/ring/rings.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import type { WriteToken } from '../../../report/admin/auth.ts';
import type { AdminServer } from '../../../report/admin/server.ts';
import type { ProcessState } from '../../../report/admin/state.ts';
import type { PodKernel } from '../node/pod-kernel.ts';

export interface PodApiEnv {
  readonly rings: Rings<Fence>;
  readonly adminPort: number;
  /** The token that authorises stage changes by `--fleet`. If it is empty, such changes are rejected. */
  readonly writeToken: WriteToken;
  /** Handles requests that other gateways send to the pod's address. */
  readonly report?: ProcessState['report'];
  readonly log: Log;
}

/**
 * Serves the API at the pod's address, so that other fences can query it. It also releases the pod's init container.
 * Returns undefined if the port cannot be opened. In that case, other fences have to rely on gossip alone.
 */
export async function startPeerApi(
  kernel: PodKernel,
  fences: readonly Fence[],
  env: PodApiEnv,
): Promise<AdminServer | undefined> {
  const { adminPort: port, log } = env;
  if (port === 0) return undefined;
  try {
    return await serve(kernel, '::', fences, env);
  } catch (error) {
    const fence = fences[0]?.config.name;
    log.warn({ fence }, `other fences cannot query this fence on port ${port}: ${oneLine((error as Error).message)}`);
    return undefined;
  }
}

/**
 * Releases the init container of a pod that has no fence. The API listens only on loopback, so that other fences still
 * see a pod without a fence. `kernel` is closed when the server stops, or if it cannot start.
 */
export async function startReleaseApi(kernel: PodKernel, env: PodApiEnv): Promise<Pick<AdminServer, 'stop'>> {
  try {
    const server = await serve(kernel, '127.0.0.1', [], env);
    return { stop: () => server.stop().finally(kernel.close) };
  } catch (error) {
    kernel.close();
    throw error;
  }
}

function serve(
  kernel: PodKernel,
  address: string,
  fences: readonly Fence[],
  { adminPort: port, writeToken, rings, report }: PodApiEnv,
): Promise<AdminServer> {
  const nothing = () => [];
  const metrics = async () => ({ contentType: 'text/plain', body: '' });
  // The admin API for peers (`AdminOptions.isForPeers`) does not serve metrics.
  const state = { version: VERSION, rings, fences, report, notReady: nothing, fileProblems: nothing, metrics };
  return kernel.startAdmin(state, { address: { address, port }, writeToken, isForPeers: true });
}

/**
 * During an upgrade, a node runs more than one gateway of the same installation. This asks the node's other gateways
 * which pods they fence, and whether they can reach the API server.
 */

import { get, type IncomingMessage } from 'node:http';
import * as z from 'zod';
import { type Clock, timeoutSignal } from '../../../base/process/clock.ts';
import { string } from '../../../control/api/fields.ts';
import { BRIEF_ADOPTION_PATH } from '../../../control/api/peer-fence.ts';
import { isIntact, readResponse } from '../../../control/api/read.ts';
import type { FenceStatus, GatewayStatus } from '../../../control/api/status.ts';
import { apiServerSchema } from '../../../control/api/summaries.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { signersOf, type WriteToken } from '../../../report/admin/auth.ts';
import { readBody } from '../../../report/admin/server.ts';
import type { NetworkNamespaces } from '../node/network-namespaces.ts';
import type { NodeAddresses } from '../node/node-addresses.ts';
import { type GatewayInstallation, listGatewaysOn } from './other-gateways.ts';

/** The timeout of the query. It must be shorter than the timeout of the chart's readiness probe. */
const QUERY_TIMEOUT_MS = 2_500;
/** The maximum size of a gateway's response. Each fence takes up a few KiB of the status. */
const RESPONSE_MAX_BYTES = 4 * 1024 * 1024;

/** The part of the status that is read here. The brief adoption response has the same `fences`. */
const responseSchema = z.object({
  fences: z.array(z.object({ name: string })),
  gateway: z.object({ apiServer: apiServerSchema }).optional(),
}) satisfies z.ZodType<{
  readonly fences: readonly Pick<FenceStatus, 'name'>[];
  readonly gateway?: Pick<GatewayStatus, 'apiServer'> | undefined;
}>;

export interface PreviousGateway {
  /** The gateway's name, phrased as the subject of a sentence. */
  readonly name: string;
  /** The pods that the gateway fences, as `namespace/name`, or the reason why they are unknown. */
  readonly fencedPods: ReadonlySet<string> | string;
  /** Whether the gateway can reach the API server. Set only if it has responded, and this gateway cannot reach it. */
  readonly hasApiServer?: boolean;
}

type GatewayPod = Pick<Pod, 'name' | 'addresses' | 'ready'>;

export interface PredecessorOptions {
  readonly api: KubernetesApi;
  readonly clock: Clock;
  /** Undefined if the Helm chart did not install this gateway. */
  readonly installation: GatewayInstallation | undefined;
  readonly node: string;
  readonly adminPort: number;
  readonly writeToken: WriteToken;
  readonly addresses: Pick<NodeAddresses, 'readPods'>;
  readonly namespaces: Pick<NetworkNamespaces, 'find'>;
  /** False while this gateway uses cached pods, or cannot watch the API server. */
  readonly isClusterCurrent: boolean;
}

/** Queries each of the node's other gateways. Never rejects. */
export async function queryPredecessors(options: PredecessorOptions): Promise<readonly PreviousGateway[]> {
  const { api, clock, installation, node, isClusterCurrent } = options;
  if (installation === undefined) return [];
  const signal = timeoutSignal(clock, QUERY_TIMEOUT_MS);
  try {
    const pods = isClusterCurrent
      ? (await listGatewaysOn(api, installation, node, signal)).filter(({ finished, leaving }) => !finished && !leaving)
      : await findGatewaysOnNode(installation, options);
    const others = pods.filter(({ name }) => name !== installation.pod);
    return (await Promise.all(others.map((pod) => queryGateway(pod, options, signal)))).flat();
  } catch (error) {
    return [{ name: 'another gateway', fencedPods: `the gateways cannot be listed: ${(error as Error).message}` }];
  }
}

/**
 * Finds the gateway pods in the node's CNI results. The names of a DaemonSet's pods differ only in their last five
 * characters. The pods count as ready, because a rolling update deletes an old pod that is not.
 */
export async function findGatewaysOnNode(
  own: GatewayInstallation,
  { addresses, namespaces }: Pick<PredecessorOptions, 'addresses' | 'namespaces'>,
): Promise<readonly GatewayPod[]> {
  const results = await addresses.readPods();
  if (!results.some(({ name }) => name === own.pod)) throw new Error("the node's CNI results do not name its pods");
  return results.flatMap(({ namespace, name = '', addresses }) => {
    const isGateway = namespace === own.namespace && name.slice(0, -5) === own.pod.slice(0, -5);
    return isGateway && namespaces.find(addresses) !== undefined ? { name, addresses, ready: true } : [];
  });
}

/** Queries one gateway pod. Returns an empty list if no gateway is running in it. */
async function queryGateway(
  pod: GatewayPod,
  { adminPort: port, writeToken, clock, isClusterCurrent }: PredecessorOptions,
  signal: AbortSignal,
): Promise<readonly PreviousGateway[]> {
  const [host] = pod.addresses;
  if (host === undefined) return [];
  const name = `the gateway ${pod.name}`;
  // Both list the fences. The status takes longer, but includes the state of the API server.
  const path = isClusterCurrent ? BRIEF_ADOPTION_PATH : '/api/v1/status';
  const { pathname, searchParams } = new URL(path, 'http://gateway');
  // One token is enough. A gateway that does not know it can still recognise this one by its address.
  const [signer] = signersOf(writeToken, { method: 'GET', path: pathname, query: searchParams, audience: host });
  const headers = signer && { authorization: signer.sign(clock.wallNow()) };
  const request = get({ host, port, path, headers, signal, agent: false });
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) =>
      request.on('response', resolve).on('error', reject),
    );
    const status = readResponse(responseSchema, JSON.parse((await readBody(response, RESPONSE_MAX_BYTES)) ?? ''));
    if (status !== undefined && isIntact(status)) {
      // A fence is named after its pod, with a `:port` suffix if the pod has several fences.
      const fencedPods = new Set(status.fences.map((fence) => fence.name.replace(/:\d+$/, '')));
      if (isClusterCurrent) return [{ name, fencedPods }];
      const { lastAnswer = null, problem } = status.gateway?.apiServer ?? {};
      return [{ name, fencedPods, hasApiServer: lastAnswer !== null && problem === null }];
    }
  } catch (error) {
    // A refused connection may come from a firewall rather than from a stopped gateway. So the gateway counts as down
    // only if its pod is also not ready.
    if ((error as NodeJS.ErrnoException).code === 'ECONNREFUSED' && !pod.ready) return [];
  } finally {
    request.destroy();
  }
  return [{ name, fencedPods: `it does not respond on port ${port}` }];
}

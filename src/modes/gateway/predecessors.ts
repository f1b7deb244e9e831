/**
 * During an upgrade, a node runs more than one gateway of the same installation. This asks the node's other gateways
 * which pods they fence.
 */
import { get, type IncomingMessage } from 'node:http';
import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import { fieldsOf, type Pod } from '../../inputs/kubernetes/pod.ts';
import { readBody } from '../../report/admin/server.ts';
import { listGatewaysOn } from './other-gateways.ts';

/** The timeout of the query. It must be shorter than the timeout of the chart's readiness probe. */
const QUERY_TIMEOUT_MS = 2_500;
/** The maximum size of a gateway's response. Each fence takes up less than 1 KiB of the response. */
const RESPONSE_MAX_BYTES = 4 * 1024 * 1024;

export interface Predecessor {
  /** The gateway's name, phrased as the subject of a sentence. */
  readonly name: string;
  /** The pods that the gateway fences, as `namespace/name`, or the reason why they are unknown. */
  readonly fencedPods: ReadonlySet<string> | string;
}

/**
 * Queries each of the node's other gateways on the admin `port`. Returns an empty list if the Helm chart did not
 * install this gateway. Never rejects.
 */
export async function queryPredecessors(
  api: KubernetesApi,
  installation: Readonly<Record<'namespace' | 'release' | 'pod', string>> | undefined,
  node: string,
  port: number,
  clock: Clock,
): Promise<readonly Predecessor[]> {
  if (installation === undefined) return [];
  const signal = timeoutSignal(clock, QUERY_TIMEOUT_MS);
  try {
    const pods = await listGatewaysOn(api, installation, node, signal);
    const others = pods.filter(({ name, finished, leaving }) => name !== installation.pod && !finished && !leaving);
    return (await Promise.all(others.map((pod) => queryGateway(pod, port, signal)))).flat();
  } catch (error) {
    return [{ name: 'another gateway', fencedPods: `the gateways cannot be listed: ${(error as Error).message}` }];
  }
}

/** Queries one gateway pod. Returns an empty list if no gateway is running in it. */
async function queryGateway(pod: Pod, port: number, signal: AbortSignal): Promise<readonly Predecessor[]> {
  const [host] = pod.addresses;
  if (host === undefined) return [];
  const name = `the gateway ${pod.name}`;
  const request = get({ host, port, path: '/api/v1/adoption?brief=true', signal, agent: false });
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) =>
      request.on('response', resolve).on('error', reject),
    );
    const { fences } = fieldsOf(JSON.parse((await readBody(response, RESPONSE_MAX_BYTES)) ?? ''));
    // A fence is named after its pod, with a `:port` suffix if the pod has several fences.
    if (Array.isArray(fences))
      return [
        { name, fencedPods: new Set(fences.map((fence) => String(fieldsOf(fence)['name']).replace(/:\d+$/, ''))) },
      ];
  } catch (error) {
    // A refused connection may come from a firewall rather than from a stopped gateway. So the gateway counts as down
    // only if its pod is also not ready.
    if ((error as NodeJS.ErrnoException).code === 'ECONNREFUSED' && !pod.ready) return [];
  } finally {
    request.destroy();
  }
  return [{ name, fencedPods: `it does not respond on port ${port}` }];
}

/** Asks the other gateways of this node and installation which pods they guard. There is one during an update. */
import { get, type IncomingMessage } from 'node:http';
import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import { fieldsOf, type Pod } from '../../inputs/kubernetes/pod.ts';
import { readBody } from '../../report/admin/server.ts';
import { listGatewaysOn } from './other-gateways.ts';

/** Less than the timeout of the chart's readiness probe, ms. */
const ASK_WITHIN_MS = 2_500;
/** An answer has less than 1 KiB for each fence. */
const ANSWER_MAX_BYTES = 4 * 1024 * 1024;

export interface Predecessor {
  /** As the subject of a sentence. */
  readonly name: string;
  /** Its pods as `namespace/name`, or why they are not known. */
  readonly guards: ReadonlySet<string> | string;
}

/** `port` is the admin port. Outside of the chart no other gateway is known. Never rejects. */
export async function askPredecessors(
  api: KubernetesApi,
  installation: Readonly<Record<'namespace' | 'release' | 'pod', string>> | undefined,
  node: string,
  port: number,
  clock: Clock,
): Promise<readonly Predecessor[]> {
  if (installation === undefined) return [];
  const signal = timeoutSignal(clock, ASK_WITHIN_MS);
  try {
    const pods = await listGatewaysOn(api, installation, node, signal);
    const others = pods.filter(({ name, finished, leaving }) => name !== installation.pod && !finished && !leaving);
    return (await Promise.all(others.map((pod) => askOne(pod, port, signal)))).flat();
  } catch (error) {
    return [{ name: 'another gateway', guards: `the gateways cannot be listed: ${(error as Error).message}` }];
  }
}

/** Empty if no gateway runs in the pod. */
async function askOne(pod: Pod, port: number, signal: AbortSignal): Promise<readonly Predecessor[]> {
  const [host] = pod.addresses;
  if (host === undefined) return [];
  const name = `the gateway ${pod.name}`;
  const asked = get({ host, port, path: '/api/v1/adoption?brief=true', signal, agent: false });
  try {
    const response = await new Promise<IncomingMessage>((resolve, reject) =>
      asked.on('response', resolve).on('error', reject),
    );
    const { fences } = fieldsOf(JSON.parse((await readBody(response, ANSWER_MAX_BYTES)) ?? ''));
    // A fence has its pod's name, and a port after it if the pod has several.
    if (Array.isArray(fences))
      return [{ name, guards: new Set(fences.map((fence) => String(fieldsOf(fence)['name']).replace(/:\d+$/, ''))) }];
  } catch (error) {
    // A firewall may refuse too, so the kubelet must agree that the gateway is down.
    if ((error as NodeJS.ErrnoException).code === 'ECONNREFUSED' && !pod.ready) return [];
  } finally {
    asked.destroy();
  }
  return [{ name, guards: `it does not answer at port ${port}` }];
}

/**
 * Identifies a pod that the gateway has not selected, but that gossips with a ring. The result is used only in
 * messages, because gossiping never makes a pod a member.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { KubernetesApi } from '../../../inputs/kubernetes/api.ts';
import { ANNOTATION_PREFIX } from '../../../inputs/kubernetes/pod.ts';
import { listPodsAt } from '../../../inputs/kubernetes/pod-watch.ts';
import { MEMBER_LABEL } from './known-apps.ts';
import { qualifiedName } from './survey.ts';

/** The minimum interval between two requests. Each one makes the API server scan all pods in its cache. */
export const LOOKUP_INTERVAL_MS = 30_000;
export const CACHE_TTL_MS = 300_000;

/**
 * Returns a function that describes the pod at an address in one escaped line. The function queries the API server in
 * the background, and returns undefined until it has a result.
 */
export function createUnselectedPodLookup(
  api: KubernetesApi,
  { selector, namespaces }: Pick<GatewayFile, 'selector' | 'namespaces'>,
  clock: Clock,
): (address: string) => string | undefined {
  // The size of this cache is limited by the request interval and the expiry time.
  const cache = new Map<string, { name?: string | undefined; readonly requestedMs: number }>();
  let nextMs = 0;
  const advice =
    selector === undefined ? `label it ${MEMBER_LABEL.key}=${MEMBER_LABEL.value}` : 'add it to gateway.selector';
  const lookUp = (address: string) => {
    const entry: { name?: string | undefined; requestedMs: number } = { requestedMs: clock.now() };
    cache.set(address, entry);
    nextMs = clock.now() + LOOKUP_INTERVAL_MS;
    listPodsAt(api, address, namespaces).then(
      (pods) => {
        const [pod, ...more] = pods.filter((one) => !one.finished && !one.hostNetwork);
        entry.name = pod === undefined || more.length > 0 ? undefined : escapeText(qualifiedName(pod));
      },
      // Ignore errors, because the pod watch already reports problems with the API server.
      () => {},
    );
  };
  return (address) => {
    for (const [old, { requestedMs }] of cache) if (clock.now() - requestedMs > CACHE_TTL_MS) cache.delete(old);
    if (!cache.has(address) && clock.now() >= nextMs) lookUp(address);
    const name = cache.get(address)?.name;
    if (name === undefined) return undefined;
    return `${address} is ${name}, which is not selected for fencing (if that pod is a member, ${advice} and name its ring in the annotation ${ANNOTATION_PREFIX}cluster)`;
  };
}

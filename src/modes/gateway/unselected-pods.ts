/**
 * Identifies an unselected pod whose address gossips with a ring. The result is only used in messages, because gossip
 * never makes a pod a member.
 */

import type { Clock } from '../../base/process/clock.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';
import { listPodsAt } from '../../inputs/kubernetes/pod-watch.ts';
import { MEMBER_LABEL } from './known-apps.ts';
import { nameOf } from './survey.ts';

/** The minimum interval between two requests. Each one makes the API server scan all pods in its cache. */
export const ASK_GAP_MS = 30_000;
/** How long a result is cached. */
export const ANSWER_LIFE_MS = 300_000;

/**
 * Returns a function that describes the pod at an address in one escaped line. The function queries the API server in
 * the background, and returns undefined until it has a result.
 */
export function createUnselectedPods(
  api: KubernetesApi,
  { selector, namespaces }: Pick<GatewayFile, 'selector' | 'namespaces'>,
  clock: Clock,
): (address: string) => string | undefined {
  // The size of this cache is limited by the request interval and the expiry time.
  const answers = new Map<string, { name?: string | undefined; readonly askedMs: number }>();
  let nextMs = 0;
  const select =
    selector === undefined ? `label it ${MEMBER_LABEL.key}=${MEMBER_LABEL.value}` : 'add it to gateway.selector';
  const ask = (address: string) => {
    const answer: { name?: string | undefined; askedMs: number } = { askedMs: clock.now() };
    answers.set(address, answer);
    nextMs = clock.now() + ASK_GAP_MS;
    listPodsAt(api, address, namespaces).then(
      (pods) => {
        const [pod, ...more] = pods.filter((one) => !one.finished && !one.hostNetwork);
        answer.name = pod === undefined || more.length > 0 ? undefined : escapeText(nameOf(pod));
      },
      // Ignore errors, because the pod watch already reports problems with the API server.
      () => {},
    );
  };
  return (address) => {
    for (const [old, { askedMs }] of answers) if (clock.now() - askedMs > ANSWER_LIFE_MS) answers.delete(old);
    if (!answers.has(address) && clock.now() >= nextMs) ask(address);
    const name = answers.get(address)?.name;
    if (name === undefined) return undefined;
    return `${address} is ${name}, which is not selected (if it is a member, ${select} and set its ring with ${ANNOTATION_PREFIX}cluster)`;
  };
}

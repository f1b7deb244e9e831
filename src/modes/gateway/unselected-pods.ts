/** Names the pod at an address that gossips with a ring and belongs to no selected pod. It is only named: gossip makes no pod a member. */

import type { Clock } from '../../base/process/clock.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { KubernetesApi } from '../../inputs/kubernetes/api.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';
import { listPodsAt } from '../../inputs/kubernetes/pod-watch.ts';
import { MEMBER_LABEL } from './known-apps.ts';
import { nameOf } from './survey.ts';

/** The least time between two questions, ms. For each the API server walks all pods in its cache. */
export const ASK_GAP_MS = 30_000;
/** How long an answer is used, ms. */
export const ANSWER_LIFE_MS = 300_000;

/** Returns a function that says, in one escaped line, whose the address is. It asks the API server in the background, and gives undefined until it knows. */
export function createUnselectedPods(
  api: KubernetesApi,
  { selector, namespaces }: Pick<GatewayFile, 'selector' | 'namespaces'>,
  clock: Clock,
): (address: string) => string | undefined {
  // The gap and the life of answers bound their number.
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
      // The watch of the pods reports what is wrong with the API server.
      () => {},
    );
  };
  return (address) => {
    for (const [old, { askedMs }] of answers) if (clock.now() - askedMs > ANSWER_LIFE_MS) answers.delete(old);
    if (!answers.has(address) && clock.now() >= nextMs) ask(address);
    const name = answers.get(address)?.name;
    if (name === undefined) return undefined;
    return `${address} is ${name}, which is not selected (if it is a member, ${select} and name its ring by ${ANNOTATION_PREFIX}cluster)`;
  };
}

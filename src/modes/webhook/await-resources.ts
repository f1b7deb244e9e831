/**
 * Chooses the resources of the init container that waits for the gateway. No I/O.
 *
 * A pod requests at least as much as its largest init container, so a large one would keep VPA from shrinking the pod.
 * The init container sets the same fields as one of the app's containers, and never a higher amount. So the pod keeps
 * its totals and its QoS class, and every quota that admits the app admits the init container too.
 */

import { fieldsOf, textsOf } from '../../inputs/kubernetes/fields.ts';
import type { ContainerLimit } from '../../inputs/kubernetes/limit-range.ts';
import { parseQuantity } from '../../inputs/kubernetes/quantity.ts';

/**
 * What the container needs. A small CPU request does not slow it on a busy node, because it runs alone in its pod, and
 * so gets the whole pod's share. A limit does, so the limits leave room for starting Node.js.
 */
const NEEDS = {
  cpu: { request: '10m', limit: '200m' },
  memory: { request: '32Mi', limit: '128Mi' },
} as const;

export interface ContainerResources {
  readonly requests: Readonly<Record<string, string>>;
  readonly limits: Readonly<Record<string, string>>;
}

/** `ofApp` is a container's `resources`. `rules` come from its LimitRanges, and are undefined if unknown. */
export function awaitResources(ofApp: unknown, rules: readonly ContainerLimit[] | undefined): ContainerResources {
  const requests = ordinaryAmounts(fieldsOf(ofApp)['requests']);
  const limits = ordinaryAmounts(fieldsOf(ofApp)['limits']);
  if (rules === undefined) return { requests, limits };
  for (const [resource, needs] of Object.entries(NEEDS)) {
    const request = requests[resource];
    if (request === undefined) continue;
    // The QoS class Guaranteed requires equal amounts in every container. They also satisfy every ratio.
    const isFixed = parseQuantity(request) === parseQuantity(limits[resource]);
    if (!isFixed && rules.some(({ maxLimitRequestRatio }) => resource in maxLimitRequestRatio)) continue;
    const floors = [isFixed ? needs.limit : needs.request, ...rules.flatMap(({ min }) => min[resource] ?? [])];
    const wanted = floors.reduce((a, b) => (parseQuantity(a) >= parseQuantity(b) ? a : b));
    if (parseQuantity(wanted) >= parseQuantity(request)) continue;
    requests[resource] = wanted;
    if (isFixed) limits[resource] = wanted;
  }
  return { requests, limits };
}

/** Leaves out devices and huge pages. */
function ordinaryAmounts(amounts: unknown): Record<string, string> {
  const names = ['cpu', 'memory', 'ephemeral-storage'];
  return Object.fromEntries(Object.entries(textsOf(amounts)).filter(([name]) => names.includes(name)));
}

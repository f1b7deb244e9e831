/** Which nodes wait for a gateway. Gateways preempt no pod, so on a full node an install or an update waits until somebody makes room. No I/O. */

import { escapeText } from '../../core/protocol/codec/text.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from './known-apps.ts';

export interface PendingGateway {
  /** As the API server names it. */
  readonly node: string;
  /** Whole sentences, escaped. */
  readonly text: string;
}

/** What the scheduler says of a full node. The rest of its message counts the other nodes, and changes whenever the cluster grows. */
const SHORTAGE = /Insufficient [\w./-]*\w|Too many pods/g;

/** One entry for each node whose gateway cannot be scheduled, in the order of the nodes' names. */
export function pendingGateways(gateways: readonly Pod[]): readonly PendingGateway[] {
  const living = gateways.filter(({ leaving, finished }) => !leaving && !finished);
  const placeOf = ({ namespace, labels }: Pod, node: string | undefined) =>
    `${namespace}/${labels[RELEASE_LABEL]}/${node}`;
  const guarded = new Set(living.filter(({ ready }) => ready).map((pod) => placeOf(pod, pod.node)));
  const pending = new Map<string, PendingGateway>();
  for (const pod of living) {
    if (pod.unschedulable === undefined) continue;
    const { node, why } = pod.unschedulable;
    pending.set(node, { node, text: describe(node, why, guarded.has(placeOf(pod, node))) });
  }
  return [...pending.values()].sort((a, b) => (a.node < b.node ? -1 : 1));
}

function describe(node: string, why: string, isGuarded: boolean): string {
  const gateway = `The gateway for the node ${escapeText(node)}`;
  const meanwhile = isGuarded ? 'An older gateway still guards that node.' : 'No gateway is ready on that node.';
  const shortages = [...new Set(why.match(SHORTAGE))].join(', ');
  if (shortages === '') return `${gateway} cannot be scheduled (${escapeText(why)}). ${meanwhile}`;
  return `${gateway} waits for room (${escapeText(shortages)}). ${meanwhile} Free room on that node, or lower the chart's resources.requests.`;
}

/**
 * Finds the nodes on which the gateway pod cannot be scheduled. Gateways never preempt other pods. On a full node, an
 * install or upgrade therefore waits until someone frees capacity. No I/O.
 */

import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { RELEASE_LABEL } from '../members/known-apps.ts';

export interface PendingGateway {
  /** The node's name, not escaped. */
  readonly node: string;
  /** A description in complete sentences, escaped. */
  readonly text: string;
}

/**
 * Matches the part of the scheduler's message that describes a full node. The rest of the message counts the other
 * nodes, so it changes whenever the cluster grows.
 */
const INSUFFICIENT_RESOURCES = /Insufficient [\w./-]*\w|Too many pods/g;

/** Returns one entry for each node whose gateway cannot be scheduled, sorted by node name. */
export function pendingGateways(gateways: readonly Pod[]): readonly PendingGateway[] {
  const active = gateways.filter(({ leaving, finished }) => !leaving && !finished);
  const nodeKeyOf = ({ namespace, labels }: Pod, node: string | undefined) =>
    `${namespace}/${labels[RELEASE_LABEL]}/${node}`;
  const guarded = new Set(active.filter(({ ready }) => ready).map((pod) => nodeKeyOf(pod, pod.node)));
  const pending = new Map<string, PendingGateway>();
  for (const pod of active) {
    if (pod.unschedulable === undefined) continue;
    const { node, why } = pod.unschedulable;
    pending.set(node, { node, text: describe(node, why, guarded.has(nodeKeyOf(pod, node))) });
  }
  return [...pending.values()].sort((a, b) => (a.node < b.node ? -1 : 1));
}

function describe(node: string, why: string, isGuarded: boolean): string {
  const gateway = `The gateway for node ${escapeText(node)}`;
  const meanwhile = isGuarded ? 'An older gateway still protects that node.' : 'No gateway is ready on that node.';
  const shortages = [...new Set(why.match(INSUFFICIENT_RESOURCES))].join(', ');
  if (shortages === '') return `${gateway} cannot be scheduled (${escapeText(why)}). ${meanwhile}`;
  return `${gateway} is Pending, because the node lacks capacity (${escapeText(shortages)}). ${meanwhile} Free up capacity on that node, or lower the chart's resources.requests.`;
}

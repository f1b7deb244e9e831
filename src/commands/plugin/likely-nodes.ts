/** Guesses which nodes have a ring's pods, so that their gateways are contacted first in a large cluster. */

import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Target } from '../check/target.ts';
import type { Choice } from '../cli/client/overview.ts';
import { runKubectlWithin } from './kubectl.ts';
import { PROBE_MAX_MS } from './search.ts';

/**
 * Returns the nodes that run pods in the ring's namespace. The namespace is taken from the end of a default ring name,
 * or from the start of a fence name. The result is empty if the user lacks permission to list those pods.
 */
export async function likelyNodes(target: Target, { ring = '', fence }: Choice): Promise<readonly string[]> {
  const namespace = fence === undefined ? ring.split('.').at(-1) : fence.split('/')[0];
  const args = ['get', 'pods', `--namespace=${namespace}`, '--output=jsonpath={.items[*].spec.nodeName}'];
  return (await runKubectlWithin(target, args, PROBE_MAX_MS).catch(() => '')).split(' ');
}

/** Moves the pods on `nodes` to the front, and otherwise keeps the order. */
export function onNodesFirst(pods: readonly Pod[], nodes: readonly string[]): readonly Pod[] {
  const preferred = new Set<string | undefined>(nodes);
  return pods.toSorted((a, b) => Number(preferred.has(b.node)) - Number(preferred.has(a.node)));
}

/** Reads from a pod's spec whether it runs where a gateway can reach it. */

import { fieldsOf, listOf, textOf } from './fields.ts';

/** The node labels and values of nodes that never run a gateway. The chart's DaemonSet excludes the same nodes. */
const NODES_WITHOUT_GATEWAYS = [
  ['kubernetes.io/os', 'windows'],
  ['beta.kubernetes.io/os', 'windows'],
  ['eks.amazonaws.com/compute-type', 'fargate'],
  ['type', 'virtual-kubelet'],
] as const;

/** Whether the pod can run only on Windows, on Fargate or on a virtual node. */
export function requiresNodeWithoutGateway(spec: unknown): boolean {
  const { os, schedulerName, nodeSelector, affinity } = fieldsOf(spec);
  if (fieldsOf(os)['name'] === 'windows' || schedulerName === 'fargate-scheduler') return true;
  if (NODES_WITHOUT_GATEWAYS.some(([key, value]) => fieldsOf(nodeSelector)[key] === value)) return true;
  const required = fieldsOf(fieldsOf(affinity)['nodeAffinity'])['requiredDuringSchedulingIgnoredDuringExecution'];
  const terms = listOf(fieldsOf(required)['nodeSelectorTerms']);
  return terms.length > 0 && terms.every((term) => listOf(fieldsOf(term)['matchExpressions']).some(excludesGateways));
}

/**
 * Whether the pod may never hear from a gateway, although every gateway is healthy. It may be scheduled to a virtual
 * node, or its runtime may be a sandbox with a network stack of its own, such as gVisor or Kata.
 */
export function mayBeOutOfReach(spec: unknown): boolean {
  const { runtimeClassName, tolerations } = fieldsOf(spec);
  const toleratesVirtualNodes = listOf(tolerations).some((one) =>
    /^virtual-kubelet\.io\//.test(textOf(fieldsOf(one)['key'])),
  );
  return toleratesVirtualNodes || textOf(runtimeClassName) !== '';
}

function excludesGateways(expression: unknown): boolean {
  const { key, operator, values } = fieldsOf(expression);
  return NODES_WITHOUT_GATEWAYS.some(
    ([name, value]) => key === name && operator === 'In' && listOf(values).every((one) => one === value),
  );
}

/**
 * Decides which pods can wait for their fences. The webhook adds the init container to these pods, the gateways fence
 * or release them, and the leader explains why other pods lack it. No I/O.
 */

import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { COMPONENT_LABEL, knownAppOf, releaseAppKeyOf, UNWATCHED_COMPONENT } from '../members/known-apps.ts';
import { isSelected } from '../members/selection.ts';

/** The chart does not register the webhook for these namespaces, so that the cluster can start without Ringfence. */
const EXEMPT_NAMESPACES = ['kube-system', 'kube-node-lease'];

export type WaitObstacle = 'namespace' | 'platform' | 'memory' | 'pull_secrets';

/** Returns why the pod must not get the init container. `pullSecrets` are those that Ringfence's image needs. */
export function waitObstacleOf(pod: Pod, pullSecrets: readonly string[]): WaitObstacle | undefined {
  if (EXEMPT_NAMESPACES.includes(pod.namespace)) return 'namespace';
  if (pod.needsNodeWithoutGateway) return 'platform';
  if (pod.hasLowMemoryLimit) return 'memory';
  return pullSecrets.every((name) => pod.pullSecrets?.includes(name)) ? undefined : 'pull_secrets';
}

/** Whether the pod's own Kubernetes labels make it a member, whatever other pods exist. */
export function isMemberByLabels(pod: Pod, settings: Pick<GatewayFile, 'selector'>): boolean {
  return isSelected(pod, settings) || (settings.selector === undefined && knownAppOf(pod) !== undefined);
}

/** Returns the ID of the app whose members would make this pod a sibling (selection.ts). */
export function siblingAppOf(pod: Pod, { selector }: Pick<GatewayFile, 'selector'>): string | undefined {
  const isWatched = selector === undefined && pod.labels[COMPONENT_LABEL] !== UNWATCHED_COMPONENT;
  return isWatched ? releaseAppKeyOf(pod) : undefined;
}

/** The wording for an app that gossips on another port than its pod declares. */
import type { MovedPort } from '../../control/telemetry/gateway-state.ts';
import { ANNOTATION_PREFIX } from '../../inputs/kubernetes/pod.ts';

/** `pods` is an escaped list of pod names. */
export function movedPortText(pods: string, { expected, actual, annotation }: MovedPort): string {
  const problem = `The app in ${pods} gossips on port ${actual}, but Ringfence expects port ${expected}, so no fence protects that gossip.`;
  // An annotation on the namespace would also move the fences of the namespace's other rings.
  return `${problem} Annotate the pod template of every member with ${ANNOTATION_PREFIX}port: "${annotation}".`;
}

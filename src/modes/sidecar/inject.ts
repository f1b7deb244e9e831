/**
 * Decides whether a pod or pod template gets a sidecar, and builds it. Both `ringfence inject` and the webhook use this
 * module. No I/O.
 */
import { jsonPatch, type PatchOperation } from './changes.ts';
import { type Configuration, configure } from './configuration.ts';
import { sidecarParts } from './containers.ts';
import { findObstacle } from './obstacles.ts';
import { isInjected, withoutSidecar, withSidecar } from './placement.ts';
import { optOut, readTarget, type SidecarOptions, type Surroundings, whyNoMember } from './target.ts';

export interface Patched extends Omit<Configuration, 'text'> {
  readonly kind: 'patched';
  readonly patch: readonly PatchOperation[];
  /** The pod with the patch applied. */
  readonly pod: unknown;
}

/** `why` and `warnings` continue a sentence that starts with the pod's name. They may quote text from the pod. */
export type Injection =
  | Patched
  | { readonly kind: 'already-injected' }
  /** `unfit` is a member that cannot have a sidecar. The caller denies or skips it. */
  | { readonly kind: 'opted-out' | 'no-member' | 'unfit'; readonly why: string };

export function injectPod(object: unknown, options: SidecarOptions, around: Surroundings = {}): Injection {
  if (isInjected(object)) return { kind: 'already-injected' };
  // A copy of an injected pod may still contain parts of the sidecar, so remove them first.
  const target = readTarget(withoutSidecar(object), around);
  const annotation = optOut(target);
  if (annotation !== undefined) return { kind: 'opted-out', why: `has opted out (${annotation})` };
  const notMember = whyNoMember(target);
  if (notMember !== undefined) return { kind: 'no-member', why: notMember };
  const obstacle = findObstacle(target, options);
  if (obstacle !== undefined) return { kind: 'unfit', why: obstacle };
  const configuration = configure(target, options);
  if ('why' in configuration) return { kind: 'unfit', why: configuration.why };
  const { text, ...facts } = configuration;
  const pod = withSidecar(target, sidecarParts(target, options, facts.readsPods), text);
  return { kind: 'patched', patch: jsonPatch(object, pod), pod, ...facts };
}

/** Returns the pod without its injected sidecar. The patch is empty if the pod has none. */
export function uninjectPod(object: unknown): Pick<Patched, 'patch' | 'pod'> {
  const pod = withoutSidecar(object);
  return { patch: jsonPatch(object, pod), pod };
}

/** Decides whether a pod or pod template gets a sidecar, and which. `ringfence inject` and the webhook both ask here. No I/O. */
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
  /** `unfit`: a member that cannot have a sidecar, which the caller denies or skips. */
  | { readonly kind: 'opted-out' | 'no-member' | 'unfit'; readonly why: string };

export function injectPod(object: unknown, options: SidecarOptions, around: Surroundings = {}): Injection {
  if (isInjected(object)) return { kind: 'already-injected' };
  // A copy of an injected pod may have kept some parts.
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

/** The pod without its injected sidecar; the patch is empty where it has none. */
export function uninjectPod(object: unknown): Pick<Patched, 'patch' | 'pod'> {
  const pod = withoutSidecar(object);
  return { patch: jsonPatch(object, pod), pod };
}

/** Decides whether a pod gets a sidecar, and builds it, for both `ringfence inject` and the webhook. No I/O. */
import { buildConfiguration, type SidecarConfiguration } from './configuration.ts';
import { sidecarParts } from './containers.ts';
import { findObstacle } from './obstacles.ts';
import { isInjected, withoutSidecar, withSidecar } from './pod-parts.ts';
import { type InjectionContext, optOutAnnotation, readTarget, type SidecarOptions, whyNotMember } from './target.ts';

export interface Patched extends Omit<SidecarConfiguration, 'text'> {
  readonly kind: 'patched';
  /** The pod with its sidecar. */
  readonly pod: unknown;
}

/**
 * The result of `injectPod`. The texts in `why` and `warnings` are printed after the pod's name, as in "POD has opted
 * out". They may quote text from the pod.
 */
export type Injection =
  | Patched
  | { readonly kind: 'already-injected' }
  /** `unfit` means that the pod is a member but cannot have a sidecar. The caller denies or skips such a pod. */
  | { readonly kind: 'opted-out' | 'no-member' | 'unfit'; readonly why: string };

export function injectPod(object: unknown, options: SidecarOptions, context: InjectionContext = {}): Injection {
  if (isInjected(object)) return { kind: 'already-injected' };
  // A copy of an injected pod may still contain parts of the sidecar, so remove them first.
  const target = readTarget(withoutSidecar(object), context);
  const annotation = optOutAnnotation(target);
  if (annotation !== undefined) return { kind: 'opted-out', why: `has opted out (${annotation})` };
  const notMember = whyNotMember(target);
  if (notMember !== undefined) return { kind: 'no-member', why: notMember };
  const obstacle = findObstacle(target, options);
  if (obstacle !== undefined) return { kind: 'unfit', why: obstacle };
  const configuration = buildConfiguration(target, options);
  if ('why' in configuration) return { kind: 'unfit', why: configuration.why };
  const { text, ...facts } = configuration;
  const pod = withSidecar(target, sidecarParts(target, options, facts.readsPods), text);
  return { kind: 'patched', pod, ...facts };
}

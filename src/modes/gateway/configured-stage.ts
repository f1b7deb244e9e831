/** Translates a stage from the gateway's settings or from an annotation into the settings of one fence. No I/O. */

import type { Stage } from '../../core/policy/stage.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { meshOf } from '../../inputs/kubernetes/mesh.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { PodAnnotations } from './annotations.ts';
import type { Membership } from './membership.ts';

/** The sources of a configured stage, highest precedence first. */
export const STAGE_SOURCES = ['pod annotation', 'namespace annotation', 'gateway.rings', 'gateway.stage'] as const;

export interface ConfiguredStage {
  readonly stage: Stage | 'auto';
  readonly source: (typeof STAGE_SOURCES)[number];
}

/** Returns the stage configured for the pod. The most specific source wins. */
export function configuredStageOf(
  pod: Pod,
  { values, errors }: PodAnnotations,
  { entries }: Membership,
  gateway: GatewayFile,
): ConfiguredStage | undefined {
  // If the annotation is invalid, configure no stage. The fence then adopts its ring's stage, which is safe whatever
  // the annotation was meant to say.
  if (errors.has('stage')) return undefined;
  if (values.stage !== undefined)
    return { stage: values.stage, source: 'stage' in pod.annotations ? 'pod annotation' : 'namespace annotation' };
  const ofRing = entries.findLast(({ stage }) => stage !== undefined)?.stage;
  if (ofRing !== undefined) return { stage: ofRing, source: 'gateway.rings' };
  return gateway.stage && { stage: gateway.stage, source: 'gateway.stage' };
}

type StageSettings = Pick<FenceConfig, 'stage' | 'goal' | 'ownStage' | 'birthStage'>;

/**
 * Converts a configured stage into fence settings.
 *
 * Settings reach the nodes at different times, so applying a ring's stage on arrival would leave its fences at
 * different stages. A stage that is configured for a whole ring is therefore only a target, and the leader moves the
 * fences to it. A stage in a pod's annotation applies directly to that pod's fence. If the Helm chart did not install
 * the gateway, there is no leader, so every configured stage applies directly. A ring that was only discovered
 * automatically (discovered-rings.ts) never starts above `observe`.
 */
export function stageSettings(
  { stage, source }: ConfiguredStage,
  { isCoordinated, isDiscovered }: { readonly isCoordinated: boolean; readonly isDiscovered: boolean },
): StageSettings {
  const isOwn = source === 'pod annotation' || !isCoordinated;
  if (stage === 'auto') return { stage: undefined, ...(isOwn && { ownStage: 'enforce' }) };
  if (!isOwn) return { stage: undefined, goal: stage, ...(!isDiscovered && { birthStage: stage }) };
  return { ownStage: stage, ...(isDiscovered && stage !== 'observe' ? { stage: undefined, goal: stage } : { stage }) };
}

interface PlannedPod {
  readonly pod: Pod;
  readonly plan: { readonly fences: readonly FenceConfig[] };
}

/**
 * Whether every pod of a ring has had a fence since the ring first started. Two conditions must hold. First, this
 * gateway saw the ring before any of the ring's pods ran. Second, every running pod has a fence and is outside any
 * service mesh, because a mesh may intercept the gossip port.
 */
export function isFencedFromStart(members: readonly PlannedPod[], wasFencedFromStart: boolean): boolean {
  return members.every(
    ({ pod, plan }) => !pod.running || (wasFencedFromStart && plan.fences.length > 0 && meshOf(pod.mesh) === undefined),
  );
}

/** What a stage in a gateway's settings or in an annotation means for one fence. No I/O. */

import type { Stage } from '../../core/policy/stage.ts';
import type { GatewayFile } from '../../inputs/config/gateway-schema.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { meshOf } from '../../inputs/kubernetes/mesh.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { PodAnnotations } from './annotations.ts';
import type { Membership } from './membership.ts';

/** In the order of their rank. */
export const STAGE_SOURCES = ['pod annotation', 'namespace annotation', 'gateway.rings', 'gateway.stage'] as const;

export interface WrittenStage {
  readonly stage: Stage | 'auto';
  readonly source: (typeof STAGE_SOURCES)[number];
}

/** The place closest to the pod wins. */
export function writtenStageOf(
  pod: Pod,
  { values, faults }: PodAnnotations,
  { entries }: Membership,
  gateway: GatewayFile,
): WrittenStage | undefined {
  // Without a stage the fence takes that of its ring, which is safe whichever stage the faulty annotation meant.
  if (faults.has('stage')) return undefined;
  if (values.stage !== undefined)
    return { stage: values.stage, source: 'stage' in pod.annotations ? 'pod annotation' : 'namespace annotation' };
  const ofRing = entries.findLast(({ stage }) => stage !== undefined)?.stage;
  if (ofRing !== undefined) return { stage: ofRing, source: 'gateway.rings' };
  return gateway.stage && { stage: gateway.stage, source: 'gateway.stage' };
}

type StageSettings = Pick<FenceConfig, 'stage' | 'goal' | 'ownStage' | 'birthStage'>;

/**
 * Settings reach the nodes at different times, so a stage that is written for a whole ring is only its goal. A pod's annotation is that fence's own stage, and so
 * is every stage of a gateway outside of the chart, which no elected gateway coordinates. An unasked ring (unasked-rings.ts) never starts above `observe`.
 */
export function stageSettings(
  { stage, source }: WrittenStage,
  { isCoordinated, isUnasked }: { readonly isCoordinated: boolean; readonly isUnasked: boolean },
): StageSettings {
  const isOwn = source === 'pod annotation' || !isCoordinated;
  if (stage === 'auto') return { stage: undefined, ...(isOwn && { ownStage: 'enforce' }) };
  if (!isOwn) return { stage: undefined, goal: stage, ...(!isUnasked && { birthStage: stage }) };
  return { ownStage: stage, ...(isUnasked && stage !== 'observe' ? { stage: undefined, goal: stage } : { stage }) };
}

interface Member {
  readonly pod: Pod;
  readonly plan: { readonly fences: readonly FenceConfig[] };
}

/** Whether a ring was born behind fences: this gateway has seen it before any of its pods ran, and none that runs is skipped, or in a mesh that may take its port. */
export function isBornFenced(members: readonly Member[], wasBefore: boolean): boolean {
  return members.every(
    ({ pod, plan }) => !pod.running || (wasBefore && plan.fences.length > 0 && meshOf(pod.mesh) === undefined),
  );
}

/**
 * Translates a stage from the gateway's settings or from an annotation into the settings of one fence. The chart's
 * _stage.tpl chooses the default. No I/O.
 */

import { lowestOf, type Stage } from '../../../core/policy/stage.ts';
import type { GatewayFile } from '../../../inputs/config/gateway-schema.ts';
import type { FenceConfig } from '../../../inputs/config/resolve.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { PodAnnotations } from '../members/annotations.ts';
import type { Membership } from '../members/membership.ts';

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

type StageSettings = Pick<FenceConfig, 'stage' | 'goal' | 'ownStage'>;

interface RingContext {
  /** Whether the Helm chart installed the gateway, so that there is a leader. */
  readonly isCoordinated: boolean;
  /** Whether the gateway fences the ring only because it recognises the app (discovered-rings.ts). */
  readonly isDiscovered: boolean;
}

/**
 * Converts a configured stage into fence settings.
 *
 * Settings reach the nodes at different times, so applying a ring's stage on arrival would leave its fences at
 * different stages. A stage that is configured for a whole ring is therefore only a target, and the leader moves the
 * fences to it. A stage in a pod's annotation applies directly to that pod's fence. Without a leader, every configured
 * stage applies directly. A discovered ring may have been running for long, so its stage is only a target too.
 */
export function stageSettings(
  { stage, source }: ConfiguredStage,
  { isCoordinated, isDiscovered }: RingContext,
): StageSettings {
  const isOwn = source === 'pod annotation' || !isCoordinated;
  if (stage === 'auto') return { stage: undefined, ...(isOwn && { ownStage: 'enforce' }) };
  if (!isOwn) return { stage: undefined, goal: stage };
  return { ownStage: stage, ...(isDiscovered && stage !== 'observe' ? { stage: undefined, goal: stage } : { stage }) };
}

/**
 * Returns the stage at which a new ring starts (ring-age.ts), given its configured stage.
 *
 * Unless a user has asked for a higher stage for this ring, that is `accept`. It keeps out every address but those of
 * the ring's pods. Unlike `enforce`, it also suits a member without a fence, and a fence that starts at `observe`
 * because its gateway does not know that the ring is new.
 */
export function birthStageOf(stage: Stage | 'auto' | undefined, context: RingContext): Stage | undefined {
  // Only a GossipRing tells a new ring from an old one whose pods have all been replaced.
  if (stage === undefined || !context.isCoordinated) return undefined;
  if (stage === 'auto') return 'accept';
  return context.isDiscovered ? lowestOf([stage, 'accept']) : stage;
}

/**
 * The leader chooses a ring's cluster labels (leader/ring-label.ts) and writes them to the GossipRing's status. This
 * module copies them from the status into the fences' configuration. No I/O.
 */

import { LABEL_MAX_BYTES } from '../../core/protocol/limits.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';

/** The label fields of a GossipRing's status. leader/status/status.ts describes each of them. */
export interface RingLabels {
  readonly label?: string | undefined;
  readonly secondLabel?: string | undefined;
  readonly isLabelShared?: boolean | undefined;
  readonly needsListing?: boolean | undefined;
  readonly installation?: string | undefined;
}

type FenceLabels = Pick<FenceConfig, keyof RingLabels>;

/** Reads the fields from a GossipRing's status or from the pod file, and omits those that are invalid. */
export function readRingLabels({
  label,
  secondLabel,
  isLabelShared,
  needsListing,
  installation,
}: { readonly [Key in keyof RingLabels]?: unknown }): RingLabels {
  return {
    ...(isLabel(label) && { label }),
    ...(isLabel(secondLabel) && { secondLabel }),
    ...(isLabelShared === true && { isLabelShared }),
    ...(needsListing === true && typeof installation === 'string' && { needsListing, installation }),
  };
}

function isLabel(value: unknown): value is string {
  return typeof value === 'string' && value !== '' && Buffer.byteLength(value) <= LABEL_MAX_BYTES;
}

export function withoutLabels<Fields extends { readonly [Key in keyof RingLabels]?: unknown }>(
  fields: Fields,
): Omit<Fields, keyof RingLabels> {
  const {
    label: _label,
    secondLabel: _second,
    isLabelShared: _isShared,
    needsListing: _needs,
    installation: _by,
    ...others
  } = fields;
  return others;
}

export function fenceLabelsOf(
  ring: string,
  { label = ring, secondLabel, isLabelShared, needsListing, installation }: RingLabels = {},
): FenceLabels {
  const encoder = new TextEncoder();
  return {
    label: encoder.encode(label),
    ...(secondLabel !== undefined && { secondLabel: encoder.encode(secondLabel) }),
    ...(isLabelShared && { isLabelShared }),
    ...(needsListing && { needsListing, installation }),
  };
}

/** Extracts the label fields from a fence's configuration. This is the inverse of `fenceLabelsOf`. */
export function ringLabelsOf({
  cluster,
  label,
  secondLabel,
  ...others
}: FenceLabels & Pick<FenceConfig, 'cluster'>): RingLabels {
  const text = Buffer.from(label).toString();
  return readRingLabels({
    label: text === cluster ? undefined : text,
    secondLabel: secondLabel && Buffer.from(secondLabel).toString(),
    ...others,
  });
}

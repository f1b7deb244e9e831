/** Chooses the cluster label that a ring's apps should set. Pure. */

import { createHash } from 'node:crypto';
import { groups } from '../../base/process/group-by.ts';
import { compareText } from '../findings/words.ts';

/** Characters that need no quoting in YAML, in `helm --set` or in a shell. */
const PLAIN_LABEL = /^[\w./@-]+$/;
/** Leaves room for the suffix within memberlist's limit of 255 bytes. */
const PREFIX_MAX_CHARS = 200;
const SUFFIX_CHARS = 8;
const SUFFIX = new RegExp(`^[0-9a-f]{${SUFFIX_CHARS}}$`);

export function isPlainLabel(label: string): boolean {
  return PLAIN_LABEL.test(label);
}

/** Returns the ring's name with a suffix that comes from `seed`, which must differ between clusters. */
export function uniqueLabelOf(ring: string, seed: string): string {
  const suffix = createHash('sha256').update(`${ring}\n${seed}`).digest('hex').slice(0, SUFFIX_CHARS);
  return `${prefixOf(ring)}${suffix}`;
}

/** Checks only the form, because the seed changes when pods are replaced or Ringfence is reinstalled. */
export function isUniqueLabel(label: string, ring: string): boolean {
  const prefix = prefixOf(ring);
  return label.startsWith(prefix) && SUFFIX.test(label.slice(prefix.length));
}

/**
 * Returns the label that the apps have, or are changing to. Undefined if none of them sets a label. The fences keep the
 * old label until a rollout ends, so any other label is the new one, however few apps have it.
 */
export function newestLabelOf(appLabels: readonly string[], ringLabels: readonly string[]): string | undefined {
  const isNew = (label: string): number => Number(!ringLabels.includes(label));
  const sameLabels = groups(
    appLabels.filter((label) => label !== ''),
    (label) => label,
  );
  sameLabels.sort((a, b) => isNew(b[0]) - isNew(a[0]) || b.length - a.length || compareText(a[0], b[0]));
  return sameLabels[0]?.[0];
}

function prefixOf(ring: string): string {
  return `${ring.replace(/[^\w.-]/g, '-').slice(0, PREFIX_MAX_CHARS)}-`;
}

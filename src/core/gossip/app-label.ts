/**
 * Tracks which cluster label the app puts on its own frames. If the fence is configured to expect a different label, it
 * cuts the app off at `accept` or higher.
 */

import type { LabelMode } from '../policy/stage.ts';
import { escapeBytes } from '../protocol/codec/text.ts';
import { sameBytes } from '../protocol/label.ts';
import type { FrameSource } from './gossip.ts';

export type AppLabel = Pick<FrameSource, 'labelState' | 'label'>;

/**
 * Returns the app's label, updated from this frame. Frames from peers, malformed frames and responses on a stream
 * (which never carry a label) leave it unchanged.
 */
export function appLabelAfter(
  before: AppLabel | undefined,
  { direction, answer, labelState, label }: FrameSource,
): AppLabel | undefined {
  if (direction !== 'outbound' || answer || labelState === 'malformed' || labelState === 'opaque') return before;
  if (before?.labelState === labelState && sameBytes(before.label, label)) return before;
  return { labelState, label: Uint8Array.from(label) };
}

/**
 * Compares the cluster label on the app's frames (`shown`) with the label that the settings expect (`sends`). If they
 * differ, returns one escaped line that lists the settings to correct. Returns undefined if they match, or if no frame
 * was seen.
 */
export function appLabelMismatch(shown: AppLabel | undefined, sends: LabelMode): string | undefined {
  if (shown === undefined || shown.labelState === sends) return undefined;
  if (shown.labelState === 'none')
    return 'the app sends no cluster label, but app.sends is "own": set app.sends, app.takes and wire to "none"';
  const toOwn = 'app.sends, app.takes and wire to "own"';
  if (shown.labelState === 'own')
    return `the app sends the cluster label itself, but app.sends is "none": set ${toOwn}`;
  const label = escapeBytes(shown.label, shown.label.length);
  return `the app sends the cluster label "${label}", which differs from this fence's: set cluster to that label${sends === 'own' ? '' : `, and ${toOwn}`}`;
}

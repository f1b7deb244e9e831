/** What follows from the label that a fence has learned from its app: the label modes, and whether one label is replaced by another. Pure. */
import { sameBytes } from '../protocol/label.ts';
import type { LabelMode, LabelModes, Stage } from './stage.ts';

export interface LearnedLabel {
  /** The label that the app sends and demands. Empty: none. */
  readonly label: Uint8Array;
  /** As in LabelModes. */
  readonly wire: LabelMode;
  /** The app accepts other labels too. It still gets its own, because it may begin to verify without showing that. */
  readonly takesAny?: boolean;
}

/** The label modes in force. */
export interface AppModes extends LabelModes {
  /** Whether the fence learns its app's label. A stream of the app with an unexpected label then waits until the app was asked. */
  readonly learnsLabel?: boolean | undefined;
  /** The app's label where it is not the ring's. From `accept` on it counts as `own` on the app's side, and the fence replaces it in both directions. */
  readonly appLabel?: Uint8Array | undefined;
  /** As in LearnedLabel. */
  readonly takesAny?: boolean | undefined;
}

interface WrittenModes {
  /** The ring's. */
  readonly label: Uint8Array;
  readonly labelModes: LabelModes;
  readonly learnedModes: readonly (keyof LabelModes)[];
}

/**
 * What is learned once the app is known to have `label`. At `accept` the wire stays as it was, because members without a fence depend on it. Every other stage
 * sends either the app's frames as they are, or the ring's label.
 */
export function learnedAt(stage: Stage, label: Uint8Array, before: LearnedLabel | undefined): LearnedLabel {
  return { label, wire: stage === 'accept' && before !== undefined ? before.wire : modeOf(label) };
}

/** What is written wins over what was learned. */
export function appModesOf(written: WrittenModes, learned: LearnedLabel | undefined): AppModes {
  const { label, labelModes, learnedModes } = written;
  if (learnedModes.length === 0) return labelModes;
  const shown = learned?.label ?? new Uint8Array(0);
  const found = { sends: modeOf(shown), takes: modeOf(shown), wire: learned?.wire ?? 'none' };
  return {
    ...labelModes,
    ...Object.fromEntries(learnedModes.map((mode) => [mode, found[mode]])),
    learnsLabel: true,
    ...(learned?.takesAny && { takesAny: true }),
    ...(shown.length > 0 && !sameBytes(shown, label) && { appLabel: shown }),
  };
}

/** Whether a fence that learns must ask its app about a frame of the app with `label`. `ringLabel` is the fence's own. */
export function isUnexpectedLabel(modes: AppModes, ringLabel: Uint8Array, label: Uint8Array): boolean {
  if (modes.learnsLabel !== true) return false;
  return modes.sends === 'none' ? label.length > 0 : !sameBytes(label, modes.appLabel ?? ringLabel);
}

function modeOf(label: Uint8Array): LabelMode {
  return label.length > 0 ? 'own' : 'none';
}

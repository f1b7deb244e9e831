/**
 * A fence can learn which cluster label its app uses. These pure functions derive two things from the learned label:
 * the label modes, and whether the fence replaces the app's label with the ring's.
 */
import { sameBytes } from '../protocol/label.ts';
import type { LabelMode, LabelModes, Stage } from './stage.ts';

export interface LearnedLabel {
  /** The label that the app sends and requires. Empty if it uses none. */
  readonly label: Uint8Array;
  /** Whether the members that have no fence send the label (`own`) or not (`none`). */
  readonly wire: LabelMode;
  /**
   * Whether the app also accepts other labels. Even so, the fence delivers frames with the app's own label, because the
   * app may start verifying labels without any visible sign.
   */
  readonly takesAny?: boolean;
}

/** The effective label modes. */
export interface AppModes extends LabelModes {
  /**
   * Whether the fence learns its app's label. If so, and the app opens a stream with an unexpected label, the fence
   * delays the stream until it has probed the app.
   */
  readonly learnsLabel?: boolean | undefined;
  /**
   * The app's label, if it differs from the ring's. At `accept` or higher, the fence treats this label as `own` on
   * frames from the app, and translates between the two labels in both directions.
   */
  readonly appLabel?: Uint8Array | undefined;
  /** Whether the app also accepts labels other than its own. */
  readonly takesAny?: boolean | undefined;
}

interface WrittenModes {
  /** The ring's label. */
  readonly label: Uint8Array;
  readonly labelModes: LabelModes;
  readonly learnedModes: readonly (keyof LabelModes)[];
}

/**
 * Returns the LearnedLabel for an app that was found to use `label`. `before` is what this fence had learned
 * previously.
 *
 * `wire` matters only at `accept`, where it sets whether the frames sent to peers carry the label. The other stages
 * send either the app's frames unchanged or the ring's label. Changing `wire` at `accept` could cut off members that
 * have no fence, so the fence keeps its previous value until the ring adopts the app's label. A new pod's fence has no
 * previous value, so `wire` must be configured while a ring at `accept` has such members.
 */
export function learnedAt(stage: Stage, label: Uint8Array, before: LearnedLabel | undefined): LearnedLabel {
  return { label, wire: stage === 'accept' && before !== undefined ? before.wire : modeOf(label) };
}

/** Returns the effective label modes. Configured modes override learned ones. */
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

/**
 * Whether `label`, from a frame that the app sent, differs from the label that the fence has learned for the app. If
 * so, the fence must probe the app again. Always false for a fence that does not learn its app's label.
 */
export function isUnexpectedLabel(modes: AppModes, ringLabel: Uint8Array, label: Uint8Array): boolean {
  if (modes.learnsLabel !== true) return false;
  return modes.sends === 'none' ? label.length > 0 : !sameBytes(label, modes.appLabel ?? ringLabel);
}

function modeOf(label: Uint8Array): LabelMode {
  return label.length > 0 ? 'own' : 'none';
}

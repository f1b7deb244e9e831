/** Derives the label modes from the cluster label that a fence has learned for its app. */
import { sameBytes } from '../protocol/label.ts';
import type { LabelMode, LabelModes, Stage } from './stage.ts';

export interface LearnedLabel {
  /**
   * The cluster label that the app puts on its frames, and requires on the frames that it receives. Empty if the app
   * uses no label.
   */
  readonly label: Uint8Array;
  /** Whether the members without a fence send the cluster label. */
  readonly wire: LabelMode;
  /**
   * Whether the app also accepts other cluster labels. Even if it does, the fence puts the app's own label on the
   * frames that it delivers to the app. The reason is that the app may start verifying labels at any time, and the
   * fence would not notice.
   */
  readonly takesAny?: boolean;
  /** Whether the app encrypts with this label, and the fence has no keys. Not stored: the app's next frame shows it. */
  readonly isSealed?: boolean;
}

/** Which cluster labels the app sends and accepts, according to the configuration and to what the fence has learned. */
export interface AppModes extends LabelModes {
  /**
   * Whether the fence learns its app's label. If so, and the app opens a stream with an unexpected label, the fence
   * delays the stream until it has probed the app.
   */
  readonly learnsLabel?: boolean | undefined;
  /**
   * The app's cluster label, if it differs from the ring's. At `accept` or higher, the fence treats a frame from the
   * app with this label as if it had the ring's label. The fence translates between the two labels in both directions.
   */
  readonly appLabel?: Uint8Array | undefined;
  /** Whether the app also accepts labels other than its own. */
  readonly takesAny?: boolean | undefined;
  /** Whether the app's label stays on the wire at every stage, because the fence lacks the keys to replace it. */
  readonly keepsAppLabel?: boolean | undefined;
}

interface WrittenModes {
  /** The ring's label. */
  readonly label: Uint8Array;
  readonly labelModes: LabelModes;
  readonly learnedModes: readonly (keyof LabelModes)[];
}

/**
 * Returns the LearnedLabel for an app that uses `label`. `before` is what this fence had learned previously.
 *
 * At `accept`, the `wire` field decides whether the fence labels the frames that it sends to peers. At the other stages
 * the fence ignores `wire`: it either forwards the app's frames unchanged or sends the ring's label.
 *
 * Changing `wire` at `accept` could cut off members that have no fence. So the fence keeps the value from `before`
 * until the ring adopts the app's label. The fence of a new pod has no earlier value to keep. So if a ring at `accept`
 * has members without a fence, users must configure `wire` explicitly.
 */
export function learnedAt(stage: Stage, label: Uint8Array, before: LearnedLabel | undefined): LearnedLabel {
  return { label, wire: stage === 'accept' && before !== undefined ? before.wire : modeOf(label) };
}

/** Returns the LearnedLabel for an app whose gossip the fence cannot decrypt. Its peers need the label unchanged. */
export function trustedLabel(label: Uint8Array): LearnedLabel {
  return { label, wire: modeOf(label), isSealed: label.length > 0 };
}

/** Returns which cluster labels the app sends and accepts. Configured values override those that the fence learned. */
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
    ...(learned?.isSealed && { keepsAppLabel: true }),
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

/** Whether the fence replaces the app's label with the ring's, at `accept` or higher. */
export function replacesAppLabel({ appLabel, keepsAppLabel }: AppModes): boolean {
  return appLabel !== undefined && keepsAppLabel !== true;
}

function modeOf(label: Uint8Array): LabelMode {
  return label.length > 0 ? 'own' : 'none';
}

/** Judges a trial: the app behind the fence did the same as the member without one, differed on purpose, or shows a fault. */
import { isDeepStrictEqual } from 'node:util';
import { hexOf } from '../../../src/core/protocol/codec/text.ts';
import { APP_LABEL, RING_LABEL } from './frames.ts';
import type { Outcome, Trial } from './trials.ts';

interface Difference {
  readonly name: string;
  applies(trial: Trial): boolean;
}

/** The shield never has a reason to reject what members write. */
function shielded(reason: string): Difference {
  return { name: reason, applies: ({ frame, handled }) => handled.reason === reason && !frame.isOrdinary };
}

/** Whether the member without a fence took nothing from the frame. */
function isRefused({ unfenced }: Trial): boolean {
  return !unfenced.crashed && unfenced.nodes.length + unfenced.delivered.length === 0;
}

/** Whether the app learned a member that inspection, on which the merge alarm rests, did not read. */
function isUnread({ fenced, handled }: Trial): boolean {
  return newMembers(fenced).some((member) => !handled.alive.includes(member));
}

/**
 * A known limit: inspection does not decrypt a packet whose version byte does not fit its length, or a frame that is encrypted with the
 * replaced label. No member writes either, and the shield and quarantine read both.
 */
function isOddlyEncrypted({ setup, frame, handled }: Trial): boolean {
  return setup.fence.hasKey === true && !frame.isOrdinary && !handled.wasDecrypted;
}

/** Every way in which an app behind a fence may differ from a member without one. */
const DELIBERATE_DIFFERENCES: readonly Difference[] = [
  // The shield rejects a whole frame if a part of it harms any release. This release may survive it, and take the other parts.
  shielded('shield_empty_message'),
  shielded('shield_bad_version'),
  shielded('shield_bad_length'),
  shielded('shield_bomb'),
  shielded('shield_empty_plaintext'),
  shielded('shield_push_pull_size'),
  shielded('shield_bad_incarnation'),
  // The frame would make the app send to an address outside of the ring.
  shielded('shield_reflection'),
  // The frame has a spelling that no member writes, and that releases, or the fence and a release, read differently.
  shielded('shield_disguised'),
  {
    // A fence without the key puts the label in front of what an app without a label encrypted. A fence with the key mends that.
    name: 'labelled, but encrypted without the label',
    applies: (trial) => trial.setup.fence.hasKey === true && trial.frame.sealedWith === '' && isRefused(trial),
  },
  {
    // The same for an app whose label the fence replaces.
    name: "labelled, but encrypted with the app's label",
    applies: (trial) => trial.setup.app.label === APP_LABEL && trial.frame.sealedWith === APP_LABEL && isRefused(trial),
  },
  {
    // Quarantine takes out what foreigners say and what is said about them. The ring's own living members must still arrive.
    name: 'quarantine',
    applies: ({ setup, handled }) =>
      setup.fence.quarantines === true && handled.reason === undefined && handled.quarantined,
  },
];

export type Verdict = { readonly kind: 'same' } | { readonly kind: 'deliberate' | 'fault'; readonly name: string };

export function verdictOn(trial: Trial): Verdict {
  const broken = brokenPromise(trial);
  if (broken !== undefined) return { kind: 'fault', name: broken };
  if (isDeepStrictEqual(trial.fenced, trial.unfenced)) {
    const isLimit = isOddlyEncrypted(trial) && isUnread(trial);
    return isLimit ? { kind: 'deliberate', name: 'oddly encrypted, and not inspected' } : { kind: 'same' };
  }
  const difference = DELIBERATE_DIFFERENCES.find(({ applies }) => applies(trial));
  if (difference !== undefined) return { kind: 'deliberate', name: difference.name };
  return { kind: 'fault', name: 'the app behind the fence did something else than the member without one' };
}

export function hasEffect({ nodes, delivered, sent, crashed }: Outcome): boolean {
  return crashed || nodes.length + delivered.length + sent.length > 0;
}

const OWN_NAME = hexOf('own-');
/** The names that a member knows before each frame. */
const KNOWN_NAMES = ['own-0', 'own-1', 'own-2'].map(hexOf);

/** The members that were not in the table before: "name address port". */
export function newMembers({ nodes }: Outcome): string[] {
  const rows = nodes.map((row) => row.split(' '));
  return rows.filter(([name = '']) => !KNOWN_NAMES.includes(name)).map((row) => row.slice(0, 3).join(' '));
}

/** The promises to which no deliberate difference is an exception. */
function brokenPromise(trial: Trial): string | undefined {
  const { setup, frame, told, unfenced, handled, fenced } = trial;
  const { shield = true, hasKey = false, quarantines = false } = setup.fence;
  // An answer has no label. A member that crashes has read its own label before.
  const isOfRing = frame.kind === 'answer' || unfenced.crashed || told.label === hexOf(RING_LABEL);
  if (!isOfRing && hasEffect(fenced)) return 'the app took a frame that lacks the label of the ring';
  if (
    handled.waitedForEnd &&
    told.readToEnd !== true &&
    frame.kind !== 'answer' &&
    hasEffect(unfenced) &&
    !unfenced.crashed
  ) {
    return 'the fence waited for more bytes than the member needs';
  }
  if (!shield || (setup.isEncrypted && !hasKey)) return undefined;
  if (fenced.crashed) return 'the app crashed behind the shield';
  const learned = newMembers(fenced);
  if (isUnread(trial) && !isOddlyEncrypted(trial)) return 'the app learned a member that inspection did not read';
  if (!quarantines || handled.reason !== undefined) return undefined;
  if (learned.some((member) => !member.startsWith(OWN_NAME))) return 'the app learned a member in quarantine';
  const isLost = (member: string): boolean => member.startsWith(OWN_NAME) && !learned.includes(member);
  return newMembers(unfenced).some(isLost) ? 'quarantine kept a member of the ring from the app' : undefined;
}

/**
 * Decides which cluster label a ring uses on the wire: the ring's name, or the label that its apps set themselves.
 * Pure.
 *
 * At `observe`, fences neither add nor require a label, so the label changes immediately. At higher stages the change
 * has three phases. Each phase starts once all fences have completed the previous one:
 * 1. The fences accept the new label as well as the old one.
 * 2. The fences send the new label. To do that, the gateway replaces each fence with a new one at the same stage.
 * 3. The fences stop accepting the old label.
 */

import { groupBy } from '../../base/process/group-by.ts';
import { isBelow } from '../../core/policy/stage.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { objectNameOf, type RingObject } from '../../inputs/kubernetes/gossip-ring.ts';
import { nameList } from '../../report/findings/words.ts';
import type { ReportedFence } from './messages.ts';
import { type RingStatus, readStatus } from './status/status.ts';

/**
 * A GossipRing's status lists the cluster labels that the apps set themselves, up to this many. A ring has two during a
 * rolling update.
 */
const APP_LABELS_MAX = 4;

type LabelFence = Pick<
  ReportedFence,
  'stage' | 'starting' | 'isUnused' | 'label' | 'secondLabel' | 'isLabelShared' | 'ownStage' | 'appLabel' | 'hasKeys'
>;

export type LabelStatus = Pick<RingStatus, 'label' | 'secondLabel' | 'isLabelShared' | 'appLabels' | 'labelProblem'>;

export interface LabelFacts {
  readonly ring: string;
  /** Whether the ring's name was configured explicitly, in which case it is also the cluster label. */
  readonly hasExplicitName: boolean;
  readonly fences: readonly LabelFence[];
  /** Whether every node responded in this round, and `fences` includes the fences of all members. */
  readonly isComplete: boolean;
  /** Whether every member has a fence in `fences`. */
  readonly isFullyFenced: boolean;
  /**
   * The addresses of members that are allowed only because they send the cluster label. Undefined while no fence knows
   * the members.
   */
  readonly allowedOnlyByLabel: readonly string[] | undefined;
  /** The previous status. Undefined if the GossipRing is new, for example after someone has deleted it. */
  readonly before: LabelStatus | undefined;
  /** Returns the escaped names of the other rings whose fences or apps use this cluster label. */
  othersWith(label: string): readonly string[];
}

interface WireLabels {
  readonly label: string;
  readonly second?: string | undefined;
}

/** Returns the label fields for the GossipRing's status. `isApplied` is true if all fences already use these values. */
export function decideLabel(facts: LabelFacts): { readonly status: LabelStatus; readonly isApplied: boolean } {
  const { ring, fences, allowedOnlyByLabel, othersWith } = facts;
  const [first] = fences;
  const before: LabelStatus = facts.before ?? (first === undefined ? {} : wireLabelsOf(first));
  const current = { label: before.label ?? ring, second: before.secondLabel };
  const { label, second } = nextLabels(facts, current);
  // When `isLabelShared` is set, fences stop allowing a peer just because it sends the cluster label. Setting it would
  // therefore cut off any member that is allowed only by the label. At `observe` it is always safe to set: such members
  // are not cut off, and block the next stage change instead.
  const isSafeToMarkShared = before.isLabelShared || isObserving(facts) || allowedOnlyByLabel?.length === 0;
  const isShared =
    othersWith(label).length > 0 ? isSafeToMarkShared : second !== undefined && before.isLabelShared === true;
  const shown = fences.flatMap(({ appLabel }) => appLabel ?? []);
  const appLabels =
    shown.length === 0 ? before.appLabels : [...new Set(shown.flatMap((hex) => printableLabel(hex) || []))];
  const status = {
    label: label === ring ? undefined : label,
    secondLabel: second,
    isLabelShared: isShared || undefined,
    appLabels: appLabels?.length ? appLabels.toSorted().slice(0, APP_LABELS_MAX) : undefined,
  };
  return {
    status: { ...status, labelProblem: sharedLabelProblem(facts, label, status) },
    isApplied: fences.every(
      (fence) => usesLabels(fence, { label, second }) && (fence.isLabelShared ?? false) === isShared,
    ),
  };
}

function nextLabels(facts: LabelFacts, current: WireLabels): WireLabels {
  const { fences, isComplete, isFullyFenced, othersWith } = facts;
  const { label, second } = current;
  const wanted = wantedLabel(facts) ?? label;
  // A gateway changes a fence's cluster label by replacing the fence, and the new fence would start at a lower stage if
  // its pod's annotation (`ownStage`) specifies one. So change the label only if every fence would keep its stage.
  const keepsStages = fences.every(({ stage, ownStage = stage }) => !isBelow(ownStage, stage));
  if (keepsStages && isObserving(facts)) return { label: wanted };
  if (!isComplete || !fences.every((fence) => usesLabels(fence, current))) return current;
  const mayChange = keepsStages && isFullyFenced && fences.every(mayChangeLabel) && othersWith(wanted).length === 0;
  if (wanted === label || !mayChange) return { label };
  return second === wanted ? { label: wanted, second: label } : { label, second: wanted };
}

/** Returns the label that the ring should have. Undefined while the apps do not agree on one. */
function wantedLabel({ ring, hasExplicitName, fences }: LabelFacts): string | undefined {
  const [agreed, ...others] = new Set(fences.flatMap(({ appLabel }) => appLabel ?? []));
  if (hasExplicitName) return ring;
  if (agreed === undefined || others.length > 0) return undefined;
  return agreed === '' ? ring : printableLabel(agreed);
}

/**
 * Whether this fence can change its cluster label while it is at `accept` or higher. A fence with encryption keys
 * cannot. Decrypting a frame requires the label that the sender used, and the fence tries only the ring's current
 * label.
 */
function mayChangeLabel({ starting, isUnused, appLabel, hasKeys }: LabelFence): boolean {
  return isUnused === true || (!starting && appLabel !== undefined && !hasKeys);
}

/** Whether the whole ring is known to be at `observe`. A fence that is starting does not know its stage yet. */
function isObserving({ fences, isComplete }: LabelFacts): boolean {
  const started = fences.filter(({ starting }) => !starting);
  return isComplete && started.length > 0 && started.every(({ stage }) => stage === 'observe');
}

function wireLabelsOf({ label, secondLabel, isLabelShared }: LabelFence): LabelStatus {
  const text = (hex: string) => Buffer.from(hex, 'hex').toString();
  return { label: text(label), secondLabel: secondLabel && text(secondLabel), isLabelShared };
}

function usesLabels(fence: LabelFence, { label, second }: WireLabels): boolean {
  const labels = wireLabelsOf(fence);
  return labels.label === label && labels.secondLabel === second;
}

/** Decodes a hex label. Undefined if the label is not printable text, which a GossipRing cannot store. */
function printableLabel(hex: string): string | undefined {
  const text = Buffer.from(hex, 'hex').toString();
  return /[\p{C}\uFFFD]/u.test(text) ? undefined : text;
}

function sharedLabelProblem(
  { othersWith, allowedOnlyByLabel = [] }: LabelFacts,
  label: string,
  status: LabelStatus,
): string | undefined {
  const shared = [label, ...(status.appLabels ?? [])].find((one) => othersWith(one).length > 0);
  if (shared === undefined) return undefined;
  const others = othersWith(shared);
  const who = `${nameList(others)} also ${others.length === 1 ? 'has' : 'have'} the cluster label "${escapeText(shared)}"`;
  const remedy = 'Once both rings are at enforce, give one of them another label. At observe, that would split it.';
  if (shared !== label) return `${who}. This ring's apps set that label too. ${remedy}`;
  if (status.isLabelShared)
    return `${who}. At accept or higher, the fences can tell the rings apart only by their pod addresses. ${remedy}`;
  if (allowedOnlyByLabel.length === 0) return `${who}, so the rings can merge. ${remedy}`;
  return `${who}, so the rings can merge. The fences still allow any sender with that label, to avoid cutting off members that are not on the allowlist: ${nameList(allowedOnlyByLabel)}. Add those members to admit.cidrs.`;
}

/**
 * Returns a function that finds the rings other than `ring` that use a given cluster label. Sharing a label is most
 * dangerous when nodes reboot, because one ring then reuses the addresses of another. But rebooting nodes send no
 * reports. So the function reads the labels from the GossipRings, and not from the nodes' reports.
 */
export function labelUsers(objects: readonly RingObject[]): (ring: string, label: string) => readonly string[] {
  const rows = objects.map(({ name, status }) => {
    const { ring, label, secondLabel, appLabels = [] } = readStatus(status) ?? {};
    const labels = [label, secondLabel, ...appLabels].flatMap((one) => (one === undefined ? [] : escaped(one)));
    return {
      name,
      shown: ring ?? name,
      labels: label === undefined && ring !== undefined ? [ring, ...labels] : labels,
    };
  });
  const users = groupBy(rows, ({ labels }) => [...new Set(labels)]);
  return (ring, label) =>
    (users.get(escaped(label)) ?? []).flatMap(({ name, shown }) => (name === objectNameOf(ring) ? [] : shown)).sort();
}

function escaped(text: string): string {
  return escapeText(text, Buffer.byteLength(text));
}

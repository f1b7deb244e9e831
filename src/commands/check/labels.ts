/** Evaluates whether the cluster labels that a ring's apps set would prevent a merge. No I/O. */

import type { LabelHandover } from '../../control/api/summaries.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { hasSidecar } from '../../modes/gateway/plan.ts';
import type { FindingCode } from '../../report/findings/table.ts';
import { LABEL_CHANGE_RISK } from '../../report/handover/app-settings.ts';
import { decisionText } from '../../report/handover/decision-text.ts';
import { type CheckFinding, findingOf } from './finding.ts';
import type { LabelSettings } from './pages.ts';
import { printable } from './reported-problems.ts';
import type { CheckedRing } from './rings.ts';
import { someOf } from './some-of.ts';

interface Labelled {
  readonly pod: Pod;
  readonly settings: LabelSettings | undefined;
}

export const labelsOf = (readers: readonly Labelled[]): readonly string[] =>
  [...new Set(readers.flatMap(({ settings }) => settings?.label ?? []))].sort();

export function labelFindings(
  ring: CheckedRing,
  readers: readonly Labelled[],
  ringsWithLabel: ReadonlyMap<string, readonly CheckedRing[]>,
): readonly CheckFinding[] {
  const who = (fits: (settings: LabelSettings | undefined) => boolean): string | undefined => {
    const names = readers.filter(({ settings }) => fits(settings)).map(({ pod }) => pod.name);
    if (names.length === 0) return undefined;
    return names.length === readers.length ? 'all of its members' : someOf(names);
  };
  const unlabelled = who((settings) => settings?.label === '');
  const unverified = who((settings) => settings?.isVerified === false);
  const unread = who((settings) => settings === undefined);
  const sharing = labelsOf(readers).flatMap((label) => {
    const others = (ringsWithLabel.get(label) ?? []).filter((other) => other !== ring && label !== '');
    return others.length === 0 ? [] : { label, others: someOf(others.map((other) => other.cluster)) };
  });
  const findings: CheckFinding[] = sharing.map(({ label, others }) =>
    findingOf(
      'shared_label',
      `Its cluster label '${label}' is also used by ${others}, so the label does not keep these rings apart. ${LABEL_CHANGE_RISK}`,
    ),
  );
  const find = (code: FindingCode, text: string) => findings.push(findingOf(code, text));
  if (unlabelled)
    find(
      'no_label',
      `The cluster label is missing on ${unlabelled}, so any other unlabelled ring can merge with this one. ${LABEL_CHANGE_RISK}`,
    );
  if (unverified)
    find(
      'verification_off',
      `Cluster label verification is off on ${unverified}, so gossip from other rings is not rejected.`,
    );
  if (labelsOf(readers).filter(Boolean).length > 1) {
    const text =
      'Its members have different cluster labels. Members that verify the label reject the others, which splits the ring.';
    // The check reads the member lists, so it reports a split only if it sees one there.
    findings.push({ ...findingOf('labels_differ', text), kind: 'unknown' });
  }
  if (unread) find('protection_unknown', `The cluster label of ${unread} could not be read.`);
  if (findings.length === 0 || !readers.every(({ pod }) => hasSidecar(pod))) return findings;
  const text =
    "The pods have Ringfence sidecars. On their own, the apps' cluster label settings might let other rings in. To check whether the sidecars protect this ring, run ringfence status --fleet in a sidecar.";
  return [findingOf('protection_unknown', text)];
}

/**
 * At `enforce`, fences reject other rings whatever label the apps set. A shared label is still reported, because the
 * rings merge as soon as the fences are removed. `ofApps` is the result of `labelFindings`.
 */
export function enforcedLabelFindings(
  handover: LabelHandover | undefined,
  ofApps: readonly CheckFinding[],
): readonly CheckFinding[] {
  // The gateways know nothing about a ring without fences until it contacts a member.
  if (handover?.sharedWith === undefined) return ofApps.filter(({ code }) => code === 'shared_label');
  return [findingOf('shared_label', handoverText(handover))];
}

/** Returns the GossipRing's decision, unless `findings` has it already or contradicts it. */
export function handoverNotes(
  handover: LabelHandover | undefined,
  findings: readonly CheckFinding[],
): readonly string[] {
  if (handover === undefined || findings.some(({ code }) => code === 'shared_label')) return [];
  return [handoverText(handover)];
}

function handoverText(handover: LabelHandover): string {
  const { state, change } = handover;
  const fix = state === 'needed' && change !== undefined ? [change.text, change.helmFlag ?? []].flat() : [];
  return printable([decisionText(handover), ...fix].join(' '));
}

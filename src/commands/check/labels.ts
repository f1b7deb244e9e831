/** Evaluates whether the cluster labels that a ring's apps set would prevent a merge. No I/O. */

import type { Pod } from '../../inputs/kubernetes/pod.ts';
import { hasSidecar } from '../../modes/gateway/plan.ts';
import type { FindingCode } from '../../report/findings/table.ts';
import { type CheckFinding, findingOf } from './finding.ts';
import type { LabelSettings } from './pages.ts';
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
      `Its cluster label '${label}' is also used by ${others}, so the label does not keep these rings apart.`,
    ),
  );
  const find = (code: FindingCode, text: string) => findings.push(findingOf(code, text));
  if (unlabelled)
    find(
      'no_label',
      `The cluster label is missing on ${unlabelled}, so any other unlabelled ring can merge with this one.`,
    );
  if (unverified)
    find(
      'verification_off',
      `Cluster label verification is off on ${unverified}, so gossip from other rings is not rejected.`,
    );
  if (labelsOf(readers).filter(Boolean).length > 1)
    find(
      'labels_differ',
      'Its members have different cluster labels. Members that verify the label reject the others, which splits the ring.',
    );
  if (unread) find('protection_unknown', `The cluster label of ${unread} could not be read.`);
  if (findings.length === 0 || !readers.every(({ pod }) => hasSidecar(pod))) return findings;
  const text =
    "The pods have Ringfence sidecars. On their own, the apps' cluster label settings might let other rings in. To check whether the sidecars protect this ring, run ringfence status --fleet in a sidecar.";
  return [findingOf('protection_unknown', text)];
}

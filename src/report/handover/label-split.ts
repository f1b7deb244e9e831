/** Detects a change of the apps' cluster label that no fence translates. Pure. */

import { groups } from '../../base/process/group-by.ts';
import type { MemberFacts } from '../../control/api/handover-facts.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import { type Finding, found } from '../findings/finding.ts';
import { compareText } from '../findings/words.ts';

export interface LabelledMember extends MemberFacts {
  /** Whether the app receives no gossip from the ring's other pods. */
  readonly isAlone?: boolean | undefined;
}

/** `ring` is the ring's escaped name. */
export function labelSplitFinding(ring: string, members: readonly LabelledMember[]): Finding | undefined {
  const untranslated = members.filter(
    ({ stage, appLabel, isIdle, isDown }) => stage === 'observe' && appLabel !== undefined && !isIdle && !isDown,
  );
  const parts = groups(untranslated, ({ appLabel = '' }) => appLabel)
    .map((same) => ({
      label: escapeBytes(Buffer.from(same[0].appLabel ?? '', 'hex')),
      who: same.map(({ name }) => name).sort(),
    }))
    .sort((a, b) => compareText(a.label, b.label));
  // Loki, Tempo and Mimir can change their label without a split while verification is off in all members.
  const isRejected = untranslated.some(({ verifiesLabel, isAlone }) => verifiesLabel === true || isAlone === true);
  if (parts.length < 2 || !isRejected) return undefined;
  return found('labels_differ', { ring, parts, who: parts.flatMap(({ who }) => who) });
}

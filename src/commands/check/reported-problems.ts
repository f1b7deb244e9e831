/** Takes from a GossipRing's status the problems of the ring, because fences see what no app's page shows. No I/O. */

import type { RingStatus } from '../../modes/leader/status.ts';
import { oneOfEachCode, rowOf } from '../../report/findings/finding.ts';
import { isBroken } from '../../report/findings/row.ts';
import { type Finding, kindOf } from './finding.ts';

type Reported = NonNullable<RingStatus['allFindings']>[number];

export function reportedProblems(status: RingStatus): readonly Finding[] {
  const problems = [...headlineOf(status), ...(status.allFindings ?? [])].filter(isRingProblem);
  return oneOfEachCode(problems).map(({ code, text }) => ({
    kind: kindOf(code),
    text: `Its GossipRing says: ${printable(text)}`,
    code: printable(code),
  }));
}

/** A status that an earlier release has written, or that an earlier CRD has pruned, has only this finding. */
function headlineOf({ findings: headline, allFindings }: RingStatus): readonly Reported[] {
  if (headline === undefined) return [];
  const { kind, head, text } = headline;
  // The kind decides if the code is missing, as in earlier releases, or is one of a later release.
  const code = rowOf(headline).level === undefined && isBroken(kind) ? kind : headline.code;
  if (code === undefined) return [];
  const listed = allFindings?.find((one) => one.code === code);
  const level = listed?.level ?? rowOf({ code }).level ?? (kind === 'unsure' ? 'problem' : 'note');
  return [{ code, level, text: `${head}. ${text}` }];
}

/**
 * Problems of the gateways themselves, such as a refused spec, do not show that gossip or a hash ring is broken. A code
 * of a later release could be either, so it counts.
 */
function isRingProblem({ code, level }: Reported): boolean {
  const row = rowOf({ code });
  const isKnown = row.level !== undefined;
  return level === 'problem' && (!isKnown || (row.verdict !== undefined && row.scope === undefined));
}

const printable = (text: string): string => text.replace(/[^ -~]/g, '?');

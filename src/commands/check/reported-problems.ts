/**
 * Extracts a ring's problems from its GossipRing's status, because fences detect problems that no app's page shows. No
 * I/O.
 */

import type { RingStatus } from '../../modes/leader/status.ts';
import { oneOfEachCode, rowOf } from '../../report/findings/finding.ts';
import { isBroken } from '../../report/findings/row.ts';
import { type CheckFinding, kindOf } from './finding.ts';

type Reported = NonNullable<RingStatus['allFindings']>[number];

export function reportedProblems(status: RingStatus): readonly CheckFinding[] {
  const problems = [...headlineOf(status), ...(status.allFindings ?? [])].filter(isRingProblem);
  return oneOfEachCode(problems).map(({ code, text }) => ({
    kind: kindOf(code),
    text: `Its GossipRing reports: ${printable(text)}`,
    code: printable(code),
  }));
}

/**
 * Returns the status's headline finding. It is the only finding if an older release wrote the status, or an older CRD
 * pruned it.
 */
function headlineOf({ findings: headline, allFindings }: RingStatus): readonly Reported[] {
  if (headline === undefined) return [];
  const { kind, head, text } = headline;
  // Fall back to the kind if the code is missing (from an older release) or unknown (from a newer release).
  const code = rowOf(headline).level === undefined && isBroken(kind) ? kind : headline.code;
  if (code === undefined) return [];
  const listed = allFindings?.find((one) => one.code === code);
  const level = listed?.level ?? rowOf({ code }).level ?? (kind === 'unsure' ? 'problem' : 'note');
  return [{ code, level, text: `${head}. ${text}` }];
}

/**
 * Whether a finding shows that gossip or a hash ring is broken. Problems of the gateways themselves, such as a rejected
 * spec, do not. An unknown code from a newer release might, so it is included.
 */
function isRingProblem({ code, level }: Reported): boolean {
  const row = rowOf({ code });
  const isKnown = row.level !== undefined;
  return level === 'problem' && (!isKnown || (row.verdict !== undefined && row.scope === undefined));
}

const printable = (text: string): string => text.replace(/[^ -~]/g, '?');

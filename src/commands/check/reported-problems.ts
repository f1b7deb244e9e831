/**
 * Extracts a ring's problems from the status of its GossipRing. Fences detect some problems that the apps' own status
 * pages do not show. No I/O.
 */

import { groups } from '../../base/process/group-by.ts';
import type { ReportedSignal } from '../../control/api/summaries.ts';
import type { RingStatus } from '../../modes/leader/status.ts';
import { oneOfEachCode, rowOf } from '../../report/findings/finding.ts';
import { isBroken } from '../../report/findings/row.ts';
import { isFailing } from '../../report/page/signal-text.ts';
import { type CheckFinding, findingOf, kindOf } from './finding.ts';

type Reported = NonNullable<RingStatus['allFindings']>[number];

export function reportedProblems(status: RingStatus): readonly CheckFinding[] {
  const reported = [...headlineOf(status), ...(status.allFindings ?? [])];
  const problems = reported.filter(isRingProblem);
  const findings = oneOfEachCode(problems).map(({ code, text }) => ({
    kind: kindOf(code),
    text: `Its GossipRing reports: ${printable(text)}`,
    code: printable(code),
  }));
  const unexplained = (status.signals ?? [])
    .filter(isFailing)
    .filter((signal) => !problems.some(({ code }) => signal.findings?.includes(code)));
  const ofSignals = unexplained.map((signal) => signalFinding(signal, reported));
  return [...findings, ...groups(ofSignals, ({ text }) => text).map(([first]) => first)];
}

/** Reports a failing signal with the finding that explains it, even if that is a warning or concerns the gateways. */
function signalFinding({ name, state, findings = [] }: ReportedSignal, reported: readonly Reported[]): CheckFinding {
  const { code = 'signal_unknown', text = `The signal ${name} is ${state}.` } =
    reported.find((one) => findings.includes(one.code)) ?? {};
  return { kind: 'unknown', text: `Its GossipRing reports: ${printable(text)}`, code: printable(code) };
}

export function outdatedFinding(why: string): CheckFinding {
  const advice = "Pods may have no fence. Check the gateways' logs, and their connection to the API server.";
  return findingOf('sources_stale', `Its GossipRing is out of date: ${printable(why)}. ${advice}`);
}

/**
 * Returns the main finding in a GossipRing's status. Sometimes this is the only finding available: an older Ringfence
 * release does not write the full list (`allFindings`), and with an older CRD the API server prunes that list.
 */
function headlineOf({ findings: headline, allFindings }: RingStatus): readonly Reported[] {
  if (headline === undefined) return [];
  const { kind, head, text } = headline;
  // The status has no finding code if an older Ringfence release wrote it. A newer release may write a code that this
  // release does not know. In both cases, fall back to `kind`, provided that `kind` indicates a broken ring.
  const code = rowOf(headline).level === undefined && isBroken(kind) ? kind : headline.code;
  if (code === undefined) return [];
  const listed = allFindings?.find((one) => one.code === code);
  const level = listed?.level ?? rowOf({ code }).level ?? (kind === 'unsure' ? 'problem' : 'note');
  return [{ code, level, text: `${head}. ${text}` }];
}

/**
 * Whether a finding shows that gossip or a hash ring is broken. Problems of the gateways themselves, such as a rejected
 * spec, do not count. An unknown code from a newer Ringfence release does count, because it might describe a broken
 * ring.
 */
function isRingProblem({ code, level }: Reported): boolean {
  const row = rowOf({ code });
  const isKnown = row.level !== undefined;
  return level === 'problem' && (!isKnown || (row.verdict !== undefined && row.scope === undefined));
}

export const printable = (text: string): string => text.replace(/[^ -~]/g, '?');

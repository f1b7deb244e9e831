/**
 * Extracts a ring's problems from the status of its GossipRing. Fences detect some problems that the apps' own status
 * pages do not show. No I/O.
 */

import { groups } from '../../base/process/group-by.ts';
import type { ReportedFinding, ReportedSignal } from '../../control/api/summaries.ts';
import type { RingStatus } from '../../modes/leader/status/status.ts';
import { oneOfEachCode } from '../../report/findings/finding.ts';
import { checkKindOf, isFailing, isRingProblem } from '../../report/verdict/decide.ts';
import { receivedObservation } from '../../report/verdict/received.ts';
import { type CheckFinding, findingOf } from './finding.ts';

export function reportedProblems(status: RingStatus): readonly CheckFinding[] {
  const { findings: verdict, allFindings = [], signals = [] } = status;
  const reported =
    verdict === undefined ? allFindings : receivedObservation({ verdict, findings: allFindings }).findings;
  const problems = reported.filter(isRingProblem);
  const findings = oneOfEachCode(problems).map(({ code, text }) => ({
    kind: checkKindOf(code),
    text: `Its GossipRing reports: ${printable(text)}`,
    code: printable(code),
  }));
  const unexplained = signals
    .filter(isFailing)
    .filter((signal) => !problems.some(({ code }) => signal.findings?.includes(code)));
  const ofSignals = unexplained.map((signal) => signalFinding(signal, reported));
  return [...findings, ...groups(ofSignals, ({ text }) => text).map(([first]) => first)];
}

/** Reports a failing signal with the finding that explains it, even if that is a warning or concerns the gateways. */
function signalFinding(
  { name, state, findings = [] }: ReportedSignal,
  reported: readonly ReportedFinding[],
): CheckFinding {
  const { code = 'signal_unknown', text = `The signal ${name} is ${state}.` } =
    reported.find((one) => findings.includes(one.code)) ?? {};
  return { kind: 'unknown', text: `Its GossipRing reports: ${printable(text)}`, code: printable(code) };
}

export function outdatedFinding(why: string): CheckFinding {
  const advice = "Pods may have no fence. Check the gateways' logs, and their connection to the API server.";
  return findingOf('sources_stale', `Its GossipRing is out of date: ${printable(why)}. ${advice}`);
}

export const printable = (text: string): string => text.replace(/[^ -~]/g, '?');

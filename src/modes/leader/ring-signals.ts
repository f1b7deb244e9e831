/** Combines the signals of a ring's nodes for its GossipRing, and decides when they affect `Ready`. Pure. */

import type { ReportedFinding, ReportedSignal } from '../../control/api/summaries.ts';
import { withFindings } from '../../report/findings/signals/explain.ts';
import { combineSignals, isInDoubt, SIGNAL_NAMES, type SignalName } from '../../report/findings/signals/signal.ts';
import { isoSeconds, nameList } from '../../report/findings/words.ts';
import type { RingFacts } from './ring-facts.ts';
import { type RingStatus, truncateMessage } from './status.ts';

type StatusSignal = NonNullable<RingStatus['signals']>[number];

/** These describe the ring itself. The other signals describe Ringfence, and must not fail the app's deployment. */
const READY_SIGNALS: readonly SignalName[] = ['members', 'exchanges', 'stability', 'harm'];
export const UNREADY_AFTER_MS = 60_000;

/** `findings` are those of all nodes and of the leader, ranked. */
export function signalsOverNodes(
  { nodes, before, wallMs }: Pick<RingFacts, 'nodes' | 'before' | 'wallMs'>,
  findings: readonly ReportedFinding[],
): StatusSignal[] {
  const reported = combineSignals(nodes.map(({ report }) => report?.signals ?? []));
  const outdated = nodes.filter(({ report }) => report !== undefined && report.signals === undefined);
  const whyUnmeasured =
    outdated.length > 0
      ? `A gateway of an earlier release runs on ${nameList(outdated.map(({ node }) => node))}.`
      : 'No fence reports on this ring.';
  return SIGNAL_NAMES.map((name) => {
    const ofNodes = reported.find((signal) => signal.name === name);
    const isValid = ofNodes !== undefined && (outdated.length === 0 || isInDoubt(ofNodes));
    const unmeasured = { name, state: 'not_measured', text: whyUnmeasured };
    return withTimes(withFindings(isValid ? ofNodes : unmeasured, findings), before, wallMs);
  });
}

function withTimes(signal: ReportedSignal, before: RingStatus | undefined, wallMs: number): StatusSignal {
  const { name, state, text, peers = [], findings = [] } = signal;
  const shown = { name, state, ...(text !== undefined && { text: truncateMessage(text) }) };
  if (!isInDoubt(signal)) return shown;
  const last = before?.signals?.find((one) => one.name === name && one.state === state);
  const lastTransitionTime = last?.lastTransitionTime ?? isoSeconds(wallMs);
  const since = signal.since ?? lastTransitionTime;
  return { ...shown, peers, findings, since, lastTransitionTime };
}

/** Returns the signal that makes the ring not Ready. It uses only the leaders' clocks, not those of other nodes. */
export function unreadySignal(signals: readonly StatusSignal[], wallMs: number): StatusSignal | undefined {
  return signals.find(
    ({ name, state, lastTransitionTime = '' }) =>
      state === 'bad' &&
      READY_SIGNALS.some((one) => one === name) &&
      wallMs - Date.parse(lastTransitionTime) > UNREADY_AFTER_MS,
  );
}

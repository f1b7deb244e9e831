/** Derives Kubernetes Events from a change in a GossipRing's status. Pure. */
import { rowOf } from '../../report/findings/finding.ts';
import type { RingStatus } from './status.ts';

export interface RingEvent {
  readonly type: 'Normal' | 'Warning';
  readonly reason: string;
  readonly message: string;
}

/**
 * Returns the Events for a status change. They cover the start and end of cut-offs, merges and splits, changes of stage
 * or cluster label, anything that stalls the ring, and new findings that have an Event reason in the findings table.
 */
export function eventsOf(before: RingStatus | undefined, after: RingStatus): readonly RingEvent[] {
  const conditionOf = (status: RingStatus | undefined, wanted: string) =>
    status?.conditions.find(({ type }) => type === wanted);
  const events: RingEvent[] = [];
  for (const [type, badStatus] of [
    ['Isolated', 'False'],
    ['Stalled', 'True'],
  ] as const) {
    const previous = conditionOf(before, type);
    const current = conditionOf(after, type);
    if (current === undefined || current.reason === previous?.reason) continue;
    if (current.status === badStatus)
      events.push({ type: 'Warning', reason: current.reason, message: current.message });
    else if (type === 'Isolated' && previous?.status === badStatus)
      events.push({ type: 'Normal', reason: current.reason, message: current.message });
  }
  // If the ring has also merged, the Isolated condition reports the merge, so the cut-off needs its own Event.
  if (after.verdict === 'CutOff' && before?.verdict !== 'CutOff' && !events.some(({ reason }) => reason === 'CutOff'))
    events.unshift({ type: 'Warning', reason: 'CutOff', message: conditionOf(after, 'Ready')?.message ?? '' });
  const { step, label, allFindings = [] } = after;
  if (label !== before?.label && after.ring !== undefined) {
    const message = `The ring now uses ${label === undefined ? 'its name as its cluster label' : `its apps' cluster label, "${label}"`}.`;
    events.push({ type: 'Normal', reason: 'Label', message });
  }
  // Earlier releases also store the findings in these two fields, and each distinct message in them gets an Event. Any
  // other finding gets one Event per code, whichever pods it affects.
  const legacyMessagesOf = (status?: RingStatus) => [status?.labelProblem, ...(status?.gatewayProblems ?? [])];
  // A status from an earlier release or CRD lacks `allFindings`. It is then unknown which findings are new, so none is
  // treated as new.
  const known = before?.allFindings ?? (before?.ring === undefined ? [] : allFindings);
  for (const { code, text } of allFindings) {
    const { reason, effect, hasEvent } = rowOf({ code }).object ?? {};
    const isKnown = legacyMessagesOf(after).includes(text)
      ? legacyMessagesOf(before).includes(text)
      : known.some((one) => one.code === code);
    if (reason !== undefined && (effect === undefined || hasEvent) && !isKnown)
      events.push({ type: 'Warning', reason, message: text });
  }
  if (step !== undefined && step.to !== before?.step?.to) {
    const gap = `Fences at ${after.stages?.join(' and ')} cut each other off, so the fences at ${step.from} are changing to ${step.to}.`;
    if (step.closesGap) events.push({ type: 'Warning', reason: 'StagesApart', message: gap });
    else
      events.push({ type: 'Normal', reason: 'Step', message: `The ring is changing from ${step.from} to ${step.to}.` });
  }
  return events;
}

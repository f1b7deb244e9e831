/** Derives Kubernetes Events from a change in a GossipRing's status. Pure. */
import { rowOf } from '../../../report/findings/finding.ts';
import type { RingStatus } from './status.ts';

export interface RingEvent {
  readonly type: 'Normal' | 'Warning';
  readonly reason: string;
  readonly message: string;
}

/**
 * Returns the Events for a change in a GossipRing's status. There is an Event when:
 * - A member is cut off, the ring merges with another ring, or the ring splits. There is also one when that problem
 *   ends.
 * - The stage or the cluster label changes.
 * - The `Stalled` condition reports that the ring cannot advance.
 * - A new finding appears, and the findings table defines an Event reason for it.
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
  // The `Isolated` condition normally reports that a member is cut off. But if the ring has also merged with another
  // ring, the condition reports only the merge. In that case, add a separate `CutOff` Event.
  if (after.verdict === 'CutOff' && before?.verdict !== 'CutOff' && !events.some(({ reason }) => reason === 'CutOff'))
    events.unshift({ type: 'Warning', reason: 'CutOff', message: conditionOf(after, 'Ready')?.message ?? '' });
  const { step, label, allFindings = [] } = after;
  if (label !== before?.label && after.ring !== undefined) {
    const message = `The ring now uses ${label === undefined ? 'its name as its cluster label' : `its apps' cluster label, "${label}"`}.`;
    events.push({ type: 'Normal', reason: 'Label', message });
  }
  // These messages name their subject, so each distinct one is an Event. Other findings are one Event for each code.
  const namedMessagesOf = (status?: RingStatus) => [status?.labelProblem, ...(status?.gatewayProblems ?? [])];
  for (const { code, level, text } of allFindings) {
    const { reason, effect, hasEvent } = rowOf({ code }).object ?? {};
    const isKnown = namedMessagesOf(after).includes(text)
      ? namedMessagesOf(before).includes(text)
      : before?.allFindings?.some((one) => one.code === code);
    if (reason !== undefined && (effect === undefined || hasEvent) && !isKnown)
      events.push({ type: level === 'note' ? 'Normal' : 'Warning', reason, message: text });
  }
  if (step !== undefined && step.to !== before?.step?.to) {
    const gap = `Fences at ${after.stages?.join(' and ')} cut each other off, so the fences at ${step.from} are changing to ${step.to}.`;
    if (step.closesGap) events.push({ type: 'Warning', reason: 'StagesApart', message: gap });
    else
      events.push({ type: 'Normal', reason: 'Step', message: `The ring is changing from ${step.from} to ${step.to}.` });
  }
  return events;
}

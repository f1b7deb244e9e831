/** Stores a ring's signals in its GossipRing, and decides when they affect `Ready`. Pure. */

import type { ReportedSignal } from '../../../control/api/summaries.ts';
import { isInDoubt, type SignalName } from '../../../report/findings/signals/signal.ts';
import { isoSeconds } from '../../../report/findings/words.ts';
import { type RingStatus, truncateMessage } from './status.ts';

type StatusSignal = NonNullable<RingStatus['signals']>[number];

/** These describe the ring itself. The other signals describe Ringfence, and must not fail the app's deployment. */
const READY_SIGNALS: readonly SignalName[] = ['members', 'exchanges', 'stability', 'harm'];
export const UNREADY_AFTER_MS = 60_000;

export function statusSignalOf(signal: ReportedSignal, before: RingStatus | undefined, wallMs: number): StatusSignal {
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

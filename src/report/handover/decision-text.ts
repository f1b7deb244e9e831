/** States in one paragraph whether a ring needs its fences, for `ringfence check`. Pure. */

import type { LabelHandover } from '../../control/api/summaries.ts';

/** Whether no gossiping member needs its fence any more. The label of an idle pod cannot be checked. */
export function isHandedOver(handover: Pick<LabelHandover, 'state'> | undefined): boolean {
  return handover?.state === 'removable' || handover?.state === 'idle_pods';
}

export function decisionText({ state, summary, reasons }: LabelHandover): string {
  // The summary of that state offers the handover.
  const decision =
    state === 'available' ? 'The ring needs its fences, because its apps set no cluster label.' : summary;
  return [decision, ...reasons].join(' ');
}

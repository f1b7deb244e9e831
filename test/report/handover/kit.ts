/** The facts about members, for the tests of the handover. */

import type { MemberFacts } from '../../../src/control/api/handover-facts.ts';
import { hexOf } from '../../../src/core/protocol/codec/text.ts';

export const RING = 'tempo.prod';

/** A member at `enforce`, whose app sets `appLabel` and whose fence uses `ringLabel`. */
export function member(name: string, appLabel: string, ringLabel = RING): MemberFacts {
  const labels = { appLabel: hexOf(appLabel), ringLabel: hexOf(ringLabel) };
  const evidence = appLabel === '' ? {} : { verifiesLabel: true, unstoppedPeers: [] };
  return { name, stage: 'enforce', ...labels, ...evidence, takesAny: false, isIdle: false, isSerf: false };
}

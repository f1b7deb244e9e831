/**
 * A `CutOff` records why a member is cut off. It dates from the last check of the member's address, so it is several
 * seconds old. This file updates the record with what the fence knows now, without sending probes. Only reports use the
 * updated record. The code that reconnects members uses the original. No I/O.
 */

import { isBelow, type Stage } from '../../../core/policy/stage.ts';
import type { CutOff } from './cut-off.ts';
import type { Cause } from './cut-off-cause.ts';

/** What the fence knows now about the address of a member that was cut off. */
export interface CurrentFacts {
  readonly stage: Stage;
  /** Whether the fence can read the gossip, and the gossip shows an alive member at the address. */
  readonly isAlive: boolean;
  readonly hasFence: boolean;
  /** Whether the fence recently rejected frames from the address because another cluster also uses that address. */
  readonly isAddressShared: boolean;
  /** Whether the fence has changed its certificates since the last failed handshake with the address. */
  readonly hasUntriedCertificates: boolean;
}

/**
 * Returns an up-to-date record of why the member is cut off, or undefined if the member is back in the ring. If the
 * original cause no longer applies but the member has not rejoined, the cause becomes `join_lost`.
 */
export function currentCutOff(cutOff: CutOff, facts: CurrentFacts): CutOff | undefined {
  const cause: Cause = hasEnded(cutOff.cause, facts)
    ? { code: 'join_lost', hasFence: facts.hasFence, isVetoed: false }
    : cutOff.cause;
  return facts.isAlive && !affectsAliveMembers(cause) ? undefined : { ...cutOff, cause };
}

function hasEnded(cause: Cause, { stage, isAddressShared, hasUntriedCertificates }: CurrentFacts): boolean {
  switch (cause.code) {
    case 'unfenced':
      return !isBelow(cause.endsAt, stage);
    case 'stages_apart':
      return stage !== cause.lower && stage !== cause.higher;
    case 'refused':
      if (cause.isReportedByPeer) return false;
      if (cause.reason === 'tls_handshake_failed') return hasUntriedCertificates;
      return cause.reason === 'peer_foreign' && !isAddressShared;
    case 'fence_away':
    case 'join_lost':
      return false;
  }
}

/**
 * Whether the cause blocks gossip in only one direction. The member then keeps refuting claims that it is dead, so it
 * can look alive while it is cut off.
 */
function affectsAliveMembers(cause: Cause): boolean {
  return cause.code === 'unfenced' || cause.code === 'stages_apart' || 'isReportedByPeer' in cause;
}

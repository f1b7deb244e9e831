/**
 * A cut-off describes the last examination of an address, so it is several seconds old. For reports, this file updates
 * the cut-off with the fence's current facts, without sending probes. Repairs do not use the updated version. No I/O.
 */

import { isBelow, type Stage } from '../../core/policy/stage.ts';
import type { CutOff } from './cut-off.ts';
import type { Cause } from './cut-off-cause.ts';

/** What the fence knows now about the address of a cut-off. */
export interface CurrentFacts {
  /** The stage of our own fence. */
  readonly stage: Stage;
  /** Whether the fence can read the gossip, and the gossip shows an alive member at the address. */
  readonly isAlive: boolean;
  readonly hasFence: boolean;
  /** Whether frames were recently rejected because another cluster used the address. */
  readonly isAddressShared: boolean;
}

/**
 * Returns the updated cut-off, or undefined if the member is back in the ring. If the cause has ended but the member is
 * not back, the new cause is `join_lost`.
 */
export function currentCutOff(cutOff: CutOff, facts: CurrentFacts): CutOff | undefined {
  const cause: Cause = hasEnded(cutOff.cause, facts)
    ? { code: 'join_lost', hasFence: facts.hasFence, isVetoed: false }
    : cutOff.cause;
  return facts.isAlive && !affectsAliveMembers(cause) ? undefined : { ...cutOff, cause };
}

function hasEnded(cause: Cause, { stage, isAddressShared }: CurrentFacts): boolean {
  switch (cause.code) {
    case 'unfenced':
      return !isBelow(cause.endsAt, stage);
    case 'stages_apart':
      return stage !== cause.lower && stage !== cause.higher;
    case 'refused':
      return cause.reason === 'peer_foreign' && !cause.isTold && !isAddressShared;
    case 'fence_away':
    case 'join_lost':
      return false;
  }
}

/**
 * Whether the cause lets gossip pass in one direction. The member then keeps refuting its death, so it can look alive
 * while it is cut off.
 */
function affectsAliveMembers(cause: Cause): boolean {
  return cause.code === 'unfenced' || cause.code === 'stages_apart' || 'isTold' in cause;
}

/**
 * A cut-off is the result of the last examination, which is several seconds old. This brings it up to date for reports with what the fence knows
 * now, without asking anybody. Repairs go by the examination alone. Pure.
 */

import { isBelow, type Stage } from '../../core/policy/stage.ts';
import type { CutOff } from './cut-off.ts';
import type { Cause } from './cut-off-cause.ts';

/** What the fence knows now about the address of a cut-off. */
export interface CurrentFacts {
  /** The stage of our own fence. */
  readonly stage: Stage;
  /** Whether readable gossip shows a member there as alive. */
  readonly isAlive: boolean;
  readonly hasFence: boolean;
  /** Whether frames were recently rejected because another cluster used the address. */
  readonly isAddressShared: boolean;
}

/** Undefined if the member is back. If only the cause has ended, what remains is the join that it blocked. */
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

/** These let gossip pass in one direction, so the member keeps refuting its death. */
function affectsAliveMembers(cause: Cause): boolean {
  return cause.code === 'unfenced' || cause.code === 'stages_apart' || 'isTold' in cause;
}

/** The warning that an app's push/pull state is close to, or above, the size limits of its fence. */
import type { FenceState } from '../../control/fence/state.ts';
import { largeStateOf } from '../../control/fence/state-size.ts';
import { raiseLimitsText, sizeText, WARNING_SHARE } from '../../core/gossip/app-state-size.ts';
import { type Finding, found } from './finding.ts';

export function stateSizeFinding({ inspection, config, context }: FenceState): Finding | undefined {
  const state = largeStateOf(WARNING_SHARE, inspection.gossip, config, context.now());
  if (state === undefined) return undefined;
  const isOver = state.uses.some(({ bytes, limitBytes }) => bytes > limitBytes);
  const facts = { size: sizeText(state.bytes), isOver, raise: raiseLimitsText(state.uses) };
  return found('state_near_limit', facts, isOver ? 'over' : 'near');
}

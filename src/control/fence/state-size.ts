/** Compares the size of the app's state with the limits of its fence. */

import { type LargeState, limitsUsedAbove } from '../../core/gossip/app-state-size.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';

/**
 * Returns the size of the app's state, if it recently used more than the fraction `share` of a limit. Undefined if the
 * shield is off, because the fence then has no size limits.
 */
export function largeStateOf(
  share: number,
  gossip: Pick<GossipView, 'appStateSize'> | undefined,
  { shield, streams, memory }: FenceConfig,
  nowMs: number,
): LargeState | undefined {
  const size = gossip?.appStateSize();
  if (!shield || size === undefined || nowMs - size.atMs > memory.windowMs) return undefined;
  const uses = limitsUsedAbove(share, size, streams.limits);
  return uses.length === 0 ? undefined : { bytes: size.bytes, uses };
}

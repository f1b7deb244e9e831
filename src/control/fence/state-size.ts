/** Compares the size of the app's state with the limits of its fence. */

import { type LargeState, limitsUsedAbove } from '../../core/gossip/app-state-size.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';

/** The app's state, if it recently used more than `share` of a limit. Without the shield, the fence rejects no state for its size. */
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

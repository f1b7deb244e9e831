/** Reviews a gossip view's history of failures, as a fence does. */
import type { KnownPeers } from '../../../../src/core/gossip/history/peer-history.ts';
import type { GossipView } from '../../../../src/core/gossip/view.ts';

const REVIEW_EVERY_MS = 5_000;
/** Some tests let years pass. */
const REVIEWED_MAX_MS = 3_600_000;

/** Reviews the history at `toMs`, and every few seconds before that. */
export function reviewUntil(gossip: GossipView, fromMs: number, toMs: number): void {
  let nowMs = Math.max(fromMs, toMs - REVIEWED_MAX_MS);
  const peers: KnownPeers = {
    memberAt: ({ name, address }) =>
      gossip.members(nowMs).find((member) => (name === undefined ? member.address === address : member.name === name)),
    isExpected: () => false,
  };
  do {
    nowMs = Math.min(nowMs + REVIEW_EVERY_MS, toMs);
    gossip.history.review(nowMs, peers);
  } while (nowMs < toMs);
}

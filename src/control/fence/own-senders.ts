/** Finds the ring's own pods among the senders of a foreign cluster label, for reports. */
import { groupBy } from '../../base/process/group-by.ts';
import type { PodMatch } from '../../core/gossip/merge/own-pods.ts';
import type { PeerRecord } from '../../core/gossip/peers.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import type { ForeignTrafficReading, RejectedSender } from '../telemetry/foreign-traffic-counts.ts';
import type { FenceState } from './state.ts';

export interface MatchedSender extends RejectedSender {
  /** Undefined if no gossip with the sender's cluster label has named a member at its address. */
  readonly podMatch?: PodMatch | undefined;
}

export interface MatchedTraffic extends ForeignTrafficReading {
  readonly senders: readonly MatchedSender[];
}

/** Returns the senders of the last hour's rejected traffic. */
export function matchedTrafficOf(
  { rejections, inspection: { gossip } }: Pick<FenceState, 'rejections' | 'inspection'>,
  nowMs: number,
): MatchedTraffic {
  const traffic = rejections.foreignTraffic(nowMs);
  if (gossip === undefined || traffic.senders.every(({ label }) => label === '')) return traffic;
  const sightings = groupBy(gossip.foreignTuples(nowMs), ({ address }) => address);
  const senders = traffic.senders.map((sender) => {
    const members = (sightings.get(sender.address) ?? []).filter(({ label }) => escapeBytes(label) === sender.label);
    // Traffic that continues after our pod is gone comes from a new owner of the address.
    const matches = members.map((member) => gossip.ownPods.match({ ...member, lastMs: sender.lastMs }, nowMs));
    return { ...sender, podMatch: combinedMatch(matches) };
  });
  return { ...traffic, senders };
}

/** An address counts as our pod's only if no other member has used it with the same cluster label. */
export function combinedMatch(matches: readonly (PodMatch | undefined)[]): PodMatch | undefined {
  return (['other', 'pending', 'own'] as const).find((match) => matches.includes(match));
}

/** Whether the sender is one of the ring's pods, or may still turn out to be. */
export function mayBeOwnSender({ podMatch }: MatchedSender): boolean {
  return podMatch === 'own' || podMatch === 'pending';
}

/**
 * Returns the addresses that sent another ring's cluster label within memory.window. It looks at the rejected frames
 * and also at the peer records, because the fence keeps peer records at every stage.
 */
export function foreignAddresses(
  fence: Pick<FenceState, 'config' | 'rejections' | 'inspection'>,
  nowMs: number,
  records: readonly PeerRecord[],
): ReadonlySet<string> {
  const seen = new Set(fence.rejections.foreignPeers(nowMs));
  for (const { address, lastForeignMs } of records) {
    if (lastForeignMs > 0 && nowMs - lastForeignMs <= fence.config.memory.windowMs) seen.add(address);
  }
  if (seen.size === 0) return seen;
  const labelled = matchedTrafficOf(fence, nowMs).senders.filter(({ label }) => label !== '');
  for (const [address, senders] of groupBy(labelled, (sender) => sender.address)) {
    if (senders.every(mayBeOwnSender)) seen.delete(address);
  }
  return seen;
}

/**
 * Builds the responses of `/api/v1/peers` and `/api/v1/rejections`: the peers that a fence has seen, and the frames
 * that it rejected recently.
 */

import type { Clock } from '../../base/process/clock.ts';
import type { UnlabelledFrames } from '../../control/api/peer-parts.ts';
import type { PeersResponse, RejectionsResponse, SeenPeer } from '../../control/api/peers.ts';
import { type FenceState, peerRecords } from '../../control/fence/state.ts';
import { type PeerText, peerTextOf } from '../../control/telemetry/peer-text.ts';
import type { PeerRecord } from '../../core/gossip/peers.ts';
import type { SealedPeer } from '../../core/gossip/seals.ts';
import { REASON_SENTENCES, REJECT_REASONS } from '../../core/policy/reason.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import { time, timeOrNull } from './http.ts';

/** The maximum number of peers per fence in one response. The most recently active are kept. */
const PEERS_MAX = 1_000;

/** Returns the peers that `fences` remember, the most recently active first. */
export function peersOf(fences: readonly FenceState[]): PeersResponse {
  return {
    fences: fences.map((fence) => {
      const nowMs = fence.context.now();
      const sealed = new Map(fence.inspection.seals?.peers(nowMs).map((peer) => [peer.address, peer]));
      const records = peerRecords(fence, nowMs).sort((a, b) => latestMs(b) - latestMs(a));
      return {
        name: fence.config.name,
        total: records.length,
        peers: records
          .slice(0, PEERS_MAX)
          .map((record) => showPeer(record, sealed.get(record.address), fence.env.clock)),
      };
    }),
  };
}

function latestMs({ lastOwnMs, lastNoneMs, lastForeignMs, lastSentMs, unlabelled }: PeerRecord): number {
  return Math.max(lastOwnMs, lastNoneMs, lastForeignMs, lastSentMs, unlabelled?.lastMs ?? 0);
}

function showPeer(record: PeerRecord, sealed: SealedPeer | undefined, clock: Clock): SeenPeer {
  return {
    address: record.address,
    port: record.port === 0 ? null : record.port,
    proven: record.proven,
    foreign: record.foreign,
    ambiguous: record.ambiguous,
    lastOwn: timeOrNull(clock, record.lastOwnMs),
    lastUnlabelled: timeOrNull(clock, record.lastNoneMs),
    lastForeign: timeOrNull(clock, record.lastForeignMs),
    lastSent: timeOrNull(clock, record.lastSentMs),
    unlabelled: showUnlabelled(record.unlabelled, clock),
    sealed: showSealed(sealed),
  };
}

export function showUnlabelled(seen: PeerRecord['unlabelled'], clock: Clock): UnlabelledFrames {
  return seen === undefined
    ? null
    : { count: seen.count, since: time(clock, seen.sinceMs), last: time(clock, seen.lastMs) };
}

export function showSealed(peer: SealedPeer | undefined): SeenPeer['sealed'] {
  if (peer === undefined) return null;
  const { state, byApp, byPeer, frames } = peer;
  return { state, byApp, byPeer, frames: frames ?? null };
}

/** Returns the recent rejections of `fences`, newest first, with an explanation of each reason. */
export function rejectionsOf(fences: readonly FenceState[], limit: number, peerText?: PeerText): RejectionsResponse {
  const rows = fences.map(({ config, rejections, env: { clock } }) => ({
    name: config.name,
    leftOut: rejections.skippedCount(),
    rejections: rejections.rejections(limit).map(({ peer, firstMs, lastMs, unlisted, ...row }) => ({
      ...row,
      peer: formatEndpoint(peer),
      why: (peerText ?? peerTextOf(config.sources))({ peer, unlisted }) ?? null,
      firstSeen: time(clock, firstMs),
      lastSeen: time(clock, lastMs),
    })),
  }));
  const used = new Set(rows.flatMap((row) => row.rejections.map(({ reason }) => reason)));
  const reasons = REJECT_REASONS.filter((reason) => used.has(reason));
  return { fences: rows, reasons: Object.fromEntries(reasons.map((reason) => [reason, REASON_SENTENCES[reason]])) };
}

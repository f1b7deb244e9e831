/**
 * Decides whether the app is a single-member ring. No I/O.
 *
 * Such an app exchanges no member table, so silence is the only evidence that it has no peers: an app with peers probes
 * one of them every few seconds. Silence counts only while the app is running and its traffic passes through the fence.
 */
import { endpointKey } from '../../../core/gossip/gossip.ts';
import { isAliveOrSuspect, type MemberView } from '../../../core/gossip/members.ts';
import type { PeerRecord } from '../../../core/gossip/peers.ts';
import type { Evidence, EvidenceSources } from './evidence.ts';
import { isForeignMember } from './ownership.ts';

/**
 * How long the app must exchange no gossip before it counts as a single-member ring. If memory.window is shorter, that
 * applies instead. The value is four times the probe interval of dskit and of memberlist's WAN profile.
 */
export const SILENCE_MS = 20_000;

export interface SingleMemberSources extends Pick<EvidenceSources, 'nowMs' | 'windowMs' | 'admission' | 'local'> {
  /** Since this time, the fence has known that the app is listening and that the data path works. 0 if unknown. */
  readonly readySinceMs: number;
  readonly evidence: readonly Evidence[];
  readonly members: readonly Pick<MemberView, 'address' | 'port' | 'state'>[];
  /** Returns all peer records. It is called only if the cheaper checks for a single-member ring have passed. */
  traffic(): readonly Pick<PeerRecord, 'address' | 'port' | 'lastSentMs' | 'lastOwnMs' | 'lastNoneMs' | 'unlabelled'>[];
}

/** Whether gossip or DNS lists another member that may be running. */
export function listsOtherMembers(evidence: readonly Evidence[]): boolean {
  return evidence.some((row) => !isForeignMember(row) && (isAliveOrSuspect(row) || row.listed));
}

export function isSingleMemberRing(sources: SingleMemberSources): boolean {
  const { nowMs, windowMs, readySinceMs, admission, local } = sources;
  const sinceMs = nowMs - Math.min(SILENCE_MS, windowMs);
  if (readySinceMs === 0 || readySinceMs > sinceMs || listsOtherMembers(sources.evidence)) return false;
  // Apps keep dialling dead members, and some apps join their own address. Neither counts as having a peer.
  const gone = new Set(
    sources.members
      .filter((member) => !isAliveOrSuspect(member))
      .map(({ address, port }) => endpointKey(address, port)),
  );
  return sources.traffic().every(({ address, port, lastSentMs, lastOwnMs, lastNoneMs, unlabelled }) => {
    const isNobody = gone.has(endpointKey(address, port)) || (port === local.port && local.has(address));
    const sentMs = isNobody ? 0 : lastSentMs;
    // A fence in listen mode does not see what its app sends, so inbound frames from allowed senders count too.
    const heardMs = admission.admits(address) ? Math.max(lastNoneMs, unlabelled?.lastMs ?? 0) : 0;
    return Math.max(sentMs, heardMs, lastOwnMs) < sinceMs;
  });
}

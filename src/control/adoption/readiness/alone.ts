/**
 * Whether the app is a ring of one. Such an app exchanges no member table, so its silence has to prove that it has no peers. Pure.
 *
 * Silence proves this only while the app runs and its traffic passes the fence. An app with peers probes one of them every few seconds.
 */
import { endpointKey } from '../../../core/gossip/gossip.ts';
import { isLiving, type MemberView } from '../../../core/gossip/members.ts';
import type { PeerRecord } from '../../../core/gossip/peers.ts';
import type { Evidence, EvidenceSources } from './evidence.ts';
import { isForeigner } from './standing.ts';

/** How long the app must be silent, ms, unless memory.window is shorter: four times the probe interval of memberlist's WAN profile and of dskit. */
export const SILENCE_MS = 20_000;

export interface AloneSources extends Pick<EvidenceSources, 'nowMs' | 'windowMs' | 'admission' | 'local'> {
  /** Since when the app is known to listen and the data path to work, ms; 0: that is not known. */
  readonly readySinceMs: number;
  readonly evidence: readonly Evidence[];
  readonly members: readonly Pick<MemberView, 'address' | 'port' | 'state'>[];
  /** The whole memory of peers. It is read only if nothing else speaks against a ring of one. */
  traffic(): readonly Pick<PeerRecord, 'address' | 'port' | 'lastSentMs' | 'lastOwnMs' | 'lastNoneMs' | 'unlabelled'>[];
}

/** Whether gossip or DNS names another member who may be running. */
export function namesOthers(evidence: readonly Evidence[]): boolean {
  return evidence.some((row) => !isForeigner(row) && (isLiving(row) || row.listed));
}

export function isAlone(sources: AloneSources): boolean {
  const { nowMs, windowMs, readySinceMs, admission, local } = sources;
  const sinceMs = nowMs - Math.min(SILENCE_MS, windowMs);
  if (readySinceMs === 0 || readySinceMs > sinceMs || namesOthers(sources.evidence)) return false;
  // Apps go on dialling members that died, and some join themselves.
  const gone = new Set(
    sources.members.filter((member) => !isLiving(member)).map(({ address, port }) => endpointKey(address, port)),
  );
  return sources.traffic().every(({ address, port, lastSentMs, lastOwnMs, lastNoneMs, unlabelled }) => {
    const isNobody = gone.has(endpointKey(address, port)) || (port === local.port && local.has(address));
    const sentMs = isNobody ? 0 : lastSentMs;
    // A listen fence does not see what its app sends, so arriving frames count too, if their sender is admitted.
    const heardMs = admission.admits(address) ? Math.max(lastNoneMs, unlabelled?.lastMs ?? 0) : 0;
    return Math.max(sentMs, heardMs, lastOwnMs) < sinceMs;
  });
}

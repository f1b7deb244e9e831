/** Measures the signals about Ringfence's own setup: `coverage` and `freshness`. */
import { escapeText } from '../../../core/protocol/codec/text.ts';
import type { RingReading } from '../reading.ts';
import { nameList, sentences } from '../words.ts';
import { describePeers, GOOD } from './observations.ts';
import type { Measurement } from './signal.ts';

/** A restart of DNS or the API server, or a change of leader, causes a shorter silence than this. */
export const STALE_AFTER_MS = 60_000;

/** Measures what the peers' fences report. The table of findings marks the local kinds of bypass. */
export function measureCoverage(reading: RingReading): Measurement {
  const bypassed = reading.members.flatMap(({ member: { name, address }, directEvidence }) => {
    const fence = directEvidence?.fence;
    return fence?.outcome === 'fence' && fence.isBypassed ? { name, address, sinceMs: reading.nowMs } : [];
  });
  if (bypassed.length === 0) return GOOD;
  const { peers } = describePeers(reading, bypassed);
  return { state: 'bad', text: `The outbound gossip of ${nameList(peers)} bypasses its fence.`, peers };
}

/** The leader adds the nodes that do not respond to it (`node_silent`). */
export function measureFreshness({ fences, leaderContactMs, startedMs, nowMs }: RingReading): Measurement {
  const failing = fences
    .flatMap(({ sources }) => sources)
    .filter(({ problem }) => problem !== undefined)
    .map(({ kind, name, lastSuccessMs }) => ({
      who: kind === 'pods' ? 'the API server' : `DNS for ${escapeText(name)}`,
      lastMs: lastSuccessMs,
    }));
  const leader = leaderContactMs === undefined ? [] : [{ who: 'the leader', lastMs: leaderContactMs }];
  const stale = [...failing, ...leader]
    .map(({ who, lastMs }) => ({ who, sinceMs: Math.max(lastMs, startedMs) }))
    .filter(({ sinceMs }) => nowMs - sinceMs >= STALE_AFTER_MS);
  if (stale.length === 0) return GOOD;
  const peers = [...new Set(stale.map(({ who }) => who))];
  const text = sentences(
    `No recent response from ${nameList(peers)}.`,
    peers.some((who) => who !== 'the leader') && 'New members may be rejected.',
  );
  return { state: 'bad', text, peers, sinceMs: Math.min(...stale.map(({ sinceMs }) => sinceMs)) };
}

/** Measures the signals about Ringfence's own setup: `coverage` and `freshness`. */
import { staleSources } from '../../../control/health/stale-sources.ts';
import { isPresent } from '../../../control/ring/members.ts';
import { observedMs } from '../../../core/gossip/history/peer-history.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { type RingReading, whoAt } from '../reading.ts';
import { nameList, sentences } from '../words.ts';
import { GOOD } from './observations.ts';
import type { Measurement } from './signal.ts';

/** A change of leader causes a shorter silence than this. */
export const LEADER_SILENT_AFTER_MS = 60_000;

/** Measures what the peers' fences report. The table of findings marks the local kinds of bypass. */
export function measureCoverage(reading: RingReading): Measurement {
  const bypassed = reading.members.flatMap(({ member, directEvidence }) => {
    const fence = directEvidence?.fence;
    return fence?.outcome === 'fence' && fence.isBypassed ? member : [];
  });
  if (bypassed.length === 0) return measureUnfencedRingPort(reading) ?? measureUnconfirmedPort(reading);
  const peers = whoAt(reading, bypassed);
  return { state: 'bad', text: `The outbound gossip of ${nameList(peers)} bypasses its fence.`, peers };
}

/** An unfenced port may carry another ring's gossip, as configured. It counts only if this ring's members use it. */
function measureUnfencedRingPort({ members, unfencedPorts }: RingReading): Measurement | undefined {
  const unfenced = unfencedPorts().filter(({ port }) =>
    members.some((one) => isPresent(one) && one.member.port === port),
  );
  const [first] = unfenced;
  if (first === undefined) return undefined;
  const peers = unfenced.map(({ pod }) => pod).sort();
  const text = `The ring gossips on port ${first.port}, which has no fence in ${nameList(peers)}. Check the annotation ringfence.dev/port.`;
  return { state: 'bad', text, peers };
}

/** A fence on the wrong port sees the same as the fence of an idle pod: nothing. */
function measureUnconfirmedPort({ fences }: RingReading): Measurement {
  const fence = fences.find(({ isPortUnconfirmed }) => isPortUnconfirmed);
  if (fence === undefined) return GOOD;
  const text = `Nothing listens on port ${fence.port}, and no other fence is known to see gossip on that port. If the app gossips on another port, it bypasses the fence: correct transparent.port.`;
  return { state: 'unknown', text, sinceMs: fence.startedMs };
}

/** The leader adds the nodes that do not respond to it (`node_silent`). */
export function measureFreshness({ fences, lowest, leaderContactMs, startedMs, nowMs }: RingReading): Measurement {
  const { stall } = lowest.symptoms;
  const sources = fences.flatMap((fence) => fence.sources);
  const stale = staleSources(sources, startedMs, nowMs, stall).map(({ kind, name, sinceMs }) => ({
    who: kind === 'pods' ? 'the API server' : `DNS for ${escapeText(name)}`,
    sinceMs,
  }));
  if (leaderContactMs !== undefined) {
    const sinceMs = Math.max(leaderContactMs, startedMs);
    if (observedMs(sinceMs, nowMs, stall) >= LEADER_SILENT_AFTER_MS) stale.push({ who: 'the leader', sinceMs });
  }
  if (stale.length === 0) return GOOD;
  const peers = [...new Set(stale.map(({ who }) => who))];
  const text = sentences(
    `No recent response from ${nameList(peers)}.`,
    peers.some((who) => who !== 'the leader') && 'New members may be rejected.',
  );
  return { state: 'bad', text, peers, sinceMs: Math.min(...stale.map(({ sinceMs }) => sinceMs)) };
}

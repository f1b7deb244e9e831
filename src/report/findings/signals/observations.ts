/** Helpers that collect what a ring's fences have seen. */

import type { AffectedPeer, Symptoms } from '../../../control/health/symptoms.ts';
import type { FenceReading } from '../../../control/ring/fence-reading.ts';
import { escapeText } from '../../../core/protocol/codec/text.ts';
import { type RingReading, whoAt } from '../reading.ts';
import type { Measurement } from './signal.ts';

export const GOOD: Measurement = { state: 'good' };

/** Returns the fences whose app is running. The others have a stale view of the ring. */
export function activeFences({ fences }: RingReading): readonly FenceReading[] {
  return fences.filter(({ isAppUp, isIdle }) => isAppUp !== false && !isIdle);
}

/** Returns the symptoms that `select` picks at each fence. `app` is the escaped name of that fence's app. */
export function seenBy<One extends AffectedPeer>(
  reading: RingReading,
  select: (symptoms: Symptoms) => readonly One[],
): (One & { readonly app: string })[] {
  return activeFences(reading).flatMap(({ app, config, symptoms }) =>
    select(symptoms).map((symptom) => ({ ...symptom, app: escapeText(app ?? config.name) })),
  );
}

export function describePeers(
  reading: RingReading,
  symptoms: readonly AffectedPeer[],
): Required<Pick<Measurement, 'peers' | 'sinceMs'>> {
  return {
    peers: [...new Set(whoAt(reading, symptoms))],
    sinceMs: symptoms.reduce((earliest, { sinceMs }) => Math.min(earliest, sinceMs), reading.nowMs),
  };
}

/** Returns a sentence if none of the ring's fences can read its gossip. */
export function whyGossipUnread({ fences }: RingReading): string | undefined {
  const gossiping = fences.filter(({ isIdle }) => !isIdle);
  if (gossiping.length === 0) return 'No local app gossips.';
  if (gossiping.every(({ inspects }) => !inspects)) return 'Inspection is off.';
  const canRead = gossiping.some(({ inspects, whyUnreadable }) => inspects && whyUnreadable === undefined);
  return canRead ? undefined : 'The fence cannot read the gossip.';
}

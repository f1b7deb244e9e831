/** Collects what the fences of this process have observed of a ring. */

import { wallTime } from '../../base/process/clock.ts';
import { currentStageOf } from '../../control/adoption/readiness/evidence.ts';
import type { RingView, SentObservation } from '../../control/api/observation.ts';
import type { PastMerge } from '../../control/api/summaries.ts';
import { UNNAMED_RING } from '../../control/health/past-merges.ts';
import { foreignAmong } from '../../control/ring/deviations.ts';
import { isPresent } from '../../control/ring/members.ts';
import type { RingReport } from '../../control/ring/report.ts';
import type { Ring } from '../../control/ring/ring.ts';
import { tupleKey } from '../../core/gossip/gossip.ts';
import { lowestOf } from '../../core/policy/stage.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import { isNotable, oneOfEachCode, withFenceNames } from '../findings/finding.ts';
import type { FenceSurroundings } from '../findings/of-fence.ts';
import { ringFindings } from '../findings/of-process.ts';
import { type RingReading, readingOf } from '../findings/reading.ts';
import { isoSeconds } from '../findings/words.ts';
import { type DecidedRing, decideVerdict } from './decide.ts';
import type { LeaderVerdict, RingObservation } from './facts.ts';
import { countUntimedInterference, lastInterferenceMs } from './interference.ts';

/** For this long after a foreign member was seen, the pod at its address is taken to be its own. */
const ADDRESS_TRUSTED_MS = 60_000;

type ObservedRing = Pick<Ring, 'fences' | 'history'>;
type OwnObservation = RingObservation & { readonly view: RingView };

export function observeRing(ring: ObservedRing, reading: RingReading, sources: FenceSurroundings): OwnObservation {
  return {
    ageMs: 0,
    ...ringFindings(ring, reading, sources),
    view: viewOf(ring, reading, sources.gateway !== undefined),
  };
}

/** Returns the verdict on a ring from this process's own observation, and the leader's verdict if there is one. */
export function ownVerdict(reading: RingReading, observation: RingObservation, leader?: LeaderVerdict): DecidedRing {
  const wallMs = wallTime(reading.clock, reading.nowMs);
  return decideVerdict({ ring: reading.cluster, wallMs, observations: [observation], leader });
}

/** Observes a ring and decides on it, for outputs that need no summary of foreign traffic. */
export function ringHealth(ring: ObservedRing, report: RingReport, sources: FenceSurroundings): DecidedRing {
  const reading = readingOf(report, sources.gateway);
  return ownVerdict(reading, observeRing(ring, reading, sources));
}

/** Leaves out what does not affect another process's verdict. */
export function toSent({
  findings,
  signals,
  knocks,
  view,
}: OwnObservation & Pick<SentObservation, 'knocks'>): SentObservation {
  const sent = oneOfEachCode(findings.filter(isNotable)).map((finding) => ({
    ...withFenceNames(finding),
    ...(finding.headline && { headline: finding.headline }),
  }));
  return { findings: sent, signals: [...signals], knocks, view };
}

function viewOf(ring: ObservedRing, reading: RingReading, isGateway: boolean): RingView {
  const { clock, nowMs, fences, lowest, missing } = reading;
  const timeOf = (ms: number): string => isoSeconds(wallTime(clock, ms));
  const active = fences.filter(({ isIdle }) => !isIdle);
  const localApps = new Set(active.map(({ app }) => app));
  const present = reading.members.filter(isPresent).filter(({ belongs }) => belongs !== 'foreign');
  const others = present.filter(({ member }) => !localApps.has(member.name));
  const otherStages = others.flatMap(({ directEvidence }) => currentStageOf(directEvidence?.fence) ?? []);
  const addresses = new Set(present.map(({ member }) => member.address));
  const absent = missing.filter(({ address, name }) => !addresses.has(address) && !(name && localApps.has(name)));
  // A gateway knows whether a pod ran before its fence. A sidecar may have restarted.
  const lateStarts = active.filter(({ foundRunning }) => foundRunning || !isGateway).map(({ startedMs }) => startedMs);
  const lastMs = ring.history.recordInterference(lastInterferenceMs(reading), countUntimedInterference(reading), nowMs);
  return {
    fences: active.length,
    stage: lowest.stage,
    members: active.length + others.length + absent.length,
    otherStage: lowestOf(otherStages),
    unknownStages: others.length - otherStages.length,
    since: lateStarts.length > 0 ? timeOf(Math.max(...lateStarts)) : undefined,
    lastInterference: lastMs > 0 ? timeOf(lastMs) : undefined,
    merges: ring.history.recordMerges(mergesSeen(ring, reading), clock, nowMs),
  };
}

/** Alarms and sightings outlast a merge, so this also finds one that began and ended since the last call. */
function mergesSeen({ fences }: ObservedRing, reading: RingReading): PastMerge[] {
  const { clock, nowMs, alarms, warnings, members, suspectInstances, otherRingAt, isOwnWorkload } = reading;
  const merge = (address: string, label: Uint8Array | undefined, fromMs: number, untilMs: number): PastMerge[] => {
    if (isOwnWorkload(address)) return [];
    const ofPod = nowMs - untilMs <= ADDRESS_TRUSTED_MS ? otherRingAt(address) : undefined;
    const ring = (label && escapeBytes(label)) || (ofPod ?? UNNAMED_RING);
    const from = isoSeconds(wallTime(clock, Math.min(fromMs, untilMs)));
    return [{ ring, from, until: isoSeconds(wallTime(clock, untilMs)) }];
  };
  const present = members.filter(isPresent);
  const presentKeys = new Set(alarms.length > 0 ? present.map(({ member }) => tupleKey(member)) : []);
  return [
    ...alarms.flatMap((one) =>
      merge(one.address, one.foreign.label, one.atMs, presentKeys.has(tupleKey(one)) ? nowMs : one.lastOwnMs),
    ),
    // A ring without fences or a cluster label is known only by its pods.
    ...present
      .filter(({ ownership }) => ownership.is === 'foreign' && ownership.by === 'pod')
      .flatMap(({ member }) => merge(member.address, undefined, member.addressSinceMs, nowMs)),
    ...warnings
      .filter(({ kind, address }) => kind === 'member' && otherRingAt(address) !== undefined)
      .flatMap(({ address, sinceMs }) => merge(address, undefined, sinceMs, nowMs)),
    // An instance can stay in the hash ring long after the rings have separated, but its heartbeats stop.
    ...foreignAmong(suspectInstances).flatMap(({ ip = '', label, timestamp }) => {
      const heartbeatMs = nowMs - Math.max(0, wallTime(clock, nowMs) - timestamp * 1_000);
      return merge(ip, label, heartbeatMs, heartbeatMs);
    }),
    ...fences
      .flatMap(({ inspection }) => inspection.gossip?.lastMet ?? [])
      .flatMap(({ address, atMs }) => merge(address, undefined, atMs, atMs)),
  ];
}

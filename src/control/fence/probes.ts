/** The periodic questions of one fence to the other members: labelled pings, and requests to their fences' admin APIs. */

import type { Stage } from '../../core/policy/stage.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import type { RingMemory } from '../adoption/state-file.ts';
import { type AdminAnswer, createAdminAsker, createFleet, type Fleet, RECHECK } from '../probe/fleet.ts';
import { createPinger } from '../probe/ping.ts';
import { createProber, type Pinger, type Prober } from '../probe/prober.ts';
import type { FenceEvidence } from './evidence.ts';
import type { Pace } from './pace.ts';
import type { FenceParts } from './parts.ts';

/** How old a shared answer may be, as a part of the interval. It is less than the whole, so that the fence whose turn comes next asks again. */
const SHARED_PART = 0.8;

export interface Probes {
  /** Pings the members in rounds. */
  readonly prober: Prober;
  /** Asks their fences in rounds. */
  readonly fleet: Fleet;
  /** These two are for single questions. */
  readonly pinger: Pinger;
  askAdmin(address: string): Promise<AdminAnswer>;
  /** Asks the members and their fences again, before a step. Ends within a bound and never rejects. */
  refresh(): Promise<void>;
}

interface ProbesOptions extends Pick<FenceEvidence, 'targets' | 'pingTargets' | 'firstObjector'> {
  readonly pace: Pace;
  stage(): Stage;
  stageSinceMs(): number;
  /** The transport that the app used before the fence restarted. */
  readonly transportBefore: RingMemory['transport'];
}

/** Starts nothing. */
export function createProbes(
  fence: FenceParts,
  { pace, stage, stageSinceMs, targets, pingTargets, firstObjector, transportBefore }: ProbesOptions,
): Probes {
  const { context, ring } = fence;
  const { intervalMs, quota, keptMs, canWait } = pace;
  const onNews = (): void => fence.rest.noteNews();
  const { clock, network, adminPort, isPod } = fence.env;
  const { mode, encryption } = fence.config;
  const pinger = createPinger({
    config: {
      mode,
      encryption,
      get labelModes() {
        return fence.labelModes;
      },
    },
    context,
    streams: fence.tls.streams,
    clock,
    network,
    counterBuffers: () => fence.counterBuffers(),
    transportBefore,
  });
  const askAdmin = createAdminAsker({ network, port: adminPort, clock });
  // A fence with another transport, other keys or other certificates may get another answer from the same member.
  const manner = JSON.stringify([fence.config.streams.transport, encryption, fence.config.tls]);
  const share = ring.answers.recent(manner, () => SHARED_PART * intervalMs());
  const prober = createProber({
    clock,
    intervalMs,
    quota,
    canWait,
    onNews,
    targets: pingTargets,
    isGone({ name }) {
      const state = name === undefined ? undefined : fence.inspection.gossip?.stateOf(name);
      return state === 'dead' || state === 'left';
    },
    pinger,
    share,
    onOwn(address) {
      const bytes = parseAddress(address);
      if (bytes !== undefined) context.peers.learn(bytes, 'own', context.now());
    },
  });
  const fleet = createFleet({
    clock,
    intervalMs,
    quota,
    canWait,
    onNews,
    keptMs,
    firstObjector,
    stage,
    stageSinceMs,
    ask: askAdmin,
    leader: ring.leader,
    // A running app is suspected while its frames wait for a port that a NetworkPolicy blocks, and at the install nobody could answer anyway.
    isHurried: () => fence.env.foundRunning === true && ring.leader.isNew(),
    share,
    shareFresh: ring.answers.recent(manner, () => Math.min(RECHECK.freshMs, clock.now() - stageSinceMs())),
    ring: () => fence.config,
    targets: () => (adminPort === 0 ? [] : targets()),
    admits: (address) => adminPort !== 0 && (context.admission().admits(address) || isPod?.(address) === true),
  });
  const refresh = async (): Promise<void> => {
    pace.noteRequest();
    onNews();
    await Promise.all([fleet.refresh(), prober.refresh()]);
  };
  return { prober, fleet, pinger, askAdmin, refresh };
}

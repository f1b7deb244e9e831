/** The periodic questions of one fence to the other members: labelled pings, and requests to their fences' admin APIs. */

import type { Stage } from '../../core/policy/stage.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import { impossible, type StageBounds, stageAbove } from '../adoption/stage-guard.ts';
import type { RingMemory } from '../adoption/state-file.ts';
import { type AdminAnswer, createAdminAsker, createFleet, type Fleet } from '../probe/fleet.ts';
import { createPinger } from '../probe/ping.ts';
import { createProber, type Pinger, type Prober } from '../probe/prober.ts';
import type { FenceEvidence } from './evidence.ts';
import type { FenceParts } from './parts.ts';

/** While no higher stage is possible, no step waits for the members' answers, and they are asked this many times less often. */
const NO_STEP_FACTOR = 6;

/** Members that are asked within one `probeInterval`. Every fence asks every member, so a larger ring takes longer instead of more CPU. */
const MEMBERS_PER_INTERVAL = 1_000;

/** How old a shared answer may be, as a part of the interval. It is less than the whole, so that the fence whose turn comes next asks again. */
const SHARED_PART = 0.8;

/** How often a fence at `stage` asks each of `members`, ms. `bounds` are the stages that it can be at. */
export function askIntervalMs(probeIntervalMs: number, stage: Stage, bounds: StageBounds, members = 0): number {
  const next = stageAbove(stage);
  const hasStep = next !== undefined && impossible(next, bounds) === undefined;
  return probeIntervalMs * Math.max(hasStep ? 1 : NO_STEP_FACTOR, members / MEMBERS_PER_INTERVAL);
}

export interface Probes {
  /** Pings the members at each interval. */
  readonly prober: Prober;
  /** Asks their fences at each interval. */
  readonly fleet: Fleet;
  /** These two are for single questions. */
  readonly pinger: Pinger;
  askAdmin(address: string): Promise<AdminAnswer>;
}

interface ProbesOptions extends Pick<FenceEvidence, 'targets' | 'pingTargets'> {
  intervalMs(): number;
  /** The transport that the app used before the fence restarted. */
  readonly transportBefore: RingMemory['transport'];
}

/** Starts nothing. */
export function createProbes(
  fence: FenceParts,
  { intervalMs, targets, pingTargets, transportBefore }: ProbesOptions,
): Probes {
  const { context, ring } = fence;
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
  const askAdmin = createAdminAsker({ network, port: adminPort });
  // A fence with another transport, other keys or other certificates may get another answer from the same member.
  const manner = JSON.stringify([fence.config.streams.transport, encryption, fence.config.tls]);
  const share = ring.answers.recent(manner, () => SHARED_PART * intervalMs());
  const prober = createProber({
    clock,
    intervalMs,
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
    ask: askAdmin,
    leader: ring.leader,
    // A running app is suspected while its frames wait for a port that a NetworkPolicy blocks, and at the install nobody could answer anyway.
    isHurried: () => fence.env.foundRunning === true && ring.leader.isNew(),
    share,
    ring: () => fence.config,
    targets: () => (adminPort === 0 ? [] : targets()),
    admits: (address) => adminPort !== 0 && (context.admission().admits(address) || isPod?.(address) === true),
  });
  return { prober, fleet, pinger, askAdmin };
}

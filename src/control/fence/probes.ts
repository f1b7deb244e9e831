/** One fence's periodic probes of the other members: labelled pings, and requests to their fences' admin APIs. */

import type { Stage } from '../../core/policy/stage.ts';
import { parseAddress } from '../../core/protocol/address.ts';
import type { RingMemory } from '../adoption/state-format.ts';
import { type AdminAnswer, createAdminClient, createFleet, type Fleet, RECHECK } from '../probe/fleet.ts';
import { createPinger } from '../probe/ping.ts';
import { createProber, type Pinger, type Prober } from '../probe/prober.ts';
import { createBroadcastRelay } from './broadcast-relay.ts';
import type { FenceEvidence } from './evidence.ts';
import type { OwnAddresses } from './own-addresses.ts';
import type { Pace } from './pace.ts';
import type { FenceParts } from './parts.ts';

/**
 * The fences of a ring in one process share their probe responses. This is the maximum age of a shared response, as a
 * fraction of the probe interval. It is below 1, so that the first fence to probe the member in the next interval sends
 * a new request.
 */
const SHARED_MAX_AGE_FRACTION = 0.8;

export interface Probes {
  /** Pings the members in rounds. */
  readonly prober: Prober;
  /** Periodically queries the admin APIs of the other members' fences. */
  readonly fleet: Fleet;
  /** `pinger` and `queryAdmin` are for one-off probes. */
  readonly pinger: Pinger;
  queryAdmin(address: string): Promise<AdminAnswer>;
  /** Probes the members and their fences again, before a stage change. Has a timeout and never rejects. */
  refresh(): Promise<void>;
}

interface ProbesOptions extends Pick<FenceEvidence, 'targets' | 'pingTargets' | 'firstBlocker'> {
  readonly pace: Pace;
  readonly own: OwnAddresses;
  stage(): Stage;
  stageSinceMs(): number;
  /** Receives every response of another fence, before the code that sent the query does. */
  onAnswer(answer: AdminAnswer): Promise<void>;
  /** The transport that the app used before the fence restarted. */
  readonly transportBefore: RingMemory['transport'];
}

export function createProbes(
  parts: Pick<
    FenceParts,
    'ring' | 'env' | 'tls' | 'settings' | 'labels' | 'inspection' | 'context' | 'counterBuffers' | 'rest' | 'proofs'
  >,
  { pace, own, stage, stageSinceMs, targets, pingTargets, firstBlocker, onAnswer, transportBefore }: ProbesOptions,
): Probes {
  const { context, ring, settings } = parts;
  const { intervalMs, quota, responseTtlMs, canPostponeRound } = pace;
  const onNews = (): void => parts.rest.noteChange();
  const { clock, network, adminPort, commandToken, isPod } = parts.env;
  const { mode, encryption } = settings.current;
  const localAppAddress = (): string | undefined => {
    const advertised = parts.inspection.gossip?.appAddress();
    return advertised !== undefined && own.has(advertised) ? advertised : undefined;
  };
  const pinger = createPinger({
    config: {
      mode,
      encryption,
      get labelModes() {
        return parts.labels.current;
      },
    },
    context,
    streams: parts.tls.streams,
    clock,
    network,
    counterBuffers: parts.counterBuffers,
    transportBefore,
    onBroadcasts: createBroadcastRelay({ mode, context, network, proofs: parts.proofs, localAppAddress }),
  });
  const adminClient = createAdminClient({ network, port: adminPort, clock, writeToken: commandToken });
  const queryAdmin = async (address: string): Promise<AdminAnswer> => {
    const answer = await adminClient(address);
    await onAnswer(answer);
    return answer;
  };
  // A fence with a different transport, keys or certificates may get a different response from the same member, so
  // those are part of the cache key.
  const settingsKey = JSON.stringify([settings.current.streams.transport, encryption, settings.current.tls]);
  const share = ring.answers.recent(settingsKey, () => SHARED_MAX_AGE_FRACTION * intervalMs());
  const prober = createProber({
    clock,
    intervalMs,
    quota,
    canPostponeRound,
    onChange: onNews,
    targets: pingTargets,
    isGone({ name }) {
      const state = name === undefined ? undefined : parts.inspection.gossip?.stateOf(name);
      return state === 'dead' || state === 'left';
    },
    pinger,
    share,
    onOwnLabel(address) {
      const bytes = parseAddress(address);
      if (bytes !== undefined) context.peers.learn(bytes, 'own', context.now());
    },
  });
  const fleet = createFleet({
    clock,
    intervalMs,
    quota,
    canPostponeRound,
    onChange: onNews,
    responseTtlMs,
    firstBlocker,
    stage,
    stageSinceMs,
    ask: queryAdmin,
    leader: ring.leader,
    // Whether a starting fence uses the short timeout when it asks other fences for their stages. The fence buffers the
    // app's frames until they respond. If a NetworkPolicy blocks the admin port, that lasts until the timeout, and the
    // other members start to suspect an app that was already running. So use the short timeout for such an app right
    // after Ringfence is installed, when no other fence can respond anyway.
    isHurried: () => parts.env.foundRunning === true && ring.leader.isNew(),
    mayHaveOtherFences: () =>
      settings.current.cidrs.length > 0 ||
      targets().some(({ listed, address }) => listed && ring.leader.fencesAt(address) === undefined),
    share,
    shareFresh: ring.answers.recent(settingsKey, () => Math.min(RECHECK.freshMs, clock.now() - stageSinceMs())),
    ring: () => settings.current,
    targets: () => (adminPort === 0 ? [] : targets()),
    admits: (address) => adminPort !== 0 && (context.admission().admits(address) || isPod?.(address) === true),
  });
  const refresh = async (): Promise<void> => {
    pace.noteRequest();
    onNews();
    await Promise.all([fleet.refresh(), prober.refresh()]);
  };
  return { prober, fleet, pinger, queryAdmin, refresh };
}

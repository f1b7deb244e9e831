/** The gateway state that the admin API shows in addition to the fences: the pods and the health of the watches. */

import type { GatewayState, LocalPodState } from '../../control/telemetry/gateway-state.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import { ringIdOf } from '../../inputs/config/resolve.ts';
import type { ReleasePods } from '../../inputs/kubernetes/release-pods.ts';
import type { Watch } from '../../inputs/kubernetes/watch.ts';
import type { Gateway } from './gateway.ts';
import type { LocalPod } from './guard/pod-reconciler.ts';
import { qualifiedName } from './members/survey.ts';
import type { PodIndex } from './watch/pod-index.ts';

interface ViewOptions
  extends Pick<GatewayState, 'node' | 'namespace' | 'whyUnconfined' | 'isOff' | 'cluster' | 'leaderContactMs'> {
  readonly gateway: Pick<Gateway, 'pods' | 'unfencedPorts' | 'isRetired'>;
  readonly podIndex: Pick<PodIndex, 'hasSynced' | 'doubts' | 'peerText' | 'podAt' | 'podsOf'>;
  /** Describes the pod at an address, for pods that the gateway has not selected for fencing (unselected-pods.ts). */
  readonly unselectedAt?: (address: string) => string | undefined;
  readonly releasePods?: ReleasePods;
  readonly hasSelector?: boolean;
  /** All watches of the API server. */
  readonly watches: readonly Pick<Watch<unknown>, 'lastAnswerMs' | 'problem'>[];
}

export function createGatewayView(options: ViewOptions): GatewayState {
  const { gateway, podIndex, unselectedAt, releasePods, hasSelector = false, watches } = options;
  return {
    node: escapeText(options.node),
    namespace: options.namespace,
    whyUnconfined: options.whyUnconfined,
    pods: () => gateway.pods().map(podState),
    addressesOf: (fence) =>
      gateway.pods().find(({ plan }) => plan.fences.some(({ name }) => name === fence))?.pod.addresses ?? [],
    unfencedPorts: () =>
      gateway.unfencedPorts().map((one) => ({
        ...one,
        ring: ringIdOf({ cluster: one.ring }),
        pod: escapeText(one.pod, TEXT_MAX_BYTES),
      })),
    apiServer() {
      const problem = watches.map((watch) => watch.problem()).find((why) => why !== undefined);
      return {
        isKnown: podIndex.hasSynced(),
        lastAnswerMs: Math.min(...watches.map((watch) => watch.lastAnswerMs())),
        problem: problem === undefined ? undefined : escapeText(problem, TEXT_MAX_BYTES),
      };
    },
    isRetired: gateway.isRetired,
    isOff: options.isOff,
    cluster: options.cluster,
    leaderContactMs: options.leaderContactMs,
    doubts: () => new Map([...podIndex.doubts()].map(([cluster, doubt]) => [ringIdOf({ cluster }), doubt])),
    // Looking up a pod that the gateway has not selected takes a request to the API server. Anyone can make a fence
    // reject traffic, so do not look up the senders of rejected traffic. For those senders, `about.unlisted` is always
    // defined. Look up only the members that block a stage change.
    peerText: (about) =>
      podIndex.peerText(about) ?? (about.unlisted === undefined ? unselectedAt?.(about.peer.address) : undefined),
    releasePodsAt: (ring, addresses) => releasePods?.at(addresses, podIndex.podsOf(ring)) ?? [],
    hasSelector,
    podAt: podIndex.podAt,
    podsOf: podIndex.podsOf,
  };
}

const TEXT_MAX_BYTES = 500;

function podState({ pod, plan, pendingSettings, isPortTaken, why, otherPorts }: LocalPod): LocalPodState {
  const expectsFence = plan.fences.length > 0 && !isPortTaken;
  const state = why === undefined ? 'fenced' : expectsFence ? 'waiting' : 'alone';
  // A pod keeps its fence when its settings become invalid. Its state then stays `fenced`, so list the error in
  // `faults`.
  const misconfiguration = state === 'fenced' && plan.skipped !== undefined ? [plan.skipped.why] : [];
  return {
    name: escapeText(qualifiedName(pod), TEXT_MAX_BYTES),
    state,
    rings: (plan.rings ?? []).map(ringIdOf),
    why: why === undefined ? undefined : escapeText(why, TEXT_MAX_BYTES),
    faults: [...misconfiguration, ...(pendingSettings === undefined ? [] : [pendingSettings]), ...plan.warnings].map(
      (fault) => escapeText(fault, TEXT_MAX_BYTES),
    ),
    ...(otherPorts && { otherPorts: { ...otherPorts, ring: ringIdOf({ cluster: otherPorts.ring }) } }),
  };
}

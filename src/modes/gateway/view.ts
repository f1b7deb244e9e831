/** What the admin API shows of a gateway besides its fences: its pods, and the state of its watches. */

import type { GatewayState, LocalPodState } from '../../control/telemetry/gateway-state.ts';
import { escapeText } from '../../core/protocol/codec/text.ts';
import type { Watch } from '../../inputs/kubernetes/watch.ts';
import type { Gateway } from './gateway.ts';
import type { PodIndex } from './pod-index.ts';
import type { LocalPod } from './pod-keeper.ts';
import { nameOf } from './survey.ts';

interface ViewOptions {
  readonly node: string;
  readonly gateway: Pick<Gateway, 'pods' | 'unfencedPorts'>;
  readonly podIndex: Pick<PodIndex, 'isKnown' | 'doubts' | 'peerText' | 'podAt' | 'podsOf'>;
  readonly cluster: GatewayState['cluster'];
  /** As `createUnselectedPods` returns it. */
  readonly unselectedAt?: (address: string) => string | undefined;
  /** All watches of the API server. */
  readonly watches: readonly Pick<Watch<unknown>, 'lastAnswerMs' | 'problem'>[];
}

export function createGatewayView({
  node,
  gateway,
  podIndex,
  cluster,
  unselectedAt,
  watches,
}: ViewOptions): GatewayState {
  return {
    node: escapeText(node),
    pods: () => gateway.pods().map(podState),
    addressesOf: (fence) =>
      gateway.pods().find(({ plan }) => plan.fences.some(({ name }) => name === fence))?.pod.addresses ?? [],
    unfencedPorts: () =>
      gateway.unfencedPorts().map((one) => ({
        ...one,
        ring: showCluster(one.ring),
        pod: escapeText(one.pod, WORDS_BYTES),
      })),
    apiServer() {
      const problem = watches.map((watch) => watch.problem()).find((why) => why !== undefined);
      return {
        isKnown: podIndex.isKnown(),
        lastAnswerMs: Math.min(...watches.map((watch) => watch.lastAnswerMs())),
        problem: problem === undefined ? undefined : escapeText(problem, WORDS_BYTES),
      };
    },
    cluster,
    doubts: () => new Map([...podIndex.doubts()].map(([cluster, doubt]) => [showCluster(cluster), doubt])),
    // Rejections say whether their peer is listed, and anybody can cause one. So only the members that block a step are looked up.
    peerText: (about) =>
      podIndex.peerText(about) ?? (about.unlisted === undefined ? unselectedAt?.(about.peer.address) : undefined),
    podAt: podIndex.podAt,
    podsOf: podIndex.podsOf,
  };
}

/** How much is shown of a reason. */
const WORDS_BYTES = 500;

function showCluster(cluster: string): string {
  return escapeText(cluster, Buffer.byteLength(cluster));
}

function podState({ pod, plan, waits, isPortTaken, why }: LocalPod): LocalPodState {
  const expectsFence = plan.fences.length > 0 && !isPortTaken;
  const state = why === undefined ? 'fenced' : expectsFence ? 'waiting' : 'alone';
  // A pod that has a fence keeps it when its settings become wrong.
  const mistake = state === 'fenced' && plan.alone !== undefined ? [plan.alone.why] : [];
  return {
    name: escapeText(nameOf(pod), WORDS_BYTES),
    state,
    rings: (plan.rings ?? []).map(({ cluster }) => showCluster(cluster)),
    why: why === undefined ? undefined : escapeText(why, WORDS_BYTES),
    faults: [...mistake, ...(waits === undefined ? [] : [waits]), ...plan.warnings].map((fault) =>
      escapeText(fault, WORDS_BYTES),
    ),
  };
}

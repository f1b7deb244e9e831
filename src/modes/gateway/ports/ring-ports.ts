/**
 * Decides which ports a pod's fences intercept besides their own. The nftables rules recognise an outbound connection
 * by its destination port, so they must cover the gossip port of every pod in the ring. No I/O.
 */

import { memoize } from '../../../base/process/memoize.ts';
import { PEER_PORTS_MAX, type RefusedPort, type RingPorts } from '../../../core/gossip/other-ports.ts';
import { likelyGossipPorts } from '../../../inputs/kubernetes/gossip-ports.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { Ports } from '../../../proxy/transparent/kernel/ports.ts';
import type { Membership } from '../members/membership.ts';

/**
 * Intercepting a port blocks the app's connections to every other service on that port. Ports below this number, such
 * as those of DNS and HTTPS, are never taken from a pod, so that one wrong annotation cannot break a whole ring's apps.
 */
const RING_PORT_MIN = 1_024;

export interface PodWithPorts {
  readonly pod: Pick<Pod, 'namespace' | 'running'>;
  readonly rings: readonly Pick<Membership, 'cluster' | 'port'>[] | undefined;
}

/** What the API server says about the ports that concern one local pod. */
export interface ListedPorts {
  /** The gossip ports of each of the pod's rings, keyed by ring name. */
  readonly byRing: ReadonlyMap<string, readonly number[]>;
  /**
   * The ports on which the pod serves something other than gossip. Its replicas connect to each other on these ports,
   * so intercepting one would break the app.
   */
  readonly appPorts: readonly number[];
}

/** `podsByRing` holds the pods of all nodes. Its arrays are cached by identity. */
export function listPorts(
  pod: Pod,
  rings: PodWithPorts['rings'],
  podsByRing: ReadonlyMap<string, readonly PodWithPorts[]>,
): ListedPorts {
  const byRing = new Map<string, readonly number[]>();
  for (const { cluster } of rings ?? [])
    byRing.set(cluster, portsOfRing(cluster, podsByRing.get(cluster) ?? [], pod.namespace));
  const gossipPorts = likelyGossipPorts(pod).map(({ port }) => port);
  const declared = pod.containers.flatMap(({ ports }) => ports.map(({ port }) => port));
  const appPorts = [...declared.filter((port) => !gossipPorts.includes(port)), ...(pod.httpPorts ?? [])];
  return { byRing, appPorts };
}

/**
 * A pod counts before it runs, so that its port is intercepted by the time it joins. However, a pod in any namespace
 * can claim to be in the ring. So another namespace counts only while one of the ring's pods runs there.
 */
function portsOfRing(ring: string, pods: readonly PodWithPorts[], ownNamespace: string): readonly number[] {
  const ports = new Set<number>();
  for (const [namespace, { hasRunningPod, memberships }] of byNamespace(pods)) {
    if (namespace !== ownNamespace && !hasRunningPod) continue;
    for (const { cluster, port } of memberships.values()) if (cluster === ring) ports.add(port);
  }
  return [...ports].sort((a, b) => a - b);
}

interface NamespaceSummary {
  hasRunningPod: boolean;
  /** Each pair of a ring and a port appears once. */
  readonly memberships: Map<string, Pick<Membership, 'cluster' | 'port'>>;
}

const byNamespace = memoize((pods: readonly PodWithPorts[]): ReadonlyMap<string, NamespaceSummary> => {
  const summaries = new Map<string, NamespaceSummary>();
  for (const { pod, rings = [] } of pods) {
    const summary = summaries.get(pod.namespace) ?? { hasRunningPod: false, memberships: new Map() };
    summaries.set(pod.namespace, summary);
    summary.hasRunningPod ||= pod.running;
    for (const ring of rings) summary.memberships.set(`${ring.port} ${ring.cluster}`, ring);
  }
  return summaries;
});

/** One fence of the pod. */
export interface PortRequest extends Ports {
  readonly ring: string;
  /** The ports on which the ring's pods gossip now. */
  readonly listed: readonly number[];
  /** The ports that the ring used before and that the app may still dial, most recent first. */
  readonly former: readonly number[];
  /** The ring ports in the installed rules. */
  readonly intercepted: readonly number[];
}

interface Allocation {
  readonly request: PortRequest;
  readonly intercepted: number[];
  readonly refused: RefusedPort[];
}

/**
 * Returns the ring ports of each fence. A port belongs to at most one fence. A listed port that is already intercepted
 * is never displaced, and a former port gives way to any listed port.
 */
export function allocateRingPorts(requests: readonly PortRequest[], appPorts: readonly number[]): readonly RingPorts[] {
  const ringAt = new Map<number, string>();
  for (const { ring, port, peerPorts } of requests) for (const one of [port, ...peerPorts]) ringAt.set(one, ring);

  const claim = ({ request, intercepted }: Allocation, port: number): RefusedPort | undefined => {
    const otherRing = ringAt.get(port);
    if (otherRing === request.ring) return undefined;
    if (otherRing !== undefined) return { port, cause: 'other_ring', otherRing };
    if (requests.some(({ proxyPort }) => proxyPort === port)) return { port, cause: 'proxy_port' };
    if (appPorts.includes(port)) return { port, cause: 'app_port' };
    if (port < RING_PORT_MIN) return { port, cause: 'well_known' };
    if (request.peerPorts.length + intercepted.length >= PEER_PORTS_MAX) return { port, cause: 'limit' };
    ringAt.set(port, request.ring);
    intercepted.push(port);
    return undefined;
  };

  const allocations = requests.map((request): Allocation => ({ request, intercepted: [], refused: [] }));
  for (const allocation of allocations) {
    const { listed, intercepted } = allocation.request;
    for (const port of listed) if (intercepted.includes(port)) claim(allocation, port);
  }
  for (const allocation of allocations) {
    for (const port of allocation.request.listed) {
      const refusal = claim(allocation, port);
      if (refusal !== undefined) allocation.refused.push(refusal);
    }
  }
  for (const allocation of allocations) for (const port of allocation.request.former) claim(allocation, port);
  return allocations.map(({ intercepted, refused }) => ({ intercepted: intercepted.sort((a, b) => a - b), refused }));
}

/**
 * Handles joins through the ClusterIP of a Service. The destination of such a connection is unpredictable: after a
 * power cut, a Service's endpoints are stale and may be another ring's pods. The fence therefore picks one of the
 * ring's pods itself, and treats the stream as if the app had dialled that pod.
 *
 * At `observe`, the connection still goes to the ClusterIP. At `accept` or higher, the fence prefers a ready pod, and
 * tries up to two more pods if the chosen address was reassigned. Only TCP is redirected: UDP to a ClusterIP that is
 * not on the allowlist is rejected as `peer_not_admitted`.
 *
 * A gateway that starts without the API server uses the Services that the previous gateway stored in the pod file.
 *
 * The choice ignores the Service's session affinity and traffic policy. If the API server lists a pod's old address,
 * and the fence knows no member there, the join can still reach another ring.
 */
import { formatEndpoint } from '../protocol/address.ts';
import { escapeText } from '../protocol/codec/text.ts';

export interface PodEndpoint {
  readonly address: string;
  readonly port: number;
}

/** One ClusterIP and TCP port of a Service that forwards to the gossip port of one ring's pods. Plain data. */
export interface RingService {
  /** The namespace and name, such as "default/tempo-gossip". */
  readonly name: string;
  readonly address: string;
  readonly port: number;
  /** The possible destinations. Never empty. */
  readonly pods: readonly PodEndpoint[];
}

/**
 * Picks the pod that receives a connection to the Service: the first pod for which `isFit` is true. `start` says where
 * in the list the search begins, for example 0.5 for halfway. If no pod fits, the function returns one anyway, so that
 * the policy rejects the stream with a reason. It never picks the fence's own pod, whose address is `own`. Returns
 * undefined if there is no other pod.
 */
export function choosePod(
  { pods }: RingService,
  own: string,
  start: number,
  isFit: (pod: PodEndpoint) => boolean,
): PodEndpoint | undefined {
  const others = pods.filter(({ address }) => address !== own);
  const first = Math.floor(start * others.length);
  const inTurn = [...others.slice(first), ...others.slice(0, first)];
  return inTurn.find(isFit) ?? inTurn[0];
}

/**
 * Returns a one-line, escaped warning about the Services that bypass the fence, or an empty list if there are none. The
 * nftables rules redirect only connections to `port` and `peerPorts`, so a join through a Service on any other port
 * bypasses the fence.
 */
export function unfencedServicesNote(
  services: readonly RingService[],
  port: number,
  peerPorts: readonly number[],
): string[] {
  const unfenced = services.filter((service) => service.port !== port && !peerPorts.includes(service.port));
  const [first] = unfenced;
  if (first === undefined) return [];
  const more = unfenced.length > 1 ? ` and ${unfenced.length - 1} more` : '';
  return [
    `a join through the Service ${escapeText(first.name)} ${formatEndpoint(first)}${more} bypasses the fence. Such a join gets no cluster label, so rings can merge. Change the Service's port to ${port}, or add ${first.port} to transparent.peerPorts if the app uses that port for nothing else.`,
  ];
}

/**
 * Joins through the ClusterIP of a Service. Nobody can tell where the cluster's network routes such a connection: after a power cut a
 * Service's endpoints are stale, and may be another ring's pods. So the fence picks one of the ring's pods itself, and treats the stream as
 * one that the app sent there.
 */
import { formatEndpoint } from '../protocol/address.ts';
import { escapeText } from '../protocol/codec/text.ts';

export interface PodEndpoint {
  readonly address: string;
  readonly port: number;
}

/** One ClusterIP and TCP port of a Service that leads to the gossip port of one ring's pods. Structured-clone safe. */
export interface RingService {
  /** "default/tempo-gossip". */
  readonly name: string;
  readonly address: string;
  readonly port: number;
  /** Where a connection may go; at least one. */
  readonly pods: readonly PodEndpoint[];
}

/**
 * Picks the pod for one connection: the first one that `isFit`, beginning at the share `start` (0 to 1) of the list. If none is fit it picks one all the
 * same, so that the stream is judged and its rejection has a reason. Undefined if the only pod is the one that dials, at the address `own`.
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

/** One line, escaped, about the Services whose port the kernel rules do not bring to the fence. Empty when there are none. */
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
    `a join through the Service ${escapeText(first.name)} ${formatEndpoint(first)}${more} bypasses the fence, so it gets no cluster label, and rings can merge through it. Change the Service's port to ${port}, or add ${first.port} to transparent.peerPorts if the app uses that port for nothing else.`,
  ];
}

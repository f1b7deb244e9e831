/** Builds the port sets and counter names for the fences in one network namespace, in nft syntax. */
import { portSet } from '../hold/rule-parts.ts';

export interface Ports {
  readonly port: number;
  /** Other ports that peers gossip on. The rules intercept outbound TCP and UDP to these ports. */
  readonly peerPorts: readonly number[];
  readonly proxyPort: number;
}

export const TCP_OR_UDP = 'meta l4proto { tcp, udp }';

/** The ports that the apps gossip on. */
export function ownPorts(fences: readonly Ports[]): string {
  return portSet(fences.map(({ port }) => port));
}

/** The ports that the apps and their peers gossip on. */
export function allGossipPorts(fences: readonly Ports[]): string {
  return portSet(fences.flatMap(({ port, peerPorts }) => [port, ...peerPorts]));
}

/** The ports that the apps and their fences listen on. */
export function listeningPorts(fences: readonly Ports[]): string {
  return portSet(fences.flatMap(({ port, proxyPort }) => [port, proxyPort]));
}

/** The name of the counter for packets that the kernel dropped because `fence` did not receive them. */
export function counterOf(fences: readonly Ports[], fence: Ports, direction: 'in' | 'out'): string {
  return fences.length === 1 ? `bypass_${direction}` : `bypass_${direction}_${fence.port}`;
}

export function countAndDrop(fences: readonly Ports[], fence: Ports, direction: 'in' | 'out'): string {
  return `counter name ${counterOf(fences, fence, direction)} drop`;
}

/**
 * A gateway also intercepts the ports on which the ring's other pods gossip. These "ring ports" change while the fences
 * run, so the rules record them separately from their signature.
 */
import { PEER_PORTS_MAX } from '../../../core/gossip/other-ports.ts';
import type { Ports } from './ports.ts';

export interface PortsWithRing extends Ports {
  /** The rules intercept these ports in the same way as `peerPorts`. */
  readonly ringPorts?: readonly number[];
}

/** The ring ports of each fence that has any, keyed by the fence's own port. */
export type RingPortsByFence = ReadonlyMap<number, readonly number[]>;

export function ringPortsByFence(fences: readonly PortsWithRing[]): RingPortsByFence {
  const byFence = new Map<number, readonly number[]>();
  for (const { port, ringPorts = [] } of fences) if (ringPorts.length > 0) byFence.set(port, ringPorts);
  return byFence;
}

/** Returns no-op rules whose comments record the ring ports. A comment is limited to 128 characters. */
export function ringPortComments(fences: readonly PortsWithRing[]): readonly string[] {
  return [...ringPortsByFence(fences)].map(
    ([port, ports]) => `return comment "ring ports of ${port}: ${ports.join()}"`,
  );
}

/** Reads the comments of `ringPortComments` from the output of `nft list ruleset`. */
export function installedRingPorts(ruleset: string): RingPortsByFence {
  const byFence = new Map<number, readonly number[]>();
  for (const [, port, ports = ''] of ruleset.matchAll(/"ring ports of (\d{1,5}): (\d{1,5}(?:,\d{1,5})*)"/g))
    byFence.set(Number(port), ports.split(',').map(Number));
  return byFence;
}

/** Adds the installed ring ports to the fences. Skips ports that are already in use, and ports beyond the limit. */
export function withInstalledRingPorts<Fence extends PortsWithRing>(
  fences: readonly Fence[],
  installed: RingPortsByFence,
): readonly Fence[] {
  const inUse = fences.flatMap(({ port, proxyPort, peerPorts, ringPorts = [] }) => [
    port,
    proxyPort,
    ...peerPorts,
    ...ringPorts,
  ]);
  return fences.map((fence) => {
    const kept = (installed.get(fence.port) ?? []).filter((port) => !inUse.includes(port));
    const ringPorts = [...(fence.ringPorts ?? []), ...kept].slice(0, PEER_PORTS_MAX - fence.peerPorts.length);
    return { ...fence, ringPorts };
  });
}

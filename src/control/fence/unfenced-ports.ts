/** Finds the gossip that bypasses a fence because of its port, both at this fence and at its peers' fences. */

import { advertisedPortText } from '../../core/gossip/advertised-port.ts';
import { isAliveOrSuspect } from '../../core/gossip/members.ts';
import { NO_RING_PORTS, otherPortsText, refusedPortsNote } from '../../core/gossip/other-ports.ts';
import { unfencedServicesNote } from '../../core/policy/ring-services.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { bypassOf, type FenceState } from './state.ts';

/** Returns the destination ports on which the fence intercepts the app's connections. Empty in listen mode. */
export function interceptedPorts({ config: { mode }, env }: Pick<FenceState, 'config' | 'env'>): readonly number[] {
  if (mode.kind !== 'transparent') return [];
  return [mode.port, ...mode.peerPorts, ...(env.ringPorts?.().intercepted ?? [])];
}

/** Returns the listed addresses that gossip does not know yet, and whose listed port the fence does not intercept. */
export function listedOnUnfencedPorts(
  fence: Pick<FenceState, 'config' | 'env'>,
  evidence: readonly Evidence[],
): readonly Evidence[] {
  const intercepted = interceptedPorts(fence);
  if (intercepted.length === 0) return [];
  return evidence.filter(({ name, listed, port }) => listed && name === undefined && !intercepted.includes(port));
}

/**
 * Returns notes about the ports on which gossip bypasses the fence. Each note says how to fix the problem. The notes
 * cover the app's own port, and the ports of the members and Services that the app dials. Empty if there is no such
 * port.
 */
export function otherPortsNote(fence: FenceState): string[] {
  const { config, context, inspection, adoption, env } = fence;
  const { mode } = config;
  if (mode.kind !== 'transparent') {
    const bypass = bypassOf(fence);
    return bypass === undefined ? [] : [advertisedPortText(bypass)];
  }
  const { intercepted, refused } = env.ringPorts?.() ?? NO_RING_PORTS;
  const inGossip = inspection.gossip?.onOtherPorts(context.now()) ?? [];
  const listed = listedOnUnfencedPorts(fence, adoption.evidence.evidence()).filter(({ address }) =>
    inGossip.every((member) => member.address !== address),
  );
  const members = [...inGossip, ...listed].filter(({ port }) => refused.every((one) => one.port !== port));
  return [
    ...refusedPortsNote(refused),
    ...(members.length > 0 ? [otherPortsText(members, mode.peerPorts)] : []),
    ...unfencedServicesNote(context.admission().services, mode.port, [...mode.peerPorts, ...intercepted]),
  ];
}

/**
 * Returns the intercepted ports if only a user can change them. Undefined in listen mode, and at a gateway, which
 * follows the ports of the ring's pods and reports those that it cannot intercept.
 */
export function fixedPortsOf(fence: Pick<FenceState, 'config' | 'env'>): readonly number[] | undefined {
  const isFixed = fence.config.mode.kind === 'transparent' && fence.env.ringPorts === undefined;
  return isFixed ? interceptedPorts(fence) : undefined;
}

/**
 * Whether the fence's port is unused, and nothing shows that it is the right one. Always false at a gateway, which
 * reads the pod's sockets instead (gateway/ports/moved-port.ts).
 */
export function isPortUnconfirmed(fence: FenceState): boolean {
  const { unusedPort, own } = fence.adoption;
  return fixedPortsOf(fence) !== undefined && unusedPort.isUnused() && !unusedPort.isRingPort(own.port);
}

/** Two members with fences. The sender's fence does not intercept the receiver's port. Names are not escaped. */
export interface MissedPort {
  readonly sender: string;
  readonly receiver: string;
  readonly port: number;
  /** The address of whichever of the two is not this fence's app. */
  readonly peerAddress: string;
}

/** Returns the pairs of the fence's app and a peer between which connections lack the cluster label. */
export function missedPortsOf(fence: FenceState): readonly MissedPort[] {
  const { gossip } = fence.inspection;
  const { evidence, own } = fence.adoption;
  const app = gossip?.member(gossip.app() ?? '');
  if (app === undefined) return [];
  const ownPorts = fence.labelModes.sends === 'own' ? undefined : fixedPortsOf(fence);
  const missed: MissedPort[] = [];
  for (const row of evidence.evidence()) {
    const { name, address: peerAddress, port, fence: peerFence } = row;
    if (name === undefined || peerFence?.outcome !== 'fence' || own.has(peerAddress)) continue;
    if (row.unlabelled !== undefined && row.state !== 'left' && peerFence.ports?.includes(app.port) === false)
      missed.push({ sender: name, receiver: app.name, port: app.port, peerAddress });
    if (isAliveOrSuspect(row) && ownPorts?.includes(port) === false)
      missed.push({ sender: app.name, receiver: name, port, peerAddress });
  }
  return missed;
}

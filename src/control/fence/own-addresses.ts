/** Which addresses are ours: those of this network namespace, and where the app and its fence listen. */

import { networkInterfaces } from 'node:os';
import type { IsLocal } from '../../core/gossip/members.ts';
import type { ListenMode, TransparentMode } from '../../inputs/config/resolve.ts';
import { createLocalAddresses, isWildcard } from '../../proxy/addresses.ts';
import type { Network } from '../../proxy/network.ts';

export interface OwnAddresses {
  /** `address` as formatAddress writes it. */
  has(address: string): boolean;
  /** The gossip port that the app is known by. */
  readonly port: number;
}

/** `now`: a clock, ms. The addresses of the interfaces are read again now and then, and only when asked for. */
export function createOwnAddresses(
  mode: ListenMode | TransparentMode,
  network: Network,
  now: () => number,
): OwnAddresses {
  const local = createLocalAddresses(now, () => network.inside(networkInterfaces));
  if (mode.kind === 'transparent') return { has: local.has, port: mode.port };
  const { address: listens, port } = mode.listen;
  // Members know the app by the address that the fence listens on. If that is a wildcard, it is any address of this machine.
  return { has: isWildcard(listens) ? local.has : (address) => address === listens, port };
}

/**
 * Recognises where the app of a listen fence listens itself; undefined where it cannot be reached past its fence. An app on this machine may listen on all
 * of its addresses, whichever the fence dials.
 */
export function appPortOf(
  mode: ListenMode | TransparentMode,
  network: Network,
  now: () => number,
): IsLocal | undefined {
  if (mode.kind !== 'listen' || mode.appInside === true) return undefined;
  const { app } = mode;
  const local = createLocalAddresses(now, () => network.inside(networkInterfaces));
  return (address, port) =>
    port === app.port && (address === app.address || (local.has(app.address) && local.has(address)));
}

/** Where to reach a transparent fence's app, which may listen on one address alone: the namespace's addresses in the family of `peer`, without loopback and link-local ones. */
export function appAddressesFor(peer: string, network: Network): readonly string[] {
  const family = peer.includes(':') ? 'IPv6' : 'IPv4';
  return Object.values(network.inside(networkInterfaces)).flatMap((rows = []) =>
    rows.filter((row) => row.family === family && !row.internal && !row.scopeid).map(({ address }) => address),
  );
}

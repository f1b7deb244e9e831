/** Recognises our own addresses: those of this network namespace, and those on which the app and its fence listen. */

import { networkInterfaces } from 'node:os';
import type { IsLocal } from '../../core/gossip/members.ts';
import type { ListenMode, TransparentMode } from '../../inputs/config/resolve.ts';
import { createLocalAddresses, isWildcard } from '../../proxy/addresses.ts';
import type { Network } from '../../proxy/network.ts';

export interface OwnAddresses {
  /** `address` must be in the format of formatAddress. */
  has(address: string): boolean;
  /** The gossip port at which other members reach the app. */
  readonly port: number;
}

/** The addresses of the network interfaces are cached, and reloaded on demand. */
export function createOwnAddresses(
  mode: ListenMode | TransparentMode,
  network: Network,
  now: () => number,
): OwnAddresses {
  const local = createLocalAddresses(now, () => network.inside(networkInterfaces));
  if (mode.kind === 'transparent') return { has: local.has, port: mode.port };
  const { address: listens, port } = mode.listen;
  // Members reach the app at the address that the fence listens on. If that is a wildcard, any address of this machine
  // matches.
  return { has: isWildcard(listens) ? local.has : (address) => address === listens, port };
}

/**
 * For listen mode. Returns a predicate that matches the address and port on which the app itself listens. Returns
 * undefined if the app is reachable only through its fence. An app on this machine may listen on all local addresses,
 * not only on the one that the fence dials.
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

/**
 * Returns the addresses at which a transparent fence tries to reach its app. The app may listen on only one of them.
 * They are the network namespace's addresses in the same family as `peer`, except loopback and link-local addresses.
 */
export function appAddressesFor(peer: string, network: Network): readonly string[] {
  const family = peer.includes(':') ? 'IPv6' : 'IPv4';
  return Object.values(network.inside(networkInterfaces)).flatMap((rows = []) =>
    rows.filter((row) => row.family === family && !row.internal && !row.scopeid).map(({ address }) => address),
  );
}

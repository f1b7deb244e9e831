/** Converts IP addresses to and from the format of Node.js sockets, and tracks which addresses are local. */
import { existsSync, readFileSync } from 'node:fs';
import { isIP, isIPv6 } from 'node:net';
import { networkInterfaces } from 'node:os';
import type { Endpoint } from './contract.ts';

const V4_MAPPED = /^::ffff:(\d+\.\d+\.\d+\.\d+)$/i;

/** Converts an address that a Node.js socket reports. */
export function endpointOf(socketAddress: string, port: number): Endpoint {
  const zone = socketAddress.indexOf('%');
  const bare = zone < 0 ? socketAddress : socketAddress.slice(0, zone);
  return { address: V4_MAPPED.exec(bare)?.[1] ?? bare, port };
}

/** Converts `address` to the form that a socket bound to `local` needs: IPv4-mapped, for an IPv6 socket. */
export function socketAddressFor(address: string, local: string): string {
  return isIPv6(local) && !isIPv6(address) ? `::ffff:${address}` : address;
}

/** A `lookup` for numeric addresses. It skips the resolver, so the socket binds and connects immediately. */
export function numericLookup(
  host: string,
  _options: unknown,
  callback: (error: null, address: string, family: number) => void,
): void {
  callback(null, host, isIPv6(host) ? 6 : 4);
}

/** Whether `address` is a wildcard: a socket bound to it receives traffic for every local address. */
export function isWildcard(address: string): boolean {
  return address === '0.0.0.0' || address === '::';
}

export function isLoopback(address: string): boolean {
  const bare = address.replace(/^::ffff:/i, '');
  return isIP(bare) !== 0 && (bare === '::1' || bare.startsWith('127.'));
}

/** How long the list of interfaces is cached. A pod's addresses hardly ever change. */
const REFRESH_MS = 1_000;
/**
 * The refresh interval after the addresses have been stable for SETTLED_AFTER_MS. It is long because one read of the
 * interfaces costs more than handling one second of a quiet member's gossip.
 */
const REFRESH_SETTLED_MS = 15_000;
const SETTLED_AFTER_MS = 30_000;
/**
 * If the cache shows a frame's source and destination as both local or both remote, the cache is probably stale. This
 * much shorter refresh interval then applies.
 */
const REFRESH_UNCLEAR_MS = 10;

export interface LocalAddresses {
  /** Whether the address is local. `text` must be in the format of `formatAddress`. */
  has(text: string): boolean;
  /**
   * Whether an intercepted frame came from the network. The kernel rules only intercept frames between a local and a
   * remote address. If both addresses appear local, or both remote, an address was just added or removed, so the
   * interfaces are read again. A frame that is still ambiguous counts as inbound.
   */
  inbound(source: string, destination: string): boolean;
  /** A counter that increases whenever the addresses change. */
  revision(): number;
  /** Whether this host has more than one address of the family, not counting loopback and link-local addresses. */
  several(family: 'IPv4' | 'IPv6'): boolean;
}

/** Creates the cache of local addresses. `now` returns the time in milliseconds. Tests can replace `read`. */
export function createLocalAddresses(
  now: () => number,
  read: typeof networkInterfaces = networkInterfaces,
): LocalAddresses {
  let readAtMs = Number.NEGATIVE_INFINITY;
  let changedAtMs = 0;
  let known = new Set<string>();
  let revision = 0;
  let counts = { IPv4: 0, IPv6: 0 };
  const refresh = (afterMs = readAtMs - changedAtMs < SETTLED_AFTER_MS ? REFRESH_MS : REFRESH_SETTLED_MS) => {
    const nowMs = now();
    if (nowMs - readAtMs < afterMs) return;
    readAtMs = nowMs;
    const lists = readOrNothing(read);
    // Reading can fail when file descriptors run out. Keep the cached addresses in that case.
    if (lists === undefined) return;
    const before = known;
    known = new Set();
    counts = { IPv4: 0, IPv6: 0 };
    for (const list of Object.values(lists)) {
      for (const { address, internal, family } of list ?? []) {
        known.add(address);
        if (!internal && !address.startsWith('fe80:')) counts[family]++;
      }
    }
    if (known.size === before.size && [...known].every((address) => before.has(address))) return;
    revision++;
    changedAtMs = nowMs;
  };
  const isKnown = (text: string) => known.has(text) || text.startsWith('127.');
  return {
    has(text) {
      refresh();
      return isKnown(text);
    },
    inbound(source, destination) {
      refresh();
      if (isKnown(source) === isKnown(destination)) refresh(REFRESH_UNCLEAR_MS);
      return isKnown(destination) || !isKnown(source);
    },
    revision() {
      refresh();
      return revision;
    },
    several(family) {
      // Always use the short refresh interval here, because the fence cannot tell from traffic that the host has gained
      // a second address. If the fence missed that address, the kernel might use it as the source of an outgoing
      // connection. Peers would then not recognise the connection as the app's.
      refresh(REFRESH_MS);
      return counts[family] > 1;
    },
  };
}

function readOrNothing(read: typeof networkInterfaces): ReturnType<typeof networkInterfaces> | undefined {
  try {
    return read();
  } catch {
    return undefined;
  }
}

/** Whether this thread's network namespace has IPv6: the kernel supports it, and it is not disabled on lo. */
export function hasIpv6(): boolean {
  const off = '/proc/sys/net/ipv6/conf/lo/disable_ipv6';
  return existsSync('/proc/thread-self/net/if_inet6') && (!existsSync(off) || readFileSync(off, 'utf8').trim() === '0');
}

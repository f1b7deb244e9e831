/** Types, constants and nftables text helpers that the kernel fallback's rules share. */
import { UDP_HEADER_BYTES } from '../../../core/protocol/limits.ts';
import type { Marks } from '../kernel/layout.ts';

export const FAMILIES = [
  { ip: 'ip', v: 4 },
  { ip: 'ip6', v: 6 },
] as const;
export type Family = (typeof FAMILIES)[number];

export interface HeldFence {
  readonly port: number;
  /** The fence's gossip port and those of its peers, in nft syntax. */
  readonly gossipPorts: string;
  /** Whether all traffic passes while the fence is down. */
  readonly failOpen: boolean;
  /** The TCP window that SYN-ACKs to members announce, which identifies the ring (protocol/ring-tag.ts). */
  readonly ringTag?: number | undefined;
}

export interface HoldOptions {
  readonly fences: readonly HeldFence[];
  readonly uid: number;
  /** Whether the fence's process is also recognised by the marks of its sockets, as a gateway is. */
  readonly marksSockets: boolean;
  readonly sendsDscp: boolean;
  readonly marks: Marks;
}

/**
 * The conntrack mark of a connection that bypassed the fence of `port` when it began, and keeps bypassing it for a
 * while. A pod is unlikely to use such a value itself.
 */
export const heldMark = (port: number): string => `0x7266${port.toString(16).padStart(4, '0')}`;
/** The conntrack mark of a connection on the kernel path. The connection keeps it until it ends. */
export const kernelPathMark = (port: number): string => `0x726b${port.toString(16).padStart(4, '0')}`;
export const IS_SYN = 'tcp flags & (syn | ack) == syn';
/** The kernel forgets a member if the fence has not refreshed it and it has sent nothing for this long. */
export const MEMBER_TIMEOUT = '15m';
/**
 * A flag (FACTS) is implemented as a set with one element or none. This is the element's key, which is 0 for every
 * packet.
 */
export const FACT = 'meta mark & 0';
/**
 * Returns the condition that the kernel path is open and the fence has its lease. Without the lease the kernel fallback
 * must apply instead, because the peers of a lagging fence depend on the fallback's DSCP marks.
 */
export const isKernelPathOpen = (port: number): string => `${FACT} @kernel_path_${port} ${FACT} @lease_${port}`;

/**
 * Returns the options of a set whose entries expire. The options omit the size, because the kernel would otherwise
 * reserve 2 MB for each such set up front. Without a size the set grows as needed, up to the kernel's limit of 65,535
 * entries, which is six times the number of addresses that a DNS response may list.
 */
export function expiring(timeout: string): string {
  return `timeout ${timeout}; gc-interval 1m;`;
}

/**
 * The timeout of a flag that should never expire. It still needs a timeout, because the kernel garbage-collects deleted
 * entries only in sets that have one.
 */
export const LASTING = '3650d';

/** Returns the nft expression for a range of bytes in a datagram's payload. */
export function field(at: number, bytes: number): string {
  return `@th,${8 * (UDP_HEADER_BYTES + at)},${8 * bytes}`;
}

export function set(name: string, type: string, options: string): string {
  return `\n  set ${name} { type ${type}; flags dynamic, timeout; ${options} }`;
}

export function chain(name: string, rules: readonly string[]): string {
  return `\n\n  chain ${name} {${rules.map((rule) => `\n    ${rule}`).join('')}\n  }`;
}

/** Returns a base chain, which the kernel calls from a netfilter hook. `hook` is its type, hook and priority. */
export function hookChain(name: string, hook: string, rules: readonly string[]): string {
  return chain(name, [`type ${hook}; policy accept;`, ...rules]);
}

/** Puts a heading above some chains, for readers of the printed rules. */
export function section(title: string, chains: string): string {
  return chains === '' ? '' : `\n\n  # ---- ${title} ----${chains}`;
}

export function portSet(ports: readonly number[]): string {
  const unique = [...new Set(ports)].sort((a, b) => a - b);
  return unique.length === 1 ? `${unique[0]}` : `{ ${unique.join(', ')} }`;
}

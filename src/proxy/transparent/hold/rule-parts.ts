/** What all of the hold's kernel rules share, and the pieces of nftables text that they are written with. */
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
  /** Whether everybody passes while the fence is away. */
  readonly failOpen: boolean;
  /** As in FencePorts. */
  readonly ringTag?: number | undefined;
}

export interface HoldOptions {
  readonly fences: readonly HeldFence[];
  readonly uid: number;
  /** As in InterceptOptions. */
  readonly marksSockets: boolean;
  readonly sendsDscp: boolean;
  readonly marks: Marks;
}

/** The conntrack mark of a connection that bypassed the fence of `port` when it began, and keeps doing so for a while. No pod is likely to use such a value itself. */
export const heldMark = (port: number): string => `0x7266${port.toString(16).padStart(4, '0')}`;
/** The same for a connection on the kernel path, which keeps it to its end. */
export const kernelPathMark = (port: number): string => `0x726b${port.toString(16).padStart(4, '0')}`;
export const IS_SYN = 'tcp flags & (syn | ack) == syn';
/** A member that the fence has not confirmed and that has sent nothing for this long is forgotten. */
export const MEMBER_TIMEOUT = '15m';
/** A fact is a set with one element or none. This is the element's key, which is 0 for every packet. */
export const FACT = 'meta mark & 0';
/** Without the lease the hold applies instead, whose marks the peers of a late fence depend on. */
export const isKernelPathOpen = (port: number): string => `${FACT} @kernel_path_${port} ${FACT} @lease_${port}`;

/**
 * The options of a set whose entries expire. It names no size, because the kernel would reserve 2 MB for each such set at once. Without one the set grows
 * as needed, up to the kernel's 65,535 entries: six times the addresses that a DNS answer may list.
 */
export function expiring(timeout: string): string {
  return `timeout ${timeout}; gc-interval 1m;`;
}

/** The timeout of a fact that should never expire. It needs one, because the kernel collects deleted entries only in sets with a timeout. */
export const LASTING = '3650d';

/** The nft expression for some bytes of a datagram's payload. */
export function field(at: number, bytes: number): string {
  return `@th,${8 * (UDP_HEADER_BYTES + at)},${8 * bytes}`;
}

export function set(name: string, type: string, options: string): string {
  return `\n  set ${name} { type ${type}; flags dynamic, timeout; ${options} }`;
}

export function chain(name: string, rules: readonly string[]): string {
  return `\n\n  chain ${name} {${rules.map((rule) => `\n    ${rule}`).join('')}\n  }`;
}

/** A chain that the kernel calls. `hook` is its type, hook and priority. */
export function hookChain(name: string, hook: string, rules: readonly string[]): string {
  return chain(name, [`type ${hook}; policy accept;`, ...rules]);
}

/** Puts a heading above some chains, for those who read the printed rules. */
export function section(title: string, chains: string): string {
  return chains === '' ? '' : `\n\n  # ---- ${title} ----${chains}`;
}

export function portSet(ports: readonly number[]): string {
  const unique = [...new Set(ports)].sort((a, b) => a - b);
  return unique.length === 1 ? `${unique[0]}` : `{ ${unique.join(', ')} }`;
}

/** What all of the hold's kernel rules share, and the pieces of nftables text that they are written with. */
import { UDP_HEADER_BYTES } from '../../../protocol/limits.ts';

export const FAMILIES = [
  { ip: 'ip', v: 4 },
  { ip: 'ip6', v: 6 },
] as const;
export type Family = (typeof FAMILIES)[number];

export interface HeldFence {
  readonly port: number;
  /** Its own port and those of its peers, as nft writes them. */
  readonly gossipPorts: string;
  /** Whether everybody passes while it is away. */
  readonly failOpen: boolean;
}

export interface HoldOptions {
  readonly fences: readonly HeldFence[];
  readonly uid: number;
  /** As in InterceptOptions. */
  readonly marksSockets: boolean;
  readonly sendsDscp: boolean;
}

/** The mark of a connection that began past the fence of `port`, and stays on that path for a while. No pod is likely to use such a value itself. */
export const heldMark = (port: number): string => `0x7266${port.toString(16).padStart(4, '0')}`;
/** The key of a set that holds a single fact: the same for every packet. */
export const FACT = 'meta mark & 0';
/** Six times what an answer of DNS may list. Expired entries count until they are collected. */
const MEMBERS_MAX = 65_535;

export function expiring(timeout: string): string {
  return `timeout ${timeout}; gc-interval 1m; size ${MEMBERS_MAX};`;
}

/** For a fact without an end. It has a time-out because the kernel collects deleted entries only in sets that have one. */
export const LASTING = '3650d';

/** Bytes of a datagram's payload, as nft names them. */
export function field(at: number, bytes: number): string {
  return `@th,${8 * (UDP_HEADER_BYTES + at)},${8 * bytes}`;
}

export function set(name: string, type: string, options: string): string {
  return `\n  set ${name} { type ${type}; flags dynamic, timeout; ${options} }`;
}

export function chain(name: string, rules: readonly string[]): string {
  return `\n\n  chain ${name} {${lines(rules)}\n  }`;
}

export function lines(rules: readonly string[]): string {
  return rules.map((rule) => `\n    ${rule}`).join('');
}

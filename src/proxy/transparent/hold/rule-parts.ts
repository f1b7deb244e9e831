/** Types, constants and nftables text helpers that the kernel fallback's rules share. */
import { UDP_HEADER_BYTES } from '../../../core/protocol/limits.ts';
import type { ProofReceiver } from '../../../core/protocol/member-proof.ts';
import type { Marks } from '../kernel/layout.ts';

export const FAMILIES = [
  { ip: 'ip', v: 4 },
  { ip: 'ip6', v: 6 },
] as const;
export type RuleFamily = (typeof FAMILIES)[number];

export interface HeldFence {
  readonly port: number;
  /** The fence's gossip port and those of its peers, in nft syntax. */
  readonly gossipPorts: string;
  /** Whether all traffic passes while the fence is down. */
  readonly failOpen: boolean;
  /** The TCP window of SYN-ACKs to members (protocol/ring-tag.ts). */
  readonly ringTag?: number | undefined;
  readonly receiver?: ProofReceiver | undefined;
}

export interface HoldOptions {
  readonly fences: readonly HeldFence[];
  readonly uid: number;
  /** Whether the rules recognise the fence's process by the marks of its sockets too, as for a gateway. */
  readonly marksSockets: boolean;
  readonly sendsDscp: boolean;
  readonly marks: Marks;
}

/**
 * Returns the conntrack mark for a connection that the kernel fallback has forwarded. `port` identifies the fence. A
 * marked connection keeps bypassing the fence for a while after the fence is back (DRAIN_TIMEOUT in rules.ts). Other
 * programs in a pod are unlikely to use this value.
 */
export const heldMark = (port: number): string => `0x7266${port.toString(16).padStart(4, '0')}`;
/**
 * The conntrack mark for a connection that an unknown peer opens while the fence is dead. A kubelet probe is one
 * example. The rules let the app answer the SYN, but drop the final ACK of the handshake.
 */
export const PROBED = heldMark(0);
/** The conntrack mark for a connection on the kernel path. It stays for the life of the connection. */
export const kernelPathMark = (port: number): string => `0x726b${port.toString(16).padStart(4, '0')}`;
export const IS_SYN = 'tcp flags & (syn | ack) == syn';
/** The kernel forgets a member after this long with neither a refresh from the fence nor a packet from the member. */
export const MEMBER_TIMEOUT = '15m';
/**
 * The rules depend on flags such as `observing` (see FACTS in messages.ts). Each flag is an nftables set, which
 * contains 0 if the flag is on and is empty otherwise. This expression evaluates to 0 for every packet, so a rule tests
 * a flag by looking the expression up in the flag's set.
 */
export const FACT = 'meta mark & 0';
/**
 * The condition for using the kernel path. It needs the lease too: if the fence stalls, the kernel fallback must handle
 * the connection, because the peers then depend on the fallback's DSCP marks.
 */
export const isKernelPathOpen = (port: number): string => `${FACT} @kernel_path_${port} ${FACT} @lease_${port}`;

/**
 * Returns the options for an nftables set with expiring entries. They specify no size, because the kernel would reserve
 * 2 MB up front for each set with a size. Without a size, the set grows as needed, up to the kernel's limit of 65,535
 * entries. That is ample, because the fence accepts at most 10,000 addresses from one DNS response.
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
export function payloadField(at: number, bytes: number): string {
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

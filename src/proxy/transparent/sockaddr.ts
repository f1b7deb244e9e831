/**
 * Converts to and from socket addresses. Everywhere else in Ringfence an address is 16 bytes, with IPv4 as IPv4-mapped
 * IPv6 (protocol/address.ts). The kernel's layouts are:
 *   sockaddr_in   family u16 host order · port u16 · address[4] · zero[8]
 *   sockaddr_in6  family u16 host order · port u16 · flow u32 · address[16] · scope u32 host order
 */
import { ADDRESS_BYTES, isV4Mapped, parseAddress } from '../../core/protocol/address.ts';
import { AF_INET, AF_INET6, type Syscalls, SystemError } from './syscalls.ts';

export const SOCKADDR_IN_BYTES = 16;
export const SOCKADDR_IN6_BYTES = 28;
/** Large enough for an IPv4 or an IPv6 sockaddr. */
export const SOCKADDR_MAX_BYTES = SOCKADDR_IN6_BYTES;

/** Returns a new buffer with the sockaddr for `address` and `port`. `address` is 16 bytes long. */
export function sockaddr(address: Uint8Array, port: number): Buffer {
  const isV4 = isV4Mapped(address);
  const out = Buffer.alloc(isV4 ? SOCKADDR_IN_BYTES : SOCKADDR_IN6_BYTES);
  out.writeUInt16LE(isV4 ? AF_INET : AF_INET6, 0);
  out.writeUInt16BE(port, 2);
  if (isV4) out.set(address.subarray(12, ADDRESS_BYTES), 4);
  else out.set(address.subarray(0, ADDRESS_BYTES), 8);
  return out;
}

/** How many sockaddrs are cached. The cache is cleared when it is full. */
const CACHED_MAX = 1_024;
const cached = new Map<string, Buffer>();

/**
 * Returns the sockaddr for an address, or undefined if the text is not an IP address. The fence dials the same peers
 * repeatedly, so the buffers are cached. The result is valid only until the next call.
 */
export function cachedSockaddr(text: string, port: number): Buffer | undefined {
  const known = cached.get(text);
  known?.writeUInt16BE(port, 2);
  if (known !== undefined) return known;
  const address = parseAddress(text);
  if (address === undefined) return undefined;
  if (cached.size >= CACHED_MAX) cached.clear();
  // A small Buffer keeps Node.js's whole 8 KiB pool alive, so copy the sockaddr to memory of its own.
  const made = Buffer.from(new Uint8Array(sockaddr(address, port)).buffer);
  cached.set(text, made);
  return made;
}

/** Reads the sockaddr at `at`. Returns undefined if it is neither IPv4 nor IPv6. */
export function readSockaddr(
  bytes: Buffer,
  at = 0,
): { readonly address: Uint8Array; readonly port: number } | undefined {
  const family = bytes.readUInt16LE(at);
  const address = new Uint8Array(ADDRESS_BYTES);
  if (family === AF_INET) address.fill(0xff, 10, 12).set(bytes.subarray(at + 4, at + 8), 12);
  else if (family === AF_INET6) address.set(bytes.subarray(at + 8, at + 8 + ADDRESS_BYTES));
  else return undefined;
  return { address, port: bytes.readUInt16BE(at + 2) };
}

/** Returns the address and port that a socket is bound to. Throws a SystemError. */
export function boundAddress(calls: Syscalls, fd: number): { readonly address: Uint8Array; readonly port: number } {
  const name = Buffer.alloc(SOCKADDR_MAX_BYTES);
  const bound = calls.getsockname(fd, name) < 0 ? undefined : readSockaddr(name);
  if (bound === undefined) throw new SystemError('getsockname', calls.errno());
  return bound;
}

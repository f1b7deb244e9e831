/**
 * Sends single TCP SYNs through raw sockets. No socket completes the handshake: the kernel resets it, so the listener
 * never accepts a connection.
 */
import { randomInt } from 'node:crypto';
import { attachFilter, BPF, BpfProgram } from '../../flood/bpf.ts';
import { sockaddr } from '../sockaddr.ts';
import { AF_PACKET, type Family, type Syscalls, SystemError } from '../syscalls.ts';

export const IPPROTO_TCP = 6;

const IPV4_HEADER_BYTES = 20;
const IPV4_CHECKSUM_AT = 10;
const HOP_LIMIT = 64;
const ETHER_TYPES = { 4: 0x0800, 6: 0x86dd } as const;
const LOOPBACK_INDEX = 1;
export const TCP_HEADER_BYTES = 20;
/** Offsets in a TCP header (RFC 9293, 3.1). */
const AT = { sourcePort: 0, port: 2, sequence: 4, words: 12, flags: 13, window: 14, checksum: 16 } as const;
const SYN = 0x02;
const RST = 0x04;
const ACK = 0x10;

/** The most segments to discard from a new raw socket. It is more than its receive buffer holds. */
const DISCARDS_MAX = 4_096;
const scratch = Buffer.alloc(64);

export interface Syn {
  readonly family: Family;
  /** The source and destination addresses, 16 bytes each (protocol/address.ts). */
  readonly from: Uint8Array;
  readonly to: Uint8Array;
  readonly sourcePort: number;
  readonly port: number;
  readonly sequence: number;
}

/** A SYN that this network namespace sends to itself. Its source and destination are the same local address. */
export interface SynProbe {
  readonly family: Family;
  /** The address, as 16 bytes (protocol/address.ts). */
  readonly address: Uint8Array;
  readonly sourcePort: number;
  readonly port: number;
  /** Whether a reset also counts as a reply. */
  readonly mayBeRefused: boolean;
}

/**
 * Sends the probe on `fd`, a raw IPPROTO_TCP socket that is bound to the address. Returns a function that reports
 * whether the reply has arrived. Throws a SystemError.
 */
export function sendSynProbe(calls: Syscalls, fd: number, options: SynProbe): () => boolean {
  const refusal = attachFilter(calls, fd, answerFilter(options));
  if (refusal !== undefined) throw new SystemError('socket filter', refusal);
  // Until the filter was attached, the socket received a copy of every segment in the namespace. Discard those.
  for (let i = 0; i < DISCARDS_MAX; i++) if (calls.recv(fd, calls.address(scratch), scratch.length) < 0) break;
  const syn = synOf({ ...options, from: options.address, to: options.address, sequence: randomInt(2 ** 32) });
  calls.sendto(fd, syn, TCP_HEADER_BYTES, sockaddr(options.address, 0));
  return () => calls.peek(fd) > 0;
}

/**
 * Injects a SYN on lo through the packet socket `fd`. The SYN traverses no output chain, so the kernel treats it as a
 * new connection from outside.
 */
export function arriveOnLoopback(calls: Syscalls, fd: number, syn: Syn): void {
  // sockaddr_ll: family u16, protocol u16 (network order), interface i32, and a link address, which is all zeros on lo.
  const link = Buffer.alloc(20);
  link.writeUInt16LE(AF_PACKET, 0);
  link.writeUInt16BE(ETHER_TYPES[syn.family], 2);
  link.writeInt32LE(LOOPBACK_INDEX, 4);
  const packet = Buffer.concat([ipHeaderOf(syn), synOf(syn)]);
  calls.sendto(fd, packet, packet.length, link);
}

/** Builds the IP header for a SYN (RFC 791, 3.1 and RFC 8200, 3). */
function ipHeaderOf(syn: Syn): Buffer {
  if (syn.family === 6)
    return Buffer.of(0x60, 0, 0, 0, 0, TCP_HEADER_BYTES, IPPROTO_TCP, HOP_LIMIT, ...addressesOf(syn));
  const length = IPV4_HEADER_BYTES + TCP_HEADER_BYTES;
  const header = Buffer.of(0x45, 0, 0, length, 0, 0, 0, 0, HOP_LIMIT, IPPROTO_TCP, 0, 0, ...addressesOf(syn));
  header.writeUInt16BE(checksumOf(header), IPV4_CHECKSUM_AT);
  return header;
}

function addressesOf({ family, from, to }: Pick<Syn, 'family' | 'from' | 'to'>): Buffer {
  return Buffer.concat([from, to].map((address) => (family === 4 ? address.subarray(-4) : address)));
}

function checksumOf(covered: Buffer): number {
  let sum = 0;
  for (let at = 0; at < covered.length; at += 2) sum += covered.readUInt16BE(at);
  return 0xffff - (sum % 0xffff);
}

/** `payload` must be short, and have an even length. */
export function synOf({ sourcePort, port, sequence, ...ends }: Syn, payload: Uint8Array = Buffer.alloc(0)): Buffer {
  const syn = Buffer.concat([Buffer.alloc(TCP_HEADER_BYTES), payload]);
  syn.writeUInt16BE(sourcePort, AT.sourcePort);
  syn.writeUInt16BE(port, AT.port);
  syn.writeUInt32BE(sequence, AT.sequence);
  syn.writeUInt8((TCP_HEADER_BYTES / 4) << 4, AT.words);
  syn.writeUInt8(SYN, AT.flags);
  syn.writeUInt16BE(0xffff, AT.window);
  // The checksum also covers both addresses, the protocol and the length.
  const covered = Buffer.concat([addressesOf(ends), Buffer.of(0, IPPROTO_TCP, 0, syn.length), syn]);
  syn.writeUInt16BE(checksumOf(covered), AT.checksum);
  return syn;
}

/** Returns a filter that passes only the reply. A raw socket sees the IP header for IPv4, but not for IPv6. */
function answerFilter({ family, sourcePort, port, mayBeRefused }: SynProbe): Buffer {
  const tcpAt = family === 4 ? IPV4_HEADER_BYTES : 0;
  const program = new BpfProgram();
  program.add(BPF.loadWord, tcpAt + AT.sourcePort);
  program.branch(BPF.jumpEqual, (port << 16) | sourcePort, undefined, 'drop');
  program.add(BPF.loadByte, tcpAt + AT.flags);
  program.add(BPF.and, mayBeRefused ? ACK : ACK | RST);
  program.branch(BPF.jumpEqual, ACK, undefined, 'drop');
  program.add(BPF.ret, tcpAt + TCP_HEADER_BYTES);
  program.place('drop');
  program.add(BPF.ret, 0);
  return program.encode();
}

/**
 * Sends a TCP SYN from an address of this network namespace to the same address, and watches for the answer. It uses a raw socket, so no socket completes
 * the handshake: the kernel resets it, and the listener never accepts a connection.
 */
import { randomFillSync } from 'node:crypto';
import { attachFilter, BPF, BpfProgram } from '../../flood/bpf.ts';
import { sockaddr } from '../sockaddr.ts';
import { type Family, type Syscalls, SystemError } from '../syscalls.ts';

export const IPPROTO_TCP = 6;

const IPV4_HEADER_BYTES = 20;
const TCP_HEADER_BYTES = 20;
/** Offsets in a TCP header (RFC 9293, 3.1). */
const AT = { sourcePort: 0, port: 2, sequence: 4, words: 12, flags: 13, window: 14, checksum: 16 } as const;
const SYN = 0x02;
const RST = 0x04;
const ACK = 0x10;

/** More segments than a socket's receive buffer holds. */
const DISCARDS_MAX = 4_096;
const scratch = Buffer.alloc(64);

export interface SynProbe {
  readonly family: Family;
  /** 16 bytes (protocol/address.ts). */
  readonly address: Uint8Array;
  readonly sourcePort: number;
  readonly port: number;
  /** Whether a reset is an answer too. */
  readonly mayBeRefused: boolean;
}

/** `fd` is a raw socket of IPPROTO_TCP that is bound to the address. Returns a function that says whether the answer has come. Throws a SystemError. */
export function sendSynProbe(calls: Syscalls, fd: number, options: SynProbe): () => boolean {
  const refusal = attachFilter(calls, fd, answerFilter(options));
  if (refusal !== undefined) throw new SystemError('socket filter', refusal);
  // Before the filter, the socket got a copy of every segment in the namespace.
  for (let i = 0; i < DISCARDS_MAX; i++) if (calls.recv(fd, calls.address(scratch), scratch.length) < 0) break;
  calls.sendto(fd, synOf(options), TCP_HEADER_BYTES, sockaddr(options.address, 0));
  return () => calls.peek(fd) > 0;
}

function synOf({ family, address, sourcePort, port }: SynProbe): Buffer {
  const syn = Buffer.alloc(TCP_HEADER_BYTES);
  syn.writeUInt16BE(sourcePort, AT.sourcePort);
  syn.writeUInt16BE(port, AT.port);
  randomFillSync(syn, AT.sequence, 4);
  syn.writeUInt8((TCP_HEADER_BYTES / 4) << 4, AT.words);
  syn.writeUInt8(SYN, AT.flags);
  syn.writeUInt16BE(0xffff, AT.window);
  // The checksum also covers both addresses, the protocol and the length.
  const onWire = family === 4 ? address.subarray(-4) : address;
  const covered = Buffer.concat([onWire, onWire, syn]);
  let sum = IPPROTO_TCP + TCP_HEADER_BYTES;
  for (let at = 0; at < covered.length; at += 2) sum += covered.readUInt16BE(at);
  syn.writeUInt16BE(0xffff - (sum % 0xffff), AT.checksum);
  return syn;
}

/** Lets only the answer through. A raw socket sees the IP header of IPv4, but not that of IPv6. */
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

/**
 * Runs a socket filter (bpf.ts) in user space, in the same way as the kernel does (net/core/filter.c). The fence uses
 * this for datagrams that were queued before the filter was attached.
 */
import { UDP_HEADER_BYTES } from '../../core/protocol/limits.ts';
import { BPF, INTERFACE_INDEX, NETWORK_AT, RANDOM } from './bpf.ts';

export interface ReceivedDatagram {
  /** Holds the payload and the source address. */
  readonly memory: Uint8Array;
  readonly payloadAt: number;
  readonly payloadBytes: number;
  /** The offset of the source address in `memory`. The address has 4 or 16 bytes, as in the IP header. */
  readonly sourceAt: number;
  readonly isIpv4: boolean;
  readonly interfaceIndex: number;
  /** Returns 32 random bits. */
  random(): number;
}

/** The offsets at which a filter loads the source address. */
export const IPV4_SOURCE = NETWORK_AT + 12;
export const IPV6_SOURCE = NETWORK_AT + 8;

/** The result of a load outside the packet. The program then ends, and the packet is dropped. */
const BEYOND = -1;

/**
 * Returns a BPF program as 32-bit words, which are faster to read than bytes. Each instruction has two words. The first
 * holds the opcode and the jump offsets, and the second holds the operand.
 */
export function wordsOf(program: Buffer): Uint32Array {
  return new Uint32Array(program.buffer, program.byteOffset, program.length / Uint32Array.BYTES_PER_ELEMENT);
}

/**
 * Whether the program (from `wordsOf`) passes the datagram. The only header fields that the program may read are the IP
 * version and the source address.
 */
export function letsIn(program: Uint32Array, datagram: ReceivedDatagram): boolean {
  let value = 0;
  for (let at = 0; value !== BEYOND; at += 2) {
    const first = program[at] as number;
    const k = program[at + 1] as number;
    const code = first & 0xffff;
    const onTrue = 2 * ((first >>> 16) & 0xff);
    const onFalse = 2 * (first >>> 24);
    if (code === BPF.jumpEqual) at += value === k ? onTrue : onFalse;
    else if (code === BPF.jumpGreater) at += value > k ? onTrue : onFalse;
    else if (code === BPF.jumpGreaterOrEqual) at += value >= k ? onTrue : onFalse;
    else if (code === BPF.jump) at += 2 * k;
    else if (code === BPF.ret) return k > 0;
    else if (code === BPF.loadLength) value = UDP_HEADER_BYTES + datagram.payloadBytes;
    else if (code === BPF.loadWord) value = load(k, 4, datagram);
    else if (code === BPF.loadHalf) value = load(k, 2, datagram);
    else if (code === BPF.loadByte) value = load(k, 1, datagram);
    else if (code === BPF.and) value = (value & k) >>> 0;
    else if (code === BPF.shiftRight) value >>>= k;
    else throw new RangeError(`a filter has the unknown instruction ${code}`);
  }
  return false;
}

function load(k: number, bytes: number, datagram: ReceivedDatagram): number {
  if (k === INTERFACE_INDEX) return datagram.interfaceIndex;
  if (k === RANDOM) return datagram.random();
  if (k === NETWORK_AT) return datagram.isIpv4 ? 0x45 : 0x60;
  let at = datagram.payloadAt + k - UDP_HEADER_BYTES;
  if (k > NETWORK_AT) at = datagram.sourceAt + k - (datagram.isIpv4 ? IPV4_SOURCE : IPV6_SOURCE);
  else if (k + bytes > UDP_HEADER_BYTES + datagram.payloadBytes) return BEYOND;
  let value = 0;
  for (let i = 0; i < bytes; i++) value = value * 256 + (datagram.memory[at + i] as number);
  return value;
}

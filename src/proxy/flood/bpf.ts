/**
 * Classic BPF filters for UDP sockets (linux/filter.h, net/core/filter.c): an assembler, and the system calls that
 * attach a program and read a socket's drop count.
 *
 * A program is an array of struct sock_filter {code u16, jt u8, jf u8, k u32} with at most BPF_MAXINSNS entries. Jumps
 * only go forward, and conditional jumps by at most 255. A load beyond the end of the packet makes the program return
 * 0, which drops the packet, so programs check the length first.
 */
import {
  SO_ATTACH_FILTER,
  SO_DETACH_FILTER,
  SO_MEMINFO,
  SOL_SOCKET,
  type Syscalls,
  SystemError,
} from '../transparent/syscalls.ts';

/** The kernel's limit on the number of instructions in a program (BPF_MAXINSNS). */
export const INSTRUCTIONS_MAX = 4_096;
/** The size of one instruction (struct sock_filter). */
export const INSTRUCTION_BYTES = 8;

export const BPF = {
  loadWord: 0x20,
  loadHalf: 0x28,
  loadByte: 0x30,
  loadLength: 0x80,
  and: 0x54,
  shiftRight: 0x74,
  jump: 0x05,
  jumpEqual: 0x15,
  jumpGreater: 0x25,
  jumpGreaterOrEqual: 0x35,
  ret: 0x06,
} as const;

/** SKF_NET_OFF: offsets added to this base are relative to the IP header. */
export const NETWORK_AT = 0xfff0_0000;
/** SKF_AD_OFF + SKF_AD_IFINDEX: the index of the interface that the packet arrived on. */
export const INTERFACE_INDEX = 0xffff_f008;
/** SKF_AD_OFF + SKF_AD_RANDOM: 32 random bits. */
export const RANDOM = 0xffff_f038;

interface Instruction {
  readonly code: number;
  readonly k: number;
  /** The label to jump to, or undefined for the next instruction. */
  readonly onTrue?: string | undefined;
  readonly onFalse?: string | undefined;
}

/** The most instructions that a conditional jump can skip. */
const SHORT_JUMP_MAX = 255;

/** Assembles a program. Each jump refers to a label that is placed later. */
export class BpfProgram {
  readonly #instructions: Instruction[] = [];
  readonly #labels = new Map<string, number>();
  #labelsMade = 0;

  newLabel(): string {
    return `${this.#labelsMade++}`;
  }

  add(code: number, k = 0): void {
    this.#instructions.push({ code, k: k >>> 0 });
  }

  /** Adds a conditional jump over at most 255 instructions. An undefined label means the next instruction. */
  branch(code: number, k: number, onTrue: string | undefined, onFalse: string | undefined): void {
    this.#instructions.push({ code, k: k >>> 0, onTrue, onFalse });
  }

  /** Adds an unconditional jump, which can cover any distance. */
  goto(label: string): void {
    this.#instructions.push({ code: BPF.jump, k: 0, onTrue: label });
  }

  /** Puts `label` before the next instruction. */
  place(label: string): void {
    this.#labels.set(label, this.#instructions.length);
  }

  /**
   * Returns the program in the kernel's format, in a new buffer. Throws a RangeError for a program that every kernel
   * would refuse.
   */
  encode(): Buffer {
    if (this.#instructions.length > INSTRUCTIONS_MAX)
      throw new RangeError(`a filter of ${this.#instructions.length} instructions`);
    const out = Buffer.from(new ArrayBuffer(this.#instructions.length * INSTRUCTION_BYTES));
    this.#instructions.forEach((item, i) => {
      const at = i * INSTRUCTION_BYTES;
      out.writeUInt16LE(item.code, at);
      if (item.code === BPF.jump) {
        out.writeUInt32LE(this.#distance(i, item.onTrue), at + 4);
        return;
      }
      out.writeUInt8(this.#shortDistance(i, item.onTrue), at + 2);
      out.writeUInt8(this.#shortDistance(i, item.onFalse), at + 3);
      out.writeUInt32LE(item.k, at + 4);
    });
    return out;
  }

  #distance(from: number, label: string | undefined): number {
    const to = label === undefined ? from + 1 : this.#labels.get(label);
    if (to === undefined || to <= from || to >= this.#instructions.length)
      throw new RangeError(`cannot jump to ${label}`);
    return to - from - 1;
  }

  #shortDistance(from: number, label: string | undefined): number {
    if (label === undefined) return 0;
    const distance = this.#distance(from, label);
    if (distance > SHORT_JUMP_MAX) throw new RangeError(`${distance} instructions to ${label}`);
    return distance;
  }
}

/** The size of struct sock_fprog {u16 len, padding, struct sock_filter *filter}. */
const PROGRAM_BYTES = 16;
/** SO_MEMINFO (Linux 4.12) gives nine u32 (linux/sock_diag.h); SK_MEMINFO_DROPS is the last. */
const MEMINFO_BYTES = 36;
const DROPS_AT = 32;

export type FilterCalls = Pick<Syscalls, 'setBytes' | 'getBytes' | 'address'>;

/**
 * Attaches `program` as the socket's filter, replacing any existing one. This needs no capability. Returns the errno on
 * failure (ENOMEM if net.core.optmem_max is too small).
 */
export function attachFilter(calls: FilterCalls, fd: number, program: Buffer): string | undefined {
  return withProgramHeader(calls, program, (header) => calls.setBytes(fd, SOL_SOCKET, SO_ATTACH_FILTER, header));
}

/** Calls `install` with a struct sock_fprog that points to `program`. Returns the errno if that fails. */
export function withProgramHeader(
  calls: Pick<Syscalls, 'address'>,
  program: Buffer,
  install: (header: Buffer) => void,
): string | undefined {
  const header = Buffer.alloc(PROGRAM_BYTES);
  header.writeUInt16LE(program.length / INSTRUCTION_BYTES);
  // The kernel copies the instructions before the call returns.
  header.writeBigUInt64LE(BigInt(calls.address(program)), 8);
  return errnoOf(() => install(header));
}

/** Detaches the socket's filter. Returns the errno on failure (ENOENT if there was no filter). */
export function detachFilter(calls: FilterCalls, fd: number): string | undefined {
  return errnoOf(() => calls.setBytes(fd, SOL_SOCKET, SO_DETACH_FILTER, Buffer.alloc(4)));
}

/** Runs `call`, and returns its errno if it fails. */
function errnoOf(call: () => void): string | undefined {
  try {
    call();
    return undefined;
  } catch (error) {
    if (!(error instanceof SystemError)) throw error;
    return error.code;
  }
}

/**
 * Returns how many datagrams the kernel has dropped at this socket since it was opened, modulo 2^32. This includes
 * drops by the filter, bad checksums and receive buffer overflows. Undefined if the kernel does not report it.
 */
export function dropsAt(calls: FilterCalls, fd: number): number | undefined {
  const memory = Buffer.alloc(MEMINFO_BYTES);
  const told = calls.getBytes(fd, SOL_SOCKET, SO_MEMINFO, memory);
  return told === MEMINFO_BYTES ? memory.readUInt32LE(DROPS_AT) : undefined;
}

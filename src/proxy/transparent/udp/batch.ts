/**
 * Batches of datagrams for recvmmsg and sendmmsg, in memory that is shared with the kernel. A datagram is known by its number in the batch,
 * so that no object is made for it. The engine's thread has one batch for each direction: whoever receives or sends is done with it before it
 * returns to the loop.
 *
 * A batch begins with one mmsghdr for each datagram, then come the iovecs, sockaddrs and control messages that these point to (64-bit layouts):
 *   mmsghdr  64 bytes  name 0 · namelen u32 8 · iov 16 · iovlen 24 · control 32 · controllen 40 · flags 48 · msg_len u32 56
 *   iovec    16 bytes  base 0 · len 8
 */
import { SOCKADDR_MAX_BYTES } from '../sockaddr.ts';
import type { Syscalls } from '../syscalls.ts';

/** Datagrams that one call takes at most. More would not make each cheaper, and would touch more memory in a flood. */
export const BATCH_SIZE = 64;

/** Room before each received payload, where the fence writes the label header (up to 257 bytes) and, before it, the IP and UDP headers. */
const HEADROOM_BYTES = 320;
/** No UDP payload is longer, so none is cut off. */
const PAYLOAD_BYTES = 65_536;
/** The distance between two payloads. It is no power of two, or all payloads would share a few lines of the processor's cache. */
const PAYLOAD_STRIDE_BYTES = HEADROOM_BYTES + PAYLOAD_BYTES + 128;

const MMSGHDR_BYTES = 64;
const IOVEC_BYTES = 16;
/** Room for a sockaddr. */
const NAME_BYTES = 32;
/** Room for one control message: a cmsghdr of 16 bytes and a sockaddr_in6. */
export const CONTROL_BYTES = 64;

const IOVECS_AT = BATCH_SIZE * MMSGHDR_BYTES;
const NAMES_AT = IOVECS_AT + BATCH_SIZE * IOVEC_BYTES;
const CONTROLS_AT = NAMES_AT + BATCH_SIZE * NAME_BYTES;
const CONTROLS_END = CONTROLS_AT + BATCH_SIZE * CONTROL_BYTES;
const PAYLOADS_AT = CONTROLS_END + HEADROOM_BYTES;

/** The same places as indexes of 32-bit words. */
const HEADER_WORDS = MMSGHDR_BYTES / 4;
const NAMELEN_WORD = 2;
const CONTROLLEN_WORD = 10;
const LENGTH_WORD = 14;
const IOVECS_WORD = IOVECS_AT / 4;
const IOVEC_WORDS = IOVEC_BYTES / 4;
const NAMES_WORD = NAMES_AT / 4;
const NAME_WORDS = NAME_BYTES / 4;

const TWO_TO_32 = 4_294_967_296;

/** `bytes` of memory that begin with linked headers. The kernel may use it as long as this object is referenced. */
class Batch {
  readonly memory: Buffer;
  /** The same memory as 32-bit words, and for numbers at any offset. */
  readonly words: Int32Array;
  readonly view: DataView;
  /** The address of the memory. */
  readonly base: number;
  protected readonly calls: Syscalls;

  constructor(calls: Syscalls, bytes: number) {
    this.calls = calls;
    this.memory = Buffer.from(new ArrayBuffer(bytes));
    this.words = new Int32Array(this.memory.buffer);
    this.view = new DataView(this.memory.buffer);
    this.base = calls.address(this.memory);
    for (let i = 0; i < BATCH_SIZE; i++) {
      const header = i * MMSGHDR_BYTES;
      this.#writeLong(header, this.base + NAMES_AT + i * NAME_BYTES);
      this.#writeLong(header + 16, this.base + IOVECS_AT + i * IOVEC_BYTES);
      this.#writeLong(header + 24, 1);
      this.#writeLong(header + 32, this.base + CONTROLS_AT + i * CONTROL_BYTES);
      this.#writeLong(IOVECS_AT + i * IOVEC_BYTES, this.base + PAYLOADS_AT + i * PAYLOAD_STRIDE_BYTES);
      this.#writeLong(IOVECS_AT + i * IOVEC_BYTES + 8, PAYLOAD_BYTES);
    }
  }

  #writeLong(at: number, value: number): void {
    this.memory.writeBigUInt64LE(BigInt(value), at);
  }
}

/** The datagrams of the last receive, until the next one overwrites them. */
export class ReceiveBatch extends Batch {
  constructor(calls: Syscalls) {
    super(calls, PAYLOADS_AT + BATCH_SIZE * PAYLOAD_STRIDE_BYTES);
  }

  /** Receives without blocking. Returns how many datagrams there were, or -1 (see errno). */
  receive(fd: number): number {
    const { words } = this;
    // The kernel overwrites these lengths, so they are set again before every call.
    for (let i = 0; i < BATCH_SIZE; i++) {
      words[i * HEADER_WORDS + NAMELEN_WORD] = SOCKADDR_MAX_BYTES;
      words[i * HEADER_WORDS + CONTROLLEN_WORD] = CONTROL_BYTES;
    }
    return this.calls.recvmmsg(fd, this.base, BATCH_SIZE);
  }

  /** The offset in `memory` of the sockaddr of datagram `i`'s sender; a multiple of 4. */
  sourceAt(i: number): number {
    return NAMES_AT + i * NAME_BYTES;
  }

  /** The offset of its payload. The HEADROOM_BYTES before it and the PAYLOAD_BYTES from it on may be written to. */
  payloadAt(i: number): number {
    return PAYLOADS_AT + i * PAYLOAD_STRIDE_BYTES;
  }

  lengthOf(i: number): number {
    return this.words[i * HEADER_WORDS + LENGTH_WORD] as number;
  }

  /** The offset of its control messages, and how many bytes they have. */
  controlAt(i: number): number {
    return CONTROLS_AT + i * CONTROL_BYTES;
  }

  controlLength(i: number): number {
    return this.words[i * HEADER_WORDS + CONTROLLEN_WORD] as number;
  }
}

/** Is told about datagrams that the kernel did not take. */
export interface SendFailures {
  /** `count` datagrams, from number `first` of the batch on, were not sent. */
  onFailure(errno: string, first: number, count: number): void;
}

/** Errors after which the next datagram would fail too. */
const FULL: ReadonlySet<string> = new Set(['EAGAIN', 'ENOBUFS', 'ENOMEM']);

/** Datagrams that are to leave one unconnected socket, in their order. Their bytes stay in the memory that they were received in. */
export class SendBatch extends Batch {
  /** Datagrams added since the last flush. */
  count = 0;
  /** Halves of the address of that memory: values passed between functions then stay small integers, which V8 does not allocate. */
  readonly #baseLow: number;
  readonly #baseHigh: number;

  constructor(calls: Syscalls, received: ReceiveBatch) {
    super(calls, CONTROLS_END);
    this.#baseLow = received.base % TWO_TO_32;
    this.#baseHigh = Math.floor(received.base / TWO_TO_32);
  }

  /**
   * Adds the `length` bytes at `at` of the receive batch's memory, which must not change until the flush. `to`: a sockaddr. Call it only while
   * `count` is below BATCH_SIZE.
   */
  add(at: number, length: number, to: Int32Array): void {
    const { words } = this;
    const i = this.count++;
    const iovec = IOVECS_WORD + i * IOVEC_WORDS;
    const low = this.#baseLow + at;
    words[iovec] = low | 0;
    words[iovec + 1] = low < TWO_TO_32 ? this.#baseHigh : this.#baseHigh + 1;
    words[iovec + 2] = length;
    const name = NAMES_WORD + i * NAME_WORDS;
    for (let k = 0; k < to.length; k++) words[name + k] = to[k] as number;
    words[i * HEADER_WORDS + NAMELEN_WORD] = to.length * 4;
    words[i * HEADER_WORDS + CONTROLLEN_WORD] = 0;
  }

  /** Sends what was added, and forgets it. Returns how many datagrams the kernel took; `failures` is told of the others. Never blocks. */
  flush(fd: number, failures: SendFailures): number {
    const { count } = this;
    this.count = 0;
    let sent = 0;
    for (let at = 0; at < count; ) {
      const took = this.calls.sendmmsg(fd, this.base + at * MMSGHDR_BYTES, count - at);
      if (took > 0) {
        sent += took;
        at += took;
        continue;
      }
      const errno = this.calls.errno();
      const lost = FULL.has(errno) ? count - at : 1;
      failures.onFailure(errno, at, lost);
      at += lost;
    }
    return sent;
  }
}

/** What the fences of the thread receive into and send from. */
export interface DatagramBatches {
  readonly received: ReceiveBatch;
  readonly sends: SendBatch;
}

export function createDatagramBatches(calls: Syscalls): DatagramBatches {
  const received = new ReceiveBatch(calls);
  return { received, sends: new SendBatch(calls, received) };
}

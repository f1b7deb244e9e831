/** Reading the bytes of a capture: numbers in both byte orders, and a queue of what has arrived. Missing bytes of a number read as zero. */

export function u16be(bytes: Uint8Array, at: number): number {
  return ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0);
}

export function u32be(bytes: Uint8Array, at: number): number {
  return ((u16be(bytes, at) << 16) | u16be(bytes, at + 2)) >>> 0;
}

/** The byte order of a file's writer. */
export interface ByteOrder {
  u16(bytes: Uint8Array, at: number): number;
  u32(bytes: Uint8Array, at: number): number;
}

export const BIG_ENDIAN: ByteOrder = { u16: u16be, u32: u32be };

const u16le = (bytes: Uint8Array, at: number): number => ((bytes[at + 1] ?? 0) << 8) | (bytes[at] ?? 0);

export const LITTLE_ENDIAN: ByteOrder = {
  u16: u16le,
  u32: (bytes, at) => ((u16le(bytes, at + 2) << 16) | u16le(bytes, at)) >>> 0,
};

const NO_BYTES = new Uint8Array(0);

/** Bytes that have arrived and are not read yet. They stay in the chunks that they came in: only a record that crosses chunks is copied. */
export class ByteQueue {
  size = 0;
  /** Offset in the file of the first unread byte. */
  offset = 0;
  #chunks: Uint8Array[] = [];

  /** Takes a chunk without copying it: the chunk must not change before it is read. */
  push(chunk: Uint8Array): void {
    this.#chunks.push(plain(chunk));
    this.size += chunk.length;
  }

  /** The first `count` bytes, contiguous, which stay in the queue; undefined when there are fewer. */
  peek(count: number): Uint8Array | undefined {
    if (count > this.size) return undefined;
    let first = this.#chunks[0] ?? NO_BYTES;
    if (first.length < count) {
      first = plain(Buffer.concat(this.#chunks));
      this.#chunks = [first];
    }
    return first.subarray(0, count);
  }

  /** Drops up to `count` bytes; returns how many. */
  skip(count: number): number {
    const skipped = Math.min(count, this.size);
    this.size -= skipped;
    this.offset += skipped;
    let left = skipped;
    for (let first = this.#chunks[0]; first !== undefined && left >= first.length; first = this.#chunks[0]) {
      left -= first.length;
      this.#chunks.shift();
    }
    if (left > 0) this.#chunks[0] = this.#chunks[0]?.subarray(left) ?? NO_BYTES;
    return skipped;
  }
}

/** As a plain Uint8Array: each view of a Buffer is a Buffer again, which costs several times as much to make. */
function plain(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
}

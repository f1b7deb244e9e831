/**
 * Helpers for reading a capture: integers in both byte orders, and a queue of received bytes. Bytes beyond the end of a
 * buffer read as zero.
 */

export function u16be(bytes: Uint8Array, at: number): number {
  return ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0);
}

export function u32be(bytes: Uint8Array, at: number): number {
  return ((u16be(bytes, at) << 16) | u16be(bytes, at + 2)) >>> 0;
}

/** Reads integers in the byte order that a file was written in. */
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

/**
 * A queue of received but unread bytes. They stay in their original chunks, and are copied only if a record spans
 * chunks.
 */
export class ChunkQueue {
  size = 0;
  /** Offset in the file of the first unread byte. */
  offset = 0;
  #chunks: Uint8Array[] = [];

  /** Appends a chunk without copying it. The chunk must not be modified until it has been read. */
  push(chunk: Uint8Array): void {
    this.#chunks.push(plain(chunk));
    this.size += chunk.length;
  }

  /** Returns the first `count` bytes as one array without consuming them, or undefined if there are fewer. */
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

/** Each view of a Buffer is also a Buffer, which is several times slower to create than a plain Uint8Array. */
function plain(bytes: Uint8Array): Uint8Array {
  return new Uint8Array(bytes.buffer, bytes.byteOffset, bytes.length);
}

/**
 * LZW in the format of Go's compress/lzw, with LSB bit order and 8-bit literals. Upstream memberlist compresses every
 * push/pull this way. Codes have 9 to 12 bits. Code 256 clears the table, and code 257 ends the data. A single 12-bit
 * code can expand to 4 KiB, so the decoder limits the size of its output.
 */
import { type CodecReason, failed, type Parsed } from '../reason.ts';

const LITERALS = 256;
const CLEAR = 256;
const END = 257;
const MIN_WIDTH = 9;
const MAX_WIDTH = 12;
const TABLE = 1 << MAX_WIDTH;
const NONE = -1;

/** How much output a streaming decoder emits at a time. One code expands to at most 4 KiB. */
const PIECE_BYTES = 64 * 1024;
const FIRST_PIECE_BYTES = 4 * 1024;

/** Receives the output in order. `piece` is valid only during the call. */
type Emit = (piece: Uint8Array) => void;

export interface LzwDecoder {
  /**
   * Decodes the next chunk. On failure it returns the reason, and the decoder cannot be used any further. As in Go,
   * data after the end code is ignored.
   */
  push(chunk: Uint8Array, emit: Emit): CodecReason | undefined;
  /** Whether the end code has been read. */
  ended(): boolean;
}

/** What a decoder keeps between chunks: the table, the bits of an incomplete code, and the output. */
class State {
  /**
   * Each code stands for a string. These three arrays are indexed by code. `suffix` holds the string's last byte,
   * `prefix` holds the code for the string without that byte, and `lengths` holds the string's length.
   */
  readonly suffix = new Uint8Array(TABLE);
  readonly prefix = new Uint16Array(TABLE);
  readonly lengths = new Uint16Array(TABLE).fill(1, 0, LITERALS);
  width = MIN_WIDTH;
  highest = END;
  last = NONE;
  bits = 0;
  bitCount = 0;
  ended = false;
  /** Input bytes read by the last call of decode. */
  taken = 0;
  out: Uint8Array = new Uint8Array(0);
  written = 0;

  reset(): void {
    this.width = MIN_WIDTH;
    this.highest = END;
    this.last = NONE;
    this.bits = 0;
    this.bitCount = 0;
    this.ended = false;
    this.taken = 0;
    this.written = 0;
  }
}

/**
 * Decodes until the input runs out or the end code is read. `state.out` may hold up to `outMax` bytes. If another
 * `size` bytes do not fit, this calls `makeRoom(size)`, which must grow or flush the output and return the new maximum.
 */
function decode(
  state: State,
  bytes: Uint8Array,
  outMax: number,
  makeRoom: (size: number) => number,
): CodecReason | undefined {
  let max = outMax;
  const { suffix, prefix, lengths } = state;
  let { width, highest, last, bits, bitCount } = state;
  let at = 0;
  let reason: CodecReason | undefined;
  for (;;) {
    while (bitCount < width && at < bytes.length) {
      bits |= (bytes[at++] as number) << bitCount;
      bitCount += 8;
    }
    if (bitCount < width) break;
    const code = bits & ((1 << width) - 1);
    bits >>>= width;
    bitCount -= width;
    if (code === END) {
      state.ended = true;
      break;
    }
    if (code === CLEAR) {
      width = MIN_WIDTH;
      highest = END;
      last = NONE;
      continue;
    }
    if (code > highest) {
      reason = 'lzw_code';
      break;
    }
    // A code may refer to the table entry that is only now being defined. Its string is then the previous string,
    // followed by that string's first byte.
    const completes = code === highest && last !== NONE;
    const base = completes ? last : code;
    const size = (lengths[base] as number) + (completes ? 1 : 0);
    if (state.written + size > max) {
      max = makeRoom(size);
      if (state.written + size > max) {
        reason = 'expanded_limit';
        break;
      }
    }
    const first = writeText(state, base);
    if (completes) state.out[state.written + size - 1] = first;
    state.written += size;
    if (last !== NONE) {
      suffix[highest] = first;
      prefix[highest] = last;
      lengths[highest] = (lengths[last] as number) + 1;
    }
    last = code;
    highest++;
    if (highest === 1 << width) {
      if (width < MAX_WIDTH) width++;
      else {
        last = NONE;
        highest--;
      }
    }
  }
  state.taken = at;
  state.width = width;
  state.highest = highest;
  state.last = last;
  state.bits = bits;
  state.bitCount = bitCount;
  return reason;
}

/** Appends the string of `code` to the output, writing it backwards. Returns its first byte. */
function writeText({ out, written, suffix, prefix, lengths }: State, code: number): number {
  let to = written + (lengths[code] as number) - 1;
  let rest = code;
  while (rest >= LITERALS) {
    out[to--] = suffix[rest] as number;
    rest = prefix[rest] as number;
  }
  out[to] = rest;
  return rest;
}

/** decodeLzw is synchronous, so all calls can share one set of tables. */
const shared = new State();
shared.out = new Uint8Array(PIECE_BYTES);

/**
 * Decompresses `bytes` into a new buffer of at most `maxBytes`. Never throws. A missing end code gives `truncated`,
 * like Go's "unexpected EOF".
 */
export function decodeLzw(bytes: Uint8Array, maxBytes: number): Parsed<Uint8Array> {
  shared.reset();
  const kept = shared.out;
  let limit = Math.min(maxBytes, kept.length);
  const reason = decode(shared, bytes, limit, (size) => {
    const needed = shared.written + size;
    if (needed > maxBytes) return limit;
    const bigger = new Uint8Array(Math.min(maxBytes, Math.max(needed, shared.out.length * 2)));
    bigger.set(shared.out.subarray(0, shared.written));
    shared.out = bigger;
    limit = bigger.length;
    return limit;
  });
  // Most messages are small, so Node's buffer pool is cheaper than a separate allocation.
  const pooled = Buffer.allocUnsafe(shared.written);
  pooled.set(shared.out.subarray(0, shared.written));
  const value = new Uint8Array(pooled.buffer, pooled.byteOffset, pooled.length);
  shared.out = kept;
  if (reason !== undefined) return failed(reason, shared.taken - 1);
  return shared.ended ? { ok: true, value } : failed('truncated', bytes.length + 1);
}

/**
 * Creates a streaming decoder that emits at most `maxBytes` in total. It needs memory only for its tables and
 * PIECE_BYTES of output.
 */
export function createLzwDecoder(maxBytes: number): LzwDecoder {
  const state = new State();
  // Most streams hold only a ping or a small push/pull, so the output buffer starts small.
  state.out = new Uint8Array(FIRST_PIECE_BYTES);
  let emitted = 0;
  let reason: CodecReason | undefined;
  return {
    push(chunk, emit) {
      if (state.ended || reason !== undefined) return reason;
      const flush = () => {
        if (state.written === 0) return;
        emitted += state.written;
        const piece = state.out.subarray(0, state.written);
        state.written = 0;
        emit(piece);
      };
      const limit = () => Math.min(state.out.length, maxBytes - emitted);
      reason = decode(state, chunk, limit(), () => {
        flush();
        if (state.out.length < PIECE_BYTES) state.out = new Uint8Array(PIECE_BYTES);
        return limit();
      });
      flush();
      return reason;
    },
    ended: () => state.ended,
  };
}

/**
 * Compresses `input`. With `clearWhenFull`, the encoder clears a full code table, and the output is identical to Go's.
 * Without it, the encoder keeps using the full table, as some other encoders do.
 */
export function encodeLzw(input: Uint8Array, clearWhenFull = true): Uint8Array {
  const out: number[] = [];
  let bits = 0;
  let bitCount = 0;
  let width = 9;
  let highest = END;
  let table = new Map<number, number>();
  const write = (code: number): void => {
    bits |= code << bitCount;
    bitCount += width;
    while (bitCount >= 8) {
      out.push(bits & 0xff);
      bits >>>= 8;
      bitCount -= 8;
    }
  };
  /**
   * Adds an entry to the code table. Returns false if no entry was added, because the table is full or has just been
   * cleared.
   */
  const advance = (): boolean => {
    if (highest === TABLE - 1) return false;
    highest++;
    if (highest === 1 << width && width < 12) width++;
    if (highest !== TABLE - 1 || !clearWhenFull) return true;
    write(CLEAR);
    width = 9;
    highest = END;
    table = new Map();
    return false;
  };
  write(CLEAR);
  let code = input[0];
  for (const byte of input.subarray(1)) {
    const key = ((code ?? 0) << 8) | byte;
    const known = table.get(key);
    if (known !== undefined) {
      code = known;
      continue;
    }
    write(code ?? 0);
    code = byte;
    if (advance()) table.set(key, highest);
  }
  if (code !== undefined) {
    write(code);
    advance();
  }
  write(END);
  if (bitCount > 0) out.push(bits & 0xff);
  return Uint8Array.from(out);
}

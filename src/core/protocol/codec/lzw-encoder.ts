/** Compresses with LZW (lzw.ts). The output is identical to that of Go's compress/lzw. */
import { SLICE_BYTES, type Work } from '../work.ts';
import { LZW_CODES } from './lzw.ts';

const { clear: CLEAR, end: END, minWidth: MIN_WIDTH, maxWidth: MAX_WIDTH } = LZW_CODES;
const CODE_MAX = (1 << MAX_WIDTH) - 1;
/** The hash table is at most a quarter full. */
const SLOT_BITS = MAX_WIDTH + 2;
/** The multiplier for Fibonacci hashing. */
const GOLDEN_RATIO = 0x9e3779b1;

/** The hash table of the last encoder that has finished. */
let spareSlots: Int32Array | undefined;

class Encoder {
  /** An entry is a string's prefix code (12 bits), its last byte (8) and its own code (12). A free slot holds 0. */
  readonly slots: Int32Array;
  readonly #out: Uint8Array;
  readonly #clearsWhenFull: boolean;
  #written = 0;
  #bits = 0;
  #bitCount = 0;
  #width: number = MIN_WIDTH;
  #highest: number = END;
  /** The code of the input that has been read but not written. */
  #pending: number | undefined;

  constructor(input: Uint8Array, slots: Int32Array, clearsWhenFull: boolean) {
    // At worst, each byte needs a code of 12 bits. The rest covers the clear and end codes.
    this.#out = Buffer.allocUnsafe(Math.ceil(input.length * 1.501) + 8);
    this.slots = slots;
    this.#clearsWhenFull = clearsWhenFull;
    this.#pending = input[0];
    this.#clear();
  }

  take(input: Uint8Array, from: number, to: number): void {
    const { slots } = this;
    let code = this.#pending as number;
    for (let at = from; at < to; at++) {
      const byte = input[at] as number;
      const key = (code << 8) | byte;
      let slot = Math.imul(key, GOLDEN_RATIO) >>> (32 - SLOT_BITS);
      let entry = slots[slot] as number;
      while (entry !== 0 && entry >>> MAX_WIDTH !== key) {
        slot = (slot + 1) & (slots.length - 1);
        entry = slots[slot] as number;
      }
      if (entry !== 0) {
        code = entry & CODE_MAX;
        continue;
      }
      this.#write(code);
      code = byte;
      if (this.#addCode()) slots[slot] = (key << MAX_WIDTH) | this.#highest;
    }
    this.#pending = code;
  }

  end(): Uint8Array {
    if (this.#pending !== undefined) {
      this.#write(this.#pending);
      this.#addCode();
    }
    this.#write(END);
    if (this.#bitCount > 0) this.#out[this.#written++] = this.#bits;
    return this.#out.subarray(0, this.#written);
  }

  #write(code: number): void {
    this.#bits |= code << this.#bitCount;
    for (this.#bitCount += this.#width; this.#bitCount >= 8; this.#bitCount -= 8) {
      this.#out[this.#written++] = this.#bits;
      this.#bits >>>= 8;
    }
  }

  /** Returns false if no code was added, because the table is full or has just been cleared. */
  #addCode(): boolean {
    if (this.#highest === CODE_MAX) return false;
    if (++this.#highest === 1 << this.#width) this.#width++;
    if (this.#highest !== CODE_MAX || !this.#clearsWhenFull) return true;
    this.#clear();
    return false;
  }

  #clear(): void {
    this.#write(CLEAR);
    this.#width = MIN_WIDTH;
    this.#highest = END;
    this.slots.fill(0);
  }
}

/** Without `clearsWhenFull`, the encoder keeps using a full code table, as some encoders other than Go's do. */
export function* encodeLzw(input: Uint8Array, clearsWhenFull = true): Work<Uint8Array> {
  yield input.length;
  const encoder = new Encoder(input, spareSlots ?? new Int32Array(1 << SLOT_BITS), clearsWhenFull);
  spareSlots = undefined;
  for (let from = 1; from < input.length; from += SLICE_BYTES) {
    if (from > 1) yield SLICE_BYTES;
    encoder.take(input, from, Math.min(input.length, from + SLICE_BYTES));
  }
  const compressed = encoder.end();
  spareSlots = encoder.slots;
  return compressed;
}

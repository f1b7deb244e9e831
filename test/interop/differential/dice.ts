/** The seeded choices from which one frame is made. */

/** Bytes that mean something: message types, and msgpack's heads. */
const TELLING_BYTES = [
  0, 1, 2, 4, 6, 7, 8, 9, 10, 12, 22, 0x7f, 0x80, 0x81, 0x90, 0x91, 0xa0, 0xc0, 0xc1, 0xc2, 0xc3, 0xc4, 0xca, 0xcb,
  0xcc, 0xcd, 0xd0, 0xd4, 0xd9, 0xda, 0xdc, 0xde, 0xe0, 244, 0xff,
];

export class Dice {
  /** False once a choice has made the frame one that no member writes. */
  isOrdinary = true;
  #state: number;
  /** How often, in a thousand, `odd` is true. A quarter of all frames have no oddity. */
  readonly #oddness: number;

  constructor(seed: number) {
    this.#state = Math.imul(seed, 0x9e3779b1);
    this.#oddness = this.pick([0, 10, 25, 80]);
  }

  /** An integer from 0 to `limit` - 1, by mulberry32. */
  below(limit: number): number {
    this.#state = (this.#state + 0x6d2b79f5) | 0;
    let x = Math.imul(this.#state ^ (this.#state >>> 15), 1 | this.#state);
    x = (x + Math.imul(x ^ (x >>> 7), 61 | x)) ^ x;
    return Math.floor((((x ^ (x >>> 14)) >>> 0) / 2 ** 32) * limit);
  }

  oneIn(count: number): boolean {
    return this.below(count) === 0;
  }

  pick<T>(choices: readonly T[]): T {
    return choices[this.below(choices.length)] as T;
  }

  /** Calls one of `makers`. */
  either<T>(...makers: readonly (() => T)[]): T {
    return this.pick(makers)();
  }

  bytes(count: number): Buffer {
    const out = Buffer.allocUnsafe(count);
    for (let i = 0; i < count; i++) out[i] = this.below(256);
    return out;
  }

  /** Whether to depart here from what members write. `weight` makes that more or less likely. */
  odd(weight = 1): boolean {
    const isOdd = this.below(1_000) < this.#oddness * weight;
    if (isOdd) this.isOrdinary = false;
    return isOdd;
  }

  /** Returns `bytes`, or now and then a copy with bytes changed, inserted, repeated, taken out or cut off. */
  damaged(bytes: Buffer, weight = 1): Buffer {
    if (!this.odd(weight)) return bytes;
    const out = [...bytes];
    for (let left = 1 + this.below(2); left > 0; left--) {
      // The first bytes hold the types and lengths.
      const at = this.below(this.oneIn(4) ? Math.min(6, out.length) : out.length);
      this.either<unknown>(
        () => out.splice(at, 1, this.below(256)),
        () => out.splice(at, 1, (out[at] ?? 0) ^ (1 << this.below(8))),
        () => out.splice(at, 1, this.pick(TELLING_BYTES)),
        () => out.splice(at, 0, this.pick(TELLING_BYTES)),
        () => out.splice(at, 0, ...out.slice(at, at + this.below(16))),
        () => out.splice(at, 1 + this.below(3)),
        () => out.splice(at),
        () => out.push(...this.bytes(1 + this.below(20))),
      );
    }
    return Buffer.from(out);
  }
}

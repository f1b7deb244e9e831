/** A FIFO buffer for the bytes of an incomplete value. It rarely has to move its content. */
export class ByteQueue {
  #bytes: Uint8Array = new Uint8Array(0);
  #start = 0;
  #end = 0;

  get length(): number {
    return this.#end - this.#start;
  }

  /** All bytes in the queue, as a view that is valid until the next `append`. */
  view(): Uint8Array {
    return this.#bytes.subarray(this.#start, this.#end);
  }

  append(chunk: Uint8Array): void {
    if (this.#end + chunk.length > this.#bytes.length) {
      const held = this.view();
      const needed = held.length + chunk.length;
      // Allocate twice the needed size, so that appending many small chunks takes amortised linear time.
      if (needed * 2 > this.#bytes.length) this.#bytes = new Uint8Array(needed * 2);
      this.#bytes.set(held);
      this.#start = 0;
      this.#end = held.length;
    }
    this.#bytes.set(chunk, this.#end);
    this.#end += chunk.length;
  }

  take(count: number): void {
    this.#start += count;
    if (this.#start < this.#end) return;
    this.#start = 0;
    this.#end = 0;
  }
}

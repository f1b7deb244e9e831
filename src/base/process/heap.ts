/** Keeps the heaps of a long-running process close to the size of their live objects. */
import { setFlagsFromString } from 'node:v8';
import { runInNewContext } from 'node:vm';

/**
 * How much a heap may grow beyond its live objects before V8 collects garbage. The default is up to 300%. V8 also
 * shrinks an idle heap, but only from the event loop. That does not help the engine thread, which forwards gossip in a
 * blocking loop and never returns to its event loop.
 */
const HEAP_GROWTH_PERCENT = 25;

/**
 * Limits heap growth in all threads. Call it late during startup, because changing a V8 flag invalidates the code cache
 * for Node.js's built-in modules.
 */
export function limitHeapGrowth(): void {
  setFlagsFromString(`--heap-growing-percent=${HEAP_GROWTH_PERCENT}`);
  // After a burst of connections, V8 would allocate some objects of each connection in the old generation. Once dead,
  // those keep all the others alive until a full collection.
  setFlagsFromString('--no-allocation-site-pretenuring');
  // For `noteBufferBytes`.
  setFlagsFromString('--expose-gc');
}

/** About a third of what makes V8 start a full collection of a small heap. */
const BUFFER_BYTES_PER_COLLECTION = 4 * 1024 * 1024;
let bufferBytes = 0;
let collect: typeof gc;

/**
 * Call it after allocating a short-lived Buffer. Its bytes count towards the next full collection, but not towards the
 * next collection of new objects, which would free them at a fiftieth of the cost. So this starts one of those.
 */
export function noteBufferBytes(bytes: number): void {
  bufferBytes += bytes;
  if (bufferBytes < BUFFER_BYTES_PER_COLLECTION) return;
  bufferBytes = 0;
  // Only a context that is created after `limitHeapGrowth` has the function.
  collect ??= runInNewContext('globalThis.gc');
  collect?.({ type: 'minor' });
}

/** Also keeps the space for new objects at its initial size. By default, steady garbage grows it by over 100 MB. */
export function keepHeapSmall(): void {
  limitHeapGrowth();
  setFlagsFromString('--semi-space-growth-factor=1');
}

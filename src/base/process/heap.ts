/** Keeps the heaps of a long-running process close to the size of their live objects. */
import { setFlagsFromString } from 'node:v8';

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
}

/** Also keeps the space for new objects at its initial size. By default, steady garbage grows it by over 100 MB. */
export function keepHeapSmall(): void {
  limitHeapGrowth();
  setFlagsFromString('--semi-space-growth-factor=1');
}

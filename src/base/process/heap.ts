/** Keeps the heaps of a long-running process close to what they hold. */
import { setFlagsFromString } from 'node:v8';

/**
 * By how much a heap may grow beyond its live objects before it is collected. Left to itself V8 allows up to 300%, and shrinks an idle heap from the event
 * loop, to which the engine's thread never returns.
 */
const HEAP_GROWTH_PERCENT = 25;

/** Applies to all threads. Call it late in the start: node's cache of its own compiled code is valid only for unchanged flags. */
export function limitHeapGrowth(): void {
  setFlagsFromString(`--heap-growing-percent=${HEAP_GROWTH_PERCENT}`);
}

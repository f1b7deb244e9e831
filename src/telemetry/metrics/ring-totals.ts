/** Keeps what the fences of a ring counted when they go, so that the ring's counters never run backwards. */

import { BoundedTable } from '../../gossip/bounded.ts';
import { addCounters, COUNTER_BYTES } from '../../policy/counters.ts';
import type { FenceState } from '../fence-state.ts';

/** Rings that are remembered; each takes 35 kB. A node has far fewer, but their names can come and go for as long as the process runs. */
export const TOTALS_MAX = 256;

export interface RingTotals {
  /** Takes the counts of fences that are about to close. */
  keep(fences: readonly Pick<FenceState, 'config' | 'counterBuffers'>[]): void;
  /** As one more counter buffer of the ring with this label. */
  of(label: Uint8Array): readonly ArrayBufferLike[];
}

export function createRingTotals(): RingTotals {
  const totals = new BoundedTable<ArrayBuffer>(TOTALS_MAX);
  const keyOf = (label: Uint8Array) => Buffer.from(label).toString('hex');
  return {
    keep(fences) {
      for (const { config, counterBuffers } of fences) {
        const key = keyOf(config.label);
        const sum = totals.get(key) ?? new ArrayBuffer(COUNTER_BYTES);
        addCounters(sum, counterBuffers());
        totals.put(key, sum, false);
      }
    },
    of(label) {
      const sum = totals.get(keyOf(label));
      if (sum === undefined) return [];
      // Whose counts are read stays known.
      totals.put(keyOf(label), sum, false);
      return [sum];
    },
  };
}

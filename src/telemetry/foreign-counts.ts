/** Counts foreign frames for the metrics. It works at a scrape, from what the fences have recorded anyway. */

import type { CounterReading } from '../policy/counters.ts';
import type { FenceState } from './fence-state.ts';
import { isKnock } from './knock-counts.ts';
import { type MetricValue, one } from './metrics/metrics-page.ts';
import { FOREIGN_LABELS_MAX, type ForeignLabel } from './recent-rejections.ts';

/** Inbound frames that were rejected for their label or sender, or that passed only because the stage was `observe`. */
export function countKnocks({ rejected, wouldReject }: CounterReading): number {
  return [...rejected, ...wouldReject.filter(({ stage }) => stage === 'accept')]
    .filter(isKnock)
    .reduce((sum, { value }) => sum + value, 0);
}

/**
 * Counters by foreign label over fences that come and go; they never run backwards. A label keeps its series until it has been silent for the
 * memory window, so that a sender of random labels cannot make new series with every scrape.
 */
export class ForeignLabelCounters {
  readonly #seriesMax: number;
  readonly #series = new Map<string, { readonly value: number; readonly untilMs: number }>();
  /** What each fence had counted at the last scrape, by label. */
  readonly #before = new WeakMap<FenceState, ReadonlyMap<string, number>>();

  constructor(seriesMax: number) {
    this.#seriesMax = seriesMax;
  }

  read(fences: readonly FenceState[], nowMs: number): MetricValue[] {
    for (const fence of fences) {
      for (const { label, count, lastMs } of this.#sinceLastScrape(fence)) {
        const { value, untilMs } = this.#series.get(label) ?? { value: 0, untilMs: 0 };
        const endMs = lastMs + fence.config.memory.windowMs;
        if (endMs < nowMs) continue;
        this.#series.set(label, { value: value + count, untilMs: Math.max(untilMs, endMs) });
      }
    }
    // A Map keeps its order, so labels that have a series come before new ones.
    let kept = 0;
    for (const [label, { untilMs }] of this.#series) {
      if (untilMs < nowMs || ++kept > this.#seriesMax) this.#series.delete(label);
    }
    return [...this.#series].map(([label, { value }]) => one(value, { label }));
  }

  #sinceLastScrape(fence: FenceState): ForeignLabel[] {
    const before = this.#before.get(fence);
    // At time 0 no label is older than the window. Silent labels are needed too, because their counts go on when they return.
    const labels = fence.rejections.foreignLabels(0, FOREIGN_LABELS_MAX);
    this.#before.set(fence, new Map(labels.map(({ label, count }) => [label, count])));
    return labels.map((row) => {
      const known = before?.get(row.label) ?? 0;
      // A lower count means that the fence forgot the label and began again.
      const count = row.count < known ? row.count : row.count - known;
      return { ...row, count };
    });
  }
}

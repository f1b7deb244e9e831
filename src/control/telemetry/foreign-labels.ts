/** Counts frames by foreign label. The counts are computed on read, from data that the fences record anyway. */
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { FOREIGN_LABELS_MAX, type ForeignLabel, type RecentRejections } from './recent-rejections.ts';

export interface LabelCount {
  /** The cluster label, escaped so that it is safe to print. */
  readonly label: string;
  readonly count: number;
}

interface CountingFence {
  readonly config: Pick<FenceConfig, 'memory'>;
  readonly rejections: Pick<RecentRejections, 'foreignLabels'>;
}

/**
 * Keeps a monotonic counter for each foreign cluster label, even as fences start and stop. A label keeps its metric
 * series until no fence has seen the label for the duration `memory.window`. If new labels could replace existing
 * series, a sender of random labels could create new series at every scrape.
 */
export class ForeignLabelCounters {
  readonly #seriesMax: number;
  readonly #series = new Map<string, { readonly value: number; readonly untilMs: number }>();
  /** Each fence's counts at the previous read, by label. */
  readonly #before = new WeakMap<CountingFence, ReadonlyMap<string, number>>();

  constructor(seriesMax: number) {
    this.#seriesMax = seriesMax;
  }

  read(fences: readonly CountingFence[], nowMs: number): LabelCount[] {
    for (const fence of fences) {
      for (const { label, count, lastMs } of this.#sinceLastReading(fence)) {
        const { value, untilMs } = this.#series.get(label) ?? { value: 0, untilMs: 0 };
        const endMs = lastMs + fence.config.memory.windowMs;
        if (endMs < nowMs) continue;
        this.#series.set(label, { value: value + count, untilMs: Math.max(untilMs, endMs) });
      }
    }
    // A Map keeps insertion order, so labels that already have a series take priority over new ones.
    let kept = 0;
    for (const [label, { untilMs }] of this.#series) {
      if (untilMs < nowMs || ++kept > this.#seriesMax) this.#series.delete(label);
    }
    return [...this.#series].map(([label, { value }]) => ({ label, count: value }));
  }

  #sinceLastReading(fence: CountingFence): ForeignLabel[] {
    const before = this.#before.get(fence);
    // Pass 0 as the start time, to include labels that have not been seen for longer than `memory.window`. If such a
    // label reappears, the fence continues from its old count. This class needs that old count to compute the increase.
    const labels = fence.rejections.foreignLabels(0, FOREIGN_LABELS_MAX);
    this.#before.set(fence, new Map(labels.map(({ label, count }) => [label, count])));
    return labels.map((row) => {
      const known = before?.get(row.label) ?? 0;
      // If the count has dropped since the last read, the fence has evicted the label and restarted its count from
      // zero.
      const count = row.count < known ? row.count : row.count - known;
      return { ...row, count };
    });
  }
}

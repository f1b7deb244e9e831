/** Counts frames by their foreign label. It works when it is read, from what the fences have recorded anyway. */
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { FOREIGN_LABELS_MAX, type ForeignLabel, type RecentRejections } from './recent-rejections.ts';

export interface LabelCount {
  /** Escaped. */
  readonly label: string;
  readonly count: number;
}

interface CountingFence {
  readonly config: Pick<FenceConfig, 'memory'>;
  readonly rejections: Pick<RecentRejections, 'foreignLabels'>;
}

/**
 * Counters by foreign label over fences that come and go; they never run backwards. A label keeps its series until it has been silent for the
 * memory window, so that a sender of random labels cannot make new series with every scrape.
 */
export class ForeignLabelCounters {
  readonly #seriesMax: number;
  readonly #series = new Map<string, { readonly value: number; readonly untilMs: number }>();
  /** What each fence had counted at the last reading, by label. */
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
    // A Map keeps its order, so labels that have a series come before new ones.
    let kept = 0;
    for (const [label, { untilMs }] of this.#series) {
      if (untilMs < nowMs || ++kept > this.#seriesMax) this.#series.delete(label);
    }
    return [...this.#series].map(([label, { value }]) => ({ label, count: value }));
  }

  #sinceLastReading(fence: CountingFence): ForeignLabel[] {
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

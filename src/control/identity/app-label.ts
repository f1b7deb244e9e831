/**
 * Learns which label the app has. A frame from the app's namespace only suggests a label, because another process there may have sent it. The label counts
 * once the app answers a ping that carries it. So no peer can talk the fence into a label.
 */

import type { Clock } from '../../base/process/clock.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';

/** How long the app is not asked again about a label that it did not answer to, ms. Each such ping costs a line in its log. */
export const REFUSED_MS = 5_000;
const REFUSED_MAX = 16;
/** Trials that run or wait at a time. Another process in the app's namespace may suggest any number of labels. */
export const TRIALS_MAX = 8;

export interface AppLabelOptions {
  readonly clock: Pick<Clock, 'now'>;
  /** Whether the app answers a ping with the label. */
  answersTo(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<boolean>;
  /** Resolves once the label is in force. */
  onLearned(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void>;
}

/**
 * Tries the labels in their order, and learns the first that the app answers to. Trials run one after the other, and calls with the same labels share one.
 * Beyond TRIALS_MAX nothing is tried. Never rejects.
 */
export type TryLabels = (labels: readonly Uint8Array[], contact: Omit<Contact, 'atMs'>) => Promise<void>;

export function createLabelTrial({ clock, answersTo, onLearned }: AppLabelOptions): TryLabels {
  const refusedMs = new BoundedTable<number>(REFUSED_MAX);
  const trials = new Map<string, Promise<void>>();
  let last = Promise.resolve();
  const run: TryLabels = async (labels, contact) => {
    for (const label of labels) {
      const key = hexOf(label);
      if (clock.now() - (refusedMs.get(key) ?? Number.NEGATIVE_INFINITY) < REFUSED_MS) continue;
      // The pod's network namespace may disappear while its addresses are read.
      if (await answersTo(label, contact).catch(() => false)) return onLearned(label, contact).catch(() => {});
      refusedMs.put(key, clock.now(), false);
    }
  };
  return (labels, contact) => {
    const key = labels.map(hexOf).join();
    if (!trials.has(key) && trials.size < TRIALS_MAX) {
      last = last.then(() => run(labels, contact)).finally(() => trials.delete(key));
      trials.set(key, last);
    }
    return trials.get(key) ?? Promise.resolve();
  };
}

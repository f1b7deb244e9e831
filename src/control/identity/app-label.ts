/**
 * Learns the app's label. A frame from the app's network namespace only suggests a label, because another process there
 * may have sent it. The label is accepted once the app responds to a ping that carries it. So a peer cannot trick the
 * fence into adopting a label.
 */

import type { Clock } from '../../base/process/clock.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { Contact } from '../../core/gossip/open-joins.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';

/**
 * If the app did not respond to a ping with some label, the fence waits this long before it tries that label again.
 * Each such ping adds a line to the app's log.
 */
export const REFUSED_MS = 5_000;
const REFUSED_MAX = 16;
/**
 * The maximum number of running or queued trials. A trial pings the app to test whether it uses a cluster label. The
 * limit is needed because another process in the app's network namespace could send frames with any number of labels.
 */
export const TRIALS_MAX = 8;

export interface AppLabelOptions {
  readonly clock: Pick<Clock, 'now'>;
  /** Whether the app responds to a ping with the label. */
  respondsToLabel(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<boolean>;
  /** Resolves once the label is in effect. */
  onLearned(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void>;
}

/**
 * Pings the app with each cluster label in order, and learns the first label that gets a response. Calls run one at a
 * time, and concurrent calls with the same labels share one run. A call is ignored if TRIALS_MAX runs are already
 * active or queued. Never rejects.
 */
export type TryLabels = (labels: readonly Uint8Array[], contact: Omit<Contact, 'atMs'>) => Promise<void>;

export function createLabelTrial({ clock, respondsToLabel, onLearned }: AppLabelOptions): TryLabels {
  const refusedMs = new BoundedTable<number>(REFUSED_MAX);
  const trials = new Map<string, Promise<void>>();
  let last = Promise.resolve();
  const run: TryLabels = async (labels, contact) => {
    for (const label of labels) {
      const key = hexOf(label);
      if (clock.now() - (refusedMs.get(key) ?? Number.NEGATIVE_INFINITY) < REFUSED_MS) continue;
      // Reading the pod's addresses throws if its network namespace has disappeared.
      if (await respondsToLabel(label, contact).catch(() => false)) return onLearned(label, contact).catch(() => {});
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

/**
 * Learns the app's label. A frame from the app's network namespace only suggests a label, because another process there
 * may have sent it. The label is accepted once the app responds to a ping that carries it. So a peer cannot trick the
 * fence into adopting a label.
 */

import type { Clock } from '../../base/process/clock.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import { type AppContact, OPEN_JOIN_MS } from '../../core/gossip/open-joins.ts';
import { hexOf } from '../../core/protocol/codec/text.ts';
import type { LabelResponse } from '../probe/ping.ts';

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
  pingApp(label: Uint8Array, contact: AppContact): Promise<LabelResponse>;
  /** Resolves once the label is in effect. */
  onAnswered(label: Uint8Array, contact: AppContact): Promise<void>;
}

interface Trial {
  readonly labels: readonly Uint8Array[];
  readonly contact: AppContact;
  /** When a frame last suggested the labels. */
  readonly suggestedMs: number;
  readonly isRetry?: true;
}

export class LabelTrials {
  readonly #options: AppLabelOptions;
  readonly #failedPings = new BoundedTable<{ readonly atMs: number; readonly response: LabelResponse }>(REFUSED_MAX);
  readonly #running = new Map<string, Promise<void>>();
  readonly #inconclusive = new BoundedTable<Trial>(TRIALS_MAX);
  #last = Promise.resolve();

  constructor(options: AppLabelOptions) {
    this.#options = options;
  }

  /**
   * Pings the app with each cluster label in order, and learns the first label that gets a response. Calls run one at a
   * time, and concurrent calls with the same labels share one run. A call is ignored if TRIALS_MAX runs are already
   * active or queued. Never rejects.
   */
  run(labels: readonly Uint8Array[], contact: AppContact): Promise<void> {
    return this.#enqueue({ labels, contact, suggestedMs: this.#options.clock.now() });
  }

  /**
   * Repeats the trials in which the app was too slow to respond. An app whose only join was rejected in the meantime
   * sends nothing more, so no later frame would suggest its label again. Call it every few seconds.
   */
  retry(): void {
    const nowMs = this.#options.clock.now();
    this.#inconclusive.prune(({ suggestedMs }) => nowMs - suggestedMs > OPEN_JOIN_MS);
    for (const trial of this.#inconclusive.values()) void this.#enqueue({ ...trial, isRetry: true });
  }

  #enqueue(trial: Trial): Promise<void> {
    const key = trial.labels.map(hexOf).join();
    if (!this.#running.has(key) && this.#running.size < TRIALS_MAX) {
      this.#last = this.#last.then(async () => {
        const isOutdated = trial.isRetry && this.#inconclusive.get(key) === undefined;
        if (isOutdated || (await this.#tryLabels(trial))) this.#inconclusive.delete(key);
        else this.#inconclusive.put(key, trial, false);
        this.#running.delete(key);
      });
      this.#running.set(key, this.#last);
    }
    return this.#running.get(key) ?? Promise.resolve();
  }

  /** Resolves to false if a label may still be the app's. */
  async #tryLabels({ labels, contact }: Trial): Promise<boolean> {
    let isConclusive = true;
    for (const label of labels) {
      const response = await this.#ping(label, contact);
      if (response === 'answered') {
        // An app that accepts any label would also answer the older suggestions.
        this.#inconclusive.prune(() => true);
        await this.#options.onAnswered(label, contact).catch(() => {});
        return true;
      }
      if (response !== 'closed') isConclusive = false;
    }
    return isConclusive;
  }

  async #ping(label: Uint8Array, contact: AppContact): Promise<LabelResponse> {
    const { clock, pingApp } = this.#options;
    const key = hexOf(label);
    const failed = this.#failedPings.get(key);
    if (failed !== undefined && clock.now() - failed.atMs < REFUSED_MS) return failed.response;
    // Reading the pod's addresses throws if its network namespace has disappeared.
    const response = await pingApp(label, contact).catch((): LabelResponse => 'absent');
    if (response !== 'answered') this.#failedPings.put(key, { atMs: clock.now(), response }, false);
    return response;
  }
}

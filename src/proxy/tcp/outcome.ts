/**
 * Determines whether a connection that the app opened to a peer has completed, for the health reports. It uses only the
 * order and timing of socket events, so it also works for gossip that the fence cannot read.
 */

import type { ExchangeResult } from '../../core/gossip/history/kinds.ts';
import type { RejectReason } from '../../core/policy/reason.ts';

/**
 * An app closes a connection as soon as it has sent a one-way message or has read a response. If it closes after a
 * silence of this length, it has timed out. The shortest default timeout for a push/pull is dskit's, at 2 s.
 */
export const STALLED_AFTER_MS = 1_500;

const TIMEOUT_REASONS: readonly RejectReason[] = ['idle_timeout', 'hold_timeout'];

/** Calls `report` at most once. It does not call it if the events are inconclusive. */
export class OutcomeWatch {
  readonly #now: () => number;
  #report: ((result: ExchangeResult) => void) | undefined;
  #activeMs: number;
  #hasResponse = false;
  #hasAppClosed = false;
  #hasPeerFinished = false;

  constructor(now: () => number, report: (result: ExchangeResult) => void) {
    this.#now = now;
    this.#report = report;
    this.#activeMs = now();
  }

  /** Records that bytes were forwarded in either direction. */
  progressed(): void {
    this.#activeMs = this.#now();
  }

  responded(): void {
    // A ping has a short deadline, and its response may arrive after the app has stopped waiting.
    if (this.#hasAppClosed) this.#report = undefined;
    this.#hasResponse = true;
    this.progressed();
  }

  appClosed(): void {
    if (this.#hasAppClosed) return;
    this.#hasAppClosed = true;
    if (!this.#hasPeerFinished && this.#now() - this.#activeMs >= STALLED_AFTER_MS) this.#settle('stalled');
  }

  peerFinished(): void {
    this.#hasPeerFinished = true;
    if (!this.#hasResponse && !this.#hasAppClosed) this.#settle('closed');
  }

  peerReset(): void {
    if (!this.#hasAppClosed && !this.#hasPeerFinished) this.#settle('reset');
  }

  /** Records that the fence has rejected or aborted the connection. */
  rejected(reason: RejectReason): void {
    this.#settle(TIMEOUT_REASONS.includes(reason) ? 'stalled' : 'rejected');
  }

  /** Call it once both sockets have closed. */
  finish(): void {
    if (this.#hasPeerFinished || (this.#hasResponse && this.#hasAppClosed)) this.#settle('completed');
  }

  #settle(result: ExchangeResult): void {
    this.#report?.(result);
    this.#report = undefined;
  }
}

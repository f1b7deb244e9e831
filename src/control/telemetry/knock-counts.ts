/** Counts the denied inbound frames (knocks) of the last hour by sender, minute by minute. */

import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { CounterReading } from '../../core/policy/counters.ts';
import type { RejectReason } from '../../core/policy/reason.ts';
import type { Rejection } from '../../proxy/contract.ts';

const MINUTE_MS = 60_000;
export const KNOCKS_WINDOW_MS = 60 * MINUTE_MS;

/** Pairs of address and label that are told apart; the one seen longest ago goes first. */
export const KNOCKERS_MAX = 500;

/** From so many rejections in one second of the clock, some may have been left out: the engine's thread reports 100 a second. */
export const FLOOD_PER_SECOND = 50;

export const KNOCK_REASONS: ReadonlySet<RejectReason> = new Set([
  'label_foreign',
  'label_missing',
  'peer_not_admitted',
  'peer_foreign',
]);

/** Whether a frame came in, and was rejected for its label or its sender; at `observe`, whether it would be. */
export function isKnock({ direction, reason }: Pick<Rejection, 'direction' | 'reason'>): boolean {
  return direction === 'inbound' && KNOCK_REASONS.has(reason);
}

export interface Knocker {
  readonly address: string;
  /** A foreign label, escaped; empty: none. */
  readonly label: string;
  readonly rejected: number;
  /** Frames that passed at `observe`. */
  readonly letIn: number;
  readonly lastMs: number;
}

export interface KnockReading {
  readonly knockers: readonly Knocker[];
  /** False after a flood: there may have been more. */
  readonly isComplete: boolean;
}

interface Minute {
  readonly startMs: number;
  rejected: number;
  letIn: number;
}

interface Row extends Pick<Knocker, 'address' | 'label'> {
  /** Those in which it knocked, the oldest first. */
  minutes: Minute[];
  lastMs: number;
}

export class KnockCounts {
  readonly #rows = new BoundedTable<Row>(KNOCKERS_MAX);
  #second = 0;
  #inSecond = 0;
  #prunedMs = 0;
  #lossMs = Number.NEGATIVE_INFINITY;

  /** `shownLabel`: the rejection's label, escaped. */
  note(rejection: Rejection, shownLabel: string): void {
    const { atMs, labelState, wouldRejectAt } = rejection;
    const { address } = rejection.peer;
    this.#watchRate(atMs);
    if (!isKnock(rejection)) return;
    this.#prune(atMs);
    const label = labelState === 'foreign' ? shownLabel : '';
    const key = `${address} ${label}`;
    const row = this.#rows.get(key) ?? { address, label, minutes: [], lastMs: atMs };
    row.lastMs = Math.max(row.lastMs, atMs);
    minuteOf(row, atMs)[wouldRejectAt === undefined ? 'rejected' : 'letIn']++;
    const { evictions } = this.#rows;
    this.#rows.put(key, row, false);
    if (this.#rows.evictions > evictions) this.#lossMs = atMs;
  }

  read(nowMs: number): KnockReading {
    const knockers = this.#rows.values().flatMap(({ address, label, minutes, lastMs }) => {
      const recent = withinWindow(minutes, nowMs);
      const sum = (key: 'rejected' | 'letIn') => recent.reduce((total, minute) => total + minute[key], 0);
      return recent.length === 0 ? [] : { address, label, rejected: sum('rejected'), letIn: sum('letIn'), lastMs };
    });
    return { knockers, isComplete: nowMs - this.#lossMs > KNOCKS_WINDOW_MS };
  }

  #watchRate(atMs: number): void {
    const second = Math.floor(atMs / 1_000);
    this.#inSecond = second === this.#second ? this.#inSecond + 1 : 1;
    this.#second = second;
    if (this.#inSecond >= FLOOD_PER_SECOND) this.#lossMs = atMs;
  }

  /** Forgets old rows once a minute, so that an eviction means a loss. */
  #prune(nowMs: number): void {
    if (nowMs - this.#prunedMs < MINUTE_MS) return;
    this.#prunedMs = nowMs;
    this.#rows.prune(({ lastMs }) => nowMs - lastMs > KNOCKS_WINDOW_MS);
  }
}

function minuteOf(row: Row, atMs: number): Minute {
  const last = row.minutes.at(-1);
  if (last !== undefined && atMs < last.startMs + MINUTE_MS) return last;
  const next = { startMs: Math.floor(atMs / MINUTE_MS) * MINUTE_MS, rejected: 0, letIn: 0 };
  row.minutes = [...withinWindow(row.minutes, atMs), next];
  return next;
}

function withinWindow(minutes: readonly Minute[], nowMs: number): Minute[] {
  return minutes.filter(({ startMs }) => nowMs - startMs <= KNOCKS_WINDOW_MS);
}

/** Inbound frames that were rejected for their label or sender, or that passed only because the stage was `observe`. */
export function countKnocks({ rejected, wouldReject }: CounterReading): number {
  return [...rejected, ...wouldReject.filter(({ stage }) => stage === 'accept')]
    .filter(isKnock)
    .reduce((sum, { value }) => sum + value, 0);
}

/**
 * Queries the fences of the app's peers while a running fence may be at another stage than its ring. The app may be cut
 * off meanwhile, so the periodic queries of its members (probe/fleet.ts) would not reach the ring.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { QUERIED_MAX } from './starter.ts';

/** How often the fence looks for peers to query at once. memberlist declares a member dead after about 5 s. */
export const CHECK_INTERVAL_MS = 1_000;

export const ROUND_INTERVAL_MS = 5_000;

/**
 * For this long, the rounds cover every known address in turn. The search may last for the life of the process, so
 * later rounds cover only one member or listed address, and the other addresses that have had new traffic.
 */
export const FULL_ROUNDS_MS = 600_000;

/** When the search is not urgent, it covers only addresses that have had new traffic, and are not members. */
export const BACKGROUND_INTERVAL_MS = 15_000;

export interface ContactedPeer {
  readonly address: string;
  readonly lastMs: number;
  readonly sendsLabel: boolean;
}

interface StageSearchOptions {
  readonly clock: Clock;
  /** Whether the fence is still waiting for its first stage (starter.ts). */
  isPaused(): boolean;
  /** The search ends for good once this returns false. */
  isNeeded(): boolean;
  isUrgent(): boolean;
  /** The addresses that DNS or the API server lists now. */
  listed(): readonly string[];
  /** The addresses of the app's peers before and during startup. */
  earlier(): readonly string[];
  /** The app's recent peers. An address may appear more than once. */
  contacted(): readonly ContactedPeer[];
  members(): readonly string[];
  mayQuery(address: string): boolean;
  /** Queries the fences at `addresses`, and acts on their responses. Never rejects. */
  query(addresses: readonly string[]): Promise<void>;
}

export class StageSearch {
  readonly #options: StageSearchOptions;
  readonly #lastQueries = new Map<string, { readonly atMs: number; readonly sentLabel: boolean }>();
  #firstRoundMs: number | undefined;
  #nextRoundMs = 0;
  #cancel = () => {};

  constructor(options: StageSearchOptions) {
    this.#options = options;
  }

  start(): void {
    this.#check();
  }

  stop(): void {
    this.#cancel();
  }

  #check(): void {
    const { clock, isNeeded, isPaused, mayQuery, query } = this.#options;
    if (!isNeeded()) return;
    const isUrgent = this.#options.isUrgent();
    this.#cancel = clock.after(isUrgent ? CHECK_INTERVAL_MS : BACKGROUND_INTERVAL_MS, () => this.#check());
    if (isPaused()) return;
    const contacted = this.#options.contacted().toSorted((a, b) => b.lastMs - a.lastMs);
    const known = new Set([
      ...contacted.map(({ address }) => address),
      ...this.#options.listed(),
      ...this.#options.earlier(),
    ]);
    for (const address of this.#lastQueries.keys()) if (!known.has(address)) this.#lastQueries.delete(address);
    const labelling = new Set(contacted.filter(({ sendsLabel }) => sendsLabel).map(({ address }) => address));
    const due = isUrgent
      ? [...this.#withNews(known, labelling), ...this.#nextRound(known, contacted)]
      : this.#withNewTraffic(contacted);
    const addresses = [...new Set(due)].filter(mayQuery).slice(0, QUERIED_MAX);
    const atMs = clock.now();
    for (const address of addresses) this.#lastQueries.set(address, { atMs, sentLabel: labelling.has(address) });
    // A dead address takes seconds to time out, and must not delay the next check.
    if (addresses.length > 0) void query(addresses);
  }

  /** Returns the peers that have started to send the label, and so have changed their stage, and then the new ones. */
  #withNews(known: ReadonlySet<string>, labelling: ReadonlySet<string>): readonly string[] {
    return [
      ...[...labelling].filter((address) => this.#lastQueries.get(address)?.sentLabel === false),
      ...[...known].filter((address) => !this.#lastQueries.has(address)),
    ];
  }

  #nextRound(known: ReadonlySet<string>, contacted: readonly ContactedPeer[]): readonly string[] {
    const nowMs = this.#options.clock.now();
    if (nowMs < this.#nextRoundMs) return [];
    this.#nextRoundMs = nowMs + ROUND_INTERVAL_MS;
    this.#firstRoundMs ??= nowMs;
    if (nowMs - this.#firstRoundMs < FULL_ROUNDS_MS) return this.#inTurn(known);
    const { listed, members, mayQuery } = this.#options;
    const expected = [...listed(), ...members()].filter((address) => known.has(address) && mayQuery(address));
    return [...this.#inTurn(expected).slice(0, 1), ...this.#withNewTraffic(contacted)];
  }

  #withNewTraffic(contacted: readonly ContactedPeer[]): readonly string[] {
    const active = contacted.filter(({ address, lastMs }) => lastMs >= this.#lastQueryMs(address));
    const addresses = this.#inTurn(active.map(({ address }) => address).filter(this.#options.mayQuery));
    const members = new Set(addresses.length > 0 ? this.#options.members() : []);
    return addresses.filter((address) => !members.has(address));
  }

  /** The addresses take turns, so that no number of dead ones keeps a live one from being queried. */
  #inTurn(addresses: Iterable<string>): readonly string[] {
    return [...addresses].sort((a, b) => this.#lastQueryMs(a) - this.#lastQueryMs(b));
  }

  #lastQueryMs(address: string): number {
    return this.#lastQueries.get(address)?.atMs ?? -1;
  }
}

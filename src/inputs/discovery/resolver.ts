/**
 * Looks up a fence's sources (DNS names and pod selections) at a fixed interval, and immediately when an unknown peer
 * appears. If a look-up fails, the source keeps its last successful answer. An address that disappears from the answers
 * stays allowed for a grace period. An empty answer allows no addresses; it never means "allow all".
 */

import type { Clock } from '../../base/process/clock.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import type { RingService } from '../../core/policy/ring-services.ts';
import { type Source, sourceText } from '../../core/policy/source.ts';
import type { PortListing } from './listed-ports.ts';

/**
 * The resolver looks up all sources together, in rounds. This is the minimum interval between the starts of two rounds.
 * An unknown peer triggers a round, so without this limit a peer could control the DNS query rate.
 */
export const ROUND_GAP_MS = 1_000;

/** DNS look-ups have a shorter timeout of their own, so this one only catches a look-up that hangs. */
export const LOOKUP_TIMEOUT_MS = 10_000;

/** The limit for one answer. A 64 KiB DNS message holds about 6,000, so a longer answer is not genuine. */
export const ADDRESSES_MAX = 10_000;

/** The maximum number of removed sources whose addresses are still allowed. Beyond it, the oldest are dropped. */
export const GONE_MAX = 64;

/** The maximum number of addresses in the grace period, per source. Beyond it, the oldest are dropped. */
export const LEFT_MAX = 10_000;

export interface SourceAnswer {
  /**
   * IP addresses in any order and notation. A look-up can consist of several queries. If one of them fails, the list
   * includes the addresses that this query returned previously.
   */
  readonly addresses: readonly string[];
  /** A one-line description of a problem that did not prevent an answer. */
  readonly problem?: string | undefined;
  /** Where a DNS source found the addresses: the hosts file, or the full name that resolved. */
  readonly origin?: string;
  /** Whether the name does not exist. */
  readonly isAbsent?: boolean;
  /**
   * Whether the answer is authoritative: it passed through no cache, and no server can have left out an address by
   * mistake. An address that is missing from an authoritative answer gets no grace period.
   */
  readonly isExact?: boolean;
  /** Set if the answer may be stale. It is the last time at which the answer was known to be correct. */
  readonly asOfMs?: number;
  /** The addresses of each host that has several. Its member appears at only one of them. */
  readonly hosts?: readonly (readonly string[])[];
  /** The entries of `addresses` that need not have a member, so none is ever reported as missing there. */
  readonly optional?: readonly string[];
  /** The ports at these addresses, if the source has any: an SRV name, or pods that declare their ports. */
  readonly ports?: PortListing | undefined;
  /** The Services that route to these addresses. The array object stays the same until the Services change. */
  readonly services?: readonly RingService[];
}

export interface SourceStatus extends Source {
  /** The time of the last successful look-up, or 0 if there was none. */
  readonly lastSuccessMs: number;
  /** A one-line reason why the look-up currently fails, completely or partly. */
  readonly problem: string | undefined;
  /** The number of addresses in the last successful answer. */
  readonly addresses: number;
  /** For a DNS name, the addresses in the last successful answer, and where they were found. */
  readonly answer?: { readonly origin: string; readonly addresses: ReadonlySet<string> };
}

interface ResolverOptions {
  readonly sources: readonly Source[];
  /**
   * Looks up one source. On failure, it rejects with an Error that gives a short reason. The promise should settle soon
   * after `signal` is aborted. If `atOnce` is true, the look-up does not wait for pods that have no address yet.
   */
  lookup(source: Source, signal: AbortSignal, atOnce: boolean): Promise<SourceAnswer>;
  readonly clock: Clock;
  /** How often all sources are looked up, measured from one start to the next. */
  readonly refreshMs: number;
  /** How long an address stays allowed after it disappears from the answers. */
  readonly graceMs: number;
  /**
   * Called when `addresses()`, `listed()`, `services()` or `answered()` changes. `newlyListed` holds the addresses that
   * no source listed before, but is empty when a source answers for the first time.
   */
  onChange(newlyListed: readonly string[]): void;
  /** Called when a source starts failing or its answer becomes empty, and with undefined when it recovers. */
  onProblem(source: Source, why: string | undefined): void;
}

/** A scheduled or running round. Each round looks up all sources concurrently. */
interface Round {
  readonly over: Promise<void>;
  readonly end: () => void;
  readonly atMs: number;
  cancel: () => void;
}

export class SourceResolver {
  readonly #options: ResolverOptions;
  #graceMs: number;
  #states: SourceState[];
  /** Sources that were removed from the configuration, but whose addresses are still allowed. */
  #gone: SourceState[] = [];
  #addresses: readonly string[] = [];
  #listed: readonly string[] = [];
  #listedByDns: readonly string[] = [];
  #isRunning = false;
  /** The round of look-ups that is scheduled or running. Always set while the resolver is running and has sources. */
  #round: Round | undefined;
  #isUnderWay = false;
  /** Whether the sources changed during this round. The next one then starts as early as possible. */
  #hasNewSources = false;
  #roundStartedMs = Number.NEGATIVE_INFINITY;
  #cancelExpiry = () => {};

  constructor(options: ResolverOptions) {
    this.#options = options;
    this.#graceMs = options.graceMs;
    this.#states = options.sources.map((source) => new SourceState(source));
  }

  /** Returns `listed()` and the addresses in the grace period. Sorted, and the same array until it changes. */
  addresses(): readonly string[] {
    return this.#addresses;
  }

  /** Returns the addresses in the last successful answers. Sorted, and the same array until it changes. */
  listed(): readonly string[] {
    return this.#listed;
  }

  listedByDns(): readonly string[] {
    return this.#listedByDns;
  }

  hosts(): readonly (readonly string[])[] {
    return this.#states.flatMap(({ details }) => details.hosts ?? []);
  }

  optional(): ReadonlySet<string> {
    return new Set(this.#states.flatMap(({ details }) => details.optional ?? []));
  }

  /** At most one source provides Services. */
  services(): readonly RingService[] | undefined {
    return this.#states.find(({ details }) => details.services !== undefined)?.details.services;
  }

  /** Returns the gossip port that a source lists for the address (`PortListing.gossipPortAt`). */
  listedPortAt(address: string, knownPorts: readonly number[]): number | undefined {
    for (const { details } of this.#states) {
      const port = details.ports?.gossipPortAt(address, knownPorts);
      if (port !== undefined) return port;
    }
    return undefined;
  }

  /** Whether every source answered at least once. */
  answered(): boolean {
    return this.#states.every(({ lastSuccessMs }) => lastSuccessMs > 0);
  }

  /** Returns the status of each source, in configuration order. */
  sources(): readonly SourceStatus[] {
    return this.#states.map((state) => state.view());
  }

  /**
   * Looks up all sources as soon as ROUND_GAP_MS allows, unless those look-ups are already running. Resolves when the
   * look-ups end, or immediately if the resolver is stopped. Never rejects.
   */
  ask(): Promise<void> {
    return this.#nextRound()?.over ?? Promise.resolve();
  }

  /** Looks up the pods at once and outside a round, so that a slow DNS server does not delay pod changes. */
  renewPods(): void {
    const state = this.#states.find(({ source }) => source.kind === 'pods');
    if (state !== undefined && this.#isRunning) this.#lookUp(state, true, () => this.#isRunning);
  }

  /**
   * Replaces the sources and schedules a look-up of all of them. The addresses of a removed source stay allowed until
   * the grace period has ended and all other sources have answered.
   */
  change({ sources, graceMs }: Pick<ResolverOptions, 'sources' | 'graceMs'>): void {
    const nowMs = this.#options.clock.now();
    const known = new Map([...this.#gone, ...this.#states].map((state) => [state.key, state]));
    const configured = new Set(sources.map(sourceText));
    for (const state of this.#states) if (!configured.has(state.key)) state.leave(nowMs);
    this.#gone = [...known.values()].filter((state) => !configured.has(state.key) && !state.isEmpty()).slice(-GONE_MAX);
    this.#states = sources.map((source) => known.get(sourceText(source)) ?? new SourceState(source));
    this.#graceMs = graceMs;
    this.#hasNewSources = this.#isUnderWay;
    if (this.#states.length === 0) this.#dropRound();
    else this.#nextRound();
    this.#expire();
    this.#publish([], true);
  }

  /** Looks up all sources immediately, and then every `refreshMs`. */
  start(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    this.#expire();
    this.#nextRound();
  }

  /** Cancels the running look-ups and discards their results. Known addresses are kept. */
  stop(): void {
    this.#isRunning = false;
    this.#cancelExpiry();
    this.#dropRound();
  }

  #dropRound(): void {
    this.#round?.cancel();
    this.#round?.end();
    this.#round = undefined;
    this.#isUnderWay = false;
  }

  /** Returns the running round, or schedules one as early as ROUND_GAP_MS allows. */
  #nextRound(): Round | undefined {
    if (!this.#isRunning || this.#states.length === 0) return undefined;
    if (this.#isUnderWay) return this.#round;
    const atMs = Math.max(this.#options.clock.now(), this.#roundStartedMs + ROUND_GAP_MS);
    if (this.#round === undefined || this.#round.atMs > atMs) this.#planRound(atMs);
    return this.#round;
  }

  #planRound(atMs: number): void {
    const { clock } = this.#options;
    const waitMs = atMs - clock.now();
    this.#round?.cancel();
    // If look-ups were already scheduled for another time, reuse their promise, because callers may be waiting for it.
    const round = { ...(this.#round ?? createCompletion()), atMs, cancel: () => {} };
    this.#round = round;
    if (waitMs <= 0) this.#startRound(round);
    else round.cancel = clock.after(waitMs, () => this.#startRound(round));
  }

  #startRound(round: Round): void {
    this.#isUnderWay = true;
    this.#hasNewSources = false;
    this.#roundStartedMs = this.#options.clock.now();
    // Until a source has answered for the first time, all frames wait for it. The first look-up must therefore not wait
    // for pods that have no address yet.
    const lookUps = this.#states.map((state) =>
      this.#lookUp(state, state.lastSuccessMs === 0, () => this.#round === round),
    );
    round.cancel = () => {
      for (const { abort } of lookUps) abort();
    };
    void Promise.all(lookUps.map(({ done }) => done)).then(() => {
      if (this.#round === round) this.#endRound(round);
    });
  }

  #endRound(round: Round): void {
    this.#isUnderWay = false;
    this.#round = undefined;
    // An address may move from one source to another, so expiry was paused while the look-ups ran. Drop the expired
    // addresses now.
    this.#expire();
    this.#planRound(this.#roundStartedMs + (this.#hasNewSources ? ROUND_GAP_MS : this.#options.refreshMs));
    round.end();
  }

  /** Starts a look-up of one source. The returned `done` never rejects. After `abort`, the answer is discarded. */
  #lookUp(
    state: SourceState,
    atOnce: boolean,
    isCurrent: () => boolean,
  ): { readonly done: Promise<void>; readonly abort: () => void } {
    const { clock, lookup } = this.#options;
    const controller = new AbortController();
    const settled = new Promise<SourceAnswer>((resolve, reject) => {
      const cancelTimeout = clock.after(LOOKUP_TIMEOUT_MS, () => {
        reject(new Error(`no answer within ${LOOKUP_TIMEOUT_MS / 1_000} s`));
        controller.abort();
      });
      controller.signal.addEventListener('abort', () => {
        cancelTimeout();
        reject(new Error('stopped'));
      });
      Promise.resolve(lookup(state.source, controller.signal, atOnce))
        .finally(cancelTimeout)
        .then(resolve, reject);
    });
    // In the meantime, the resolver may have been stopped or the source removed.
    const isWanted = () => isCurrent() && this.#states.includes(state);
    const done = settled.then(
      (answer) => {
        if (isWanted()) this.#take(state, answer);
      },
      (error: unknown) => {
        if (isWanted()) this.#setProblem(state, error instanceof Error ? error.message : String(error));
      },
    );
    return { done, abort: () => controller.abort() };
  }

  #take(state: SourceState, answer: SourceAnswer): void {
    const { addresses, problem, isAbsent, isExact, asOfMs, ...details } = answer;
    const isFirst = state.lastSuccessMs === 0;
    // A DNS name that has never existed may be a typo. Do not count this result as an answer, because an empty answer
    // could cut members off.
    if (isAbsent && isFirst) {
      this.#setProblem(state, problem);
      return;
    }
    const found = new Set(addresses.flatMap((address) => canonicalAddress(address) ?? []));
    if (found.size > ADDRESSES_MAX) {
      this.#setProblem(state, `the answer has more than ${ADDRESSES_MAX} addresses`);
      return;
    }
    const hasOtherServices = state.details.services !== details.services;
    state.details = details;
    const before = new Set(this.#listed);
    const isChanged = state.answer(found, asOfMs ?? this.#options.clock.now(), isExact);
    this.#setProblem(state, state.hasOverflow ? OVERFLOW_PROBLEM : problem);
    if (isChanged || hasOtherServices)
      this.#publish(isFirst ? [] : [...found].filter((address) => !before.has(address)), true);
  }

  #setProblem(state: SourceState, why: string | undefined): void {
    if (state.setProblem(why)) this.#options.onProblem(state.source, why);
  }

  /** Drops addresses whose grace period has ended, and schedules the next expiry. Does nothing during a round. */
  #expire(): void {
    if (this.#isUnderWay) return;
    this.#cancelExpiry();
    const { clock } = this.#options;
    const nowMs = clock.now();
    let nextMs = Number.POSITIVE_INFINITY;
    // Do not expire the addresses of a removed source until all current sources have answered, because a current source
    // may list the same addresses. The same applies to a source that was added again and has not answered yet.
    for (const state of [...this.#states, ...this.#gone].filter((at) => this.answered() || at.lastSuccessMs > 0)) {
      nextMs = Math.min(nextMs, state.expire(nowMs - this.#graceMs) + this.#graceMs);
    }
    this.#gone = this.#gone.filter((state) => !state.isEmpty());
    // Add a millisecond, because the grace period includes its last instant.
    if (this.#isRunning && nextMs < Number.POSITIVE_INFINITY) {
      this.#cancelExpiry = clock.after(nextMs - nowMs + 1, () => this.#expire());
    }
    this.#publish([], false);
  }

  /** With `isChanged`, calls `onChange` even if the allowed addresses are the same. */
  #publish(newlyListed: readonly string[], isChanged: boolean): void {
    const before = this.#addresses;
    this.#addresses = merged(
      [...this.#states, ...this.#gone].map((state) => state.addresses()),
      before,
    );
    this.#listed = merged(
      this.#states.map((state) => state.listed),
      this.#listed,
    );
    this.#listedByDns = merged(
      this.#states.map(({ source, listed }) => (source.kind === 'dns' ? listed : [])),
      this.#listedByDns,
    );
    if (isChanged || this.#addresses !== before) this.#options.onChange(newlyListed);
  }
}

function createCompletion(): Pick<Round, 'over' | 'end'> {
  const { promise, resolve } = Promise.withResolvers<void>();
  return { over: promise, end: resolve };
}

/** Returns the sorted union of the lists, or `before` itself if the content is the same. */
export function merged(lists: readonly Iterable<string>[], before: readonly string[]): readonly string[] {
  const addresses = [...new Set(lists.flatMap((list) => [...list]))].sort();
  const isSame = addresses.length === before.length && addresses.every((address, i) => address === before[i]);
  return isSame ? before : addresses;
}

const OVERFLOW_PROBLEM = `more than ${LEFT_MAX} addresses were removed from DNS within the grace period (admit.grace), so the addresses that were removed first are no longer allowed`;

class SourceState {
  readonly source: Source;
  readonly key: string;
  /** The addresses in the last successful answer. */
  listed: ReadonlySet<string> = new Set();
  /** The rest of that answer. */
  details: Pick<SourceAnswer, 'origin' | 'hosts' | 'optional' | 'ports' | 'services'> = {};
  /** The time of the last successful answer, or 0 until the source has answered. */
  lastSuccessMs = 0;
  /** Whether more than LEFT_MAX addresses were in the grace period after the last change. */
  hasOverflow = false;
  /** When each address disappeared from the answers, oldest first. */
  readonly #left = new Map<string, number>();
  #problem: string | undefined;
  /** Whether the last answer is empty although the previous one was not. */
  #isNewlyEmpty = false;

  constructor(source: Source) {
    this.source = source;
    this.key = sourceText(source);
  }

  view(): SourceStatus {
    const { origin } = this.details;
    return {
      ...this.source,
      lastSuccessMs: this.lastSuccessMs,
      problem: this.#problem,
      addresses: this.listed.size,
      ...(origin !== undefined && { answer: { origin, addresses: this.listed } }),
    };
  }

  /** Returns whether to log the problem: it has started or ended, or the answer has just become empty. */
  setProblem(why: string | undefined): boolean {
    const isChanged =
      (this.#problem === undefined) !== (why === undefined) || (this.#isNewlyEmpty && why !== undefined);
    this.#problem = why;
    this.#isNewlyEmpty = false;
    return isChanged;
  }

  addresses(): Iterable<string> {
    return [...this.listed, ...this.#left.keys()];
  }

  isEmpty(): boolean {
    return this.listed.size === 0 && this.#left.size === 0;
  }

  /** Returns whether the answer is the first one, or differs from the previous one. */
  answer(found: ReadonlySet<string>, nowMs: number, isExact = false): boolean {
    const isSame = this.lastSuccessMs > 0 && found.size === this.listed.size && found.isSubsetOf(this.listed);
    if (!isSame) this.#list(found, nowMs);
    if (isExact) this.#left.clear();
    this.lastSuccessMs = nowMs;
    return !isSame;
  }

  /** Handles the removal of the source from the configuration. All of its addresses enter the grace period. */
  leave(nowMs: number): void {
    this.#list(new Set(), nowMs);
    this.lastSuccessMs = 0;
    this.#problem = undefined;
  }

  /** Drops the addresses that disappeared before `beforeMs`. Returns when the oldest remaining one disappeared. */
  expire(beforeMs: number): number {
    for (const [address, leftMs] of this.#left) {
      if (leftMs >= beforeMs) return leftMs;
      this.#left.delete(address);
    }
    return Number.POSITIVE_INFINITY;
  }

  #list(found: ReadonlySet<string>, nowMs: number): void {
    for (const address of this.listed) if (!found.has(address)) this.#left.set(address, nowMs);
    for (const address of found) this.#left.delete(address);
    this.#isNewlyEmpty = found.size === 0 && this.listed.size > 0;
    this.listed = found;
    this.hasOverflow = this.#left.size > LEFT_MAX;
    for (const address of this.#left.keys()) {
      if (this.#left.size <= LEFT_MAX) break;
      this.#left.delete(address);
    }
  }
}

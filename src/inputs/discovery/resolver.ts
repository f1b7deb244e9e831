/**
 * Looks up the sources of a fence: at a fixed interval, and at once for an unknown peer. A source that cannot be looked up keeps its last good
 * answer, and an address that left the answers stays for the grace. An answer without addresses admits nobody, and never everyone.
 */

import type { Clock } from '../../base/process/clock.ts';
import { canonicalAddress } from '../../core/policy/admission.ts';
import type { RingService } from '../../core/policy/ring-services.ts';
import { type Source, sourceText } from '../../core/policy/source.ts';

/** The least time between the starts of two rounds, ms. A sender of frames must not be able to choose how often DNS is asked. */
export const ROUND_GAP_MS = 1_000;

/** How long one look-up may take, ms. DNS look-ups end earlier by themselves; this limit is for one that hangs. */
export const LOOKUP_TIMEOUT_MS = 10_000;

/** The most addresses in one answer. A DNS message of 64 KiB holds about 6,000, so a longer answer is not genuine. */
export const ADDRESSES_MAX = 10_000;

/** Sources that are no longer configured while their addresses stay; beyond this the earliest to go are forgotten. */
export const GONE_MAX = 64;

/** Addresses of one source that left its answers and are within the grace; beyond this the earliest to leave are forgotten. */
export const LEFT_MAX = 10_000;

/** What one look-up gave. */
export interface SourceAnswer {
  /** IP addresses as text, in any order and notation. Where a part of the look-up failed, they include what that part gave before. */
  readonly addresses: readonly string[];
  /** What is wrong although there is an answer; one line. */
  readonly problem?: string | undefined;
  /** There is no such name. */
  readonly isAbsent?: boolean;
  /** The answer is authoritative: no cache is on the way, and no server can have lost an address. So a missing address gets no grace period. */
  readonly isExact?: boolean;
  /** When the answer was last known to be up to date, ms. Without it the answer is fresh. */
  readonly asOfMs?: number;
  /** The addresses of each host that has several. A member is seen at one of them. */
  readonly hosts?: readonly (readonly string[])[];
  /** Those of `addresses` that may have no member. They are admitted, and nobody is missed there. */
  readonly optional?: readonly string[];
  /** The Services that lead to these addresses. The same array until they change. */
  readonly services?: readonly RingService[];
}

/** The health of one source. */
export interface SourceStatus extends Source {
  /** When it last answered, ms; 0: never. */
  readonly lastSuccessMs: number;
  /** Why it cannot be looked up now, or only in part; one line. */
  readonly problem: string | undefined;
  /** How many its last good answer has. */
  readonly addresses: number;
}

interface ResolverOptions {
  readonly sources: readonly Source[];
  /** Looks one source up. Rejects with an Error whose message says why in a few words. Should end soon after `signal`. `atOnce` is as in `Subscription`. */
  lookup(source: Source, signal: AbortSignal, atOnce: boolean): Promise<SourceAnswer>;
  readonly clock: Clock;
  /** Time between the starts of two rounds, ms. */
  readonly refreshMs: number;
  /** How long an address stays after it left the answers, ms. */
  readonly graceMs: number;
  /**
   * `addresses()`, `listed()`, `services()` or `answered()` changed. `newlyListed`: addresses that no answer had before. Those of a source's first answer are left
   * out.
   */
  onChange(newlyListed: readonly string[]): void;
  /** A source began to fail, or its answer became empty; or, without `why`, all is well with it again. */
  onProblem(source: Source, why: string | undefined): void;
}

/** All sources are looked up together, in rounds. This one waits for its time, or is under way. */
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
  /** Sources that are no longer configured, while their addresses stay. */
  #gone: SourceState[] = [];
  #addresses: readonly string[] = [];
  #listed: readonly string[] = [];
  #listedByDns: readonly string[] = [];
  #isRunning = false;
  /** There is one whenever the resolver runs and has sources. */
  #round: Round | undefined;
  #isUnderWay = false;
  /** Sources came while a round was under way, so the next round begins as soon as it may. */
  #hasNewSources = false;
  #roundStartedMs = Number.NEGATIVE_INFINITY;
  #cancelExpiry = () => {};

  constructor(options: ResolverOptions) {
    this.#options = options;
    this.#graceMs = options.graceMs;
    this.#states = options.sources.map((source) => new SourceState(source));
  }

  /** The admitted addresses: the last good answers, and what left them within the grace. Sorted; the same array until it changes. */
  addresses(): readonly string[] {
    return this.#addresses;
  }

  /** The last good answers. Sorted; the same array until it changes. */
  listed(): readonly string[] {
    return this.#listed;
  }

  /** The same of the DNS names alone. */
  listedByDns(): readonly string[] {
    return this.#listedByDns;
  }

  /** SourceAnswer.hosts of all sources. */
  hosts(): readonly (readonly string[])[] {
    return this.#states.flatMap(({ hosts }) => hosts);
  }

  /** SourceAnswer.optional of all sources. */
  optional(): ReadonlySet<string> {
    return new Set(this.#states.flatMap(({ optional }) => optional));
  }

  /** SourceAnswer.services of the one source that has any. The same array until they change. */
  services(): readonly RingService[] | undefined {
    return this.#states.find(({ services }) => services !== undefined)?.services;
  }

  /** Whether every source answered at least once. */
  answered(): boolean {
    return this.#states.every(({ lastSuccessMs }) => lastSuccessMs > 0);
  }

  /** In the order of the configuration. */
  sources(): readonly SourceStatus[] {
    return this.#states.map((state) => state.view());
  }

  /**
   * Looks all sources up now, or once ROUND_GAP_MS passed since the last round; joins a round that is under way. Resolves when that round is over, or
   * at once when the resolver is stopped. Never rejects.
   */
  ask(): Promise<void> {
    return this.#nextRound()?.over ?? Promise.resolve();
  }

  /** Looks the pods up now, outside of the rounds, so that a slow DNS server does not delay a change of them. */
  renewPods(): void {
    const state = this.#states.find(({ source }) => source.kind === 'pods');
    if (state !== undefined && this.#isRunning) this.#lookUp(state, true, () => this.#isRunning);
  }

  /** Takes other sources, and looks them up soon. Addresses of a source that is gone stay for the grace, and until every other source has answered. */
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

  /** Looks everything up at once, then on the refresh. */
  start(): void {
    if (this.#isRunning) return;
    this.#isRunning = true;
    this.#expire();
    this.#nextRound();
  }

  /** Drops the round under way, whatever it would bring. What is known stays. */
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

  /** The round under way, or the next one, as early as the gap allows. Undefined while stopped, and without sources. */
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
    // Callers that wait for a rescheduled round go on waiting for this one.
    const round = { ...(this.#round ?? createCompletion()), atMs, cancel: () => {} };
    this.#round = round;
    if (waitMs <= 0) this.#startRound(round);
    else round.cancel = clock.after(waitMs, () => this.#startRound(round));
  }

  #startRound(round: Round): void {
    this.#isUnderWay = true;
    this.#hasNewSources = false;
    this.#roundStartedMs = this.#options.clock.now();
    // All frames wait for a source's first answer.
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
    // Nothing expired during the round, because an address may move from one source to another.
    this.#expire();
    this.#planRound(this.#roundStartedMs + (this.#hasNewSources ? ROUND_GAP_MS : this.#options.refreshMs));
    round.end();
  }

  /** `done` never rejects; after `abort` the answer is dropped. */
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
    // The resolver may have been stopped, or have lost the source meanwhile.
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

  #take(
    state: SourceState,
    {
      addresses,
      problem,
      isAbsent = false,
      isExact = false,
      hosts = [],
      optional = [],
      services,
      asOfMs,
    }: SourceAnswer,
  ): void {
    const isFirst = state.lastSuccessMs === 0;
    // A name that has never existed may be mistyped. That does not count as an answer, so that it cuts nobody off.
    if (isAbsent && isFirst) {
      this.#setProblem(state, problem);
      return;
    }
    const found = new Set(addresses.flatMap((address) => canonicalAddress(address) ?? []));
    if (found.size > ADDRESSES_MAX) {
      this.#setProblem(state, `the answer has more than ${ADDRESSES_MAX} addresses`);
      return;
    }
    state.hosts = hosts;
    state.optional = optional;
    const hasOtherServices = state.services !== services;
    state.services = services;
    const before = new Set(this.#listed);
    const isChanged = state.answer(found, asOfMs ?? this.#options.clock.now(), isExact);
    this.#setProblem(state, state.hasOverflow ? OVERFLOW_PROBLEM : problem);
    if (isChanged || hasOtherServices)
      this.#publish(isFirst ? [] : [...found].filter((address) => !before.has(address)), true);
  }

  #setProblem(state: SourceState, why: string | undefined): void {
    if (state.setProblem(why)) this.#options.onProblem(state.source, why);
  }

  /** Forgets the addresses whose grace is over, but not during a round; plans the next time. */
  #expire(): void {
    if (this.#isUnderWay) return;
    this.#cancelExpiry();
    const { clock } = this.#options;
    const nowMs = clock.now();
    let nextMs = Number.POSITIVE_INFINITY;
    // A source that is gone, or was gone and has not answered again, keeps its addresses until all sources have answered: one of them may list them.
    for (const state of [...this.#states, ...this.#gone].filter((at) => this.answered() || at.lastSuccessMs > 0)) {
      nextMs = Math.min(nextMs, state.expire(nowMs - this.#graceMs) + this.#graceMs);
    }
    this.#gone = this.#gone.filter((state) => !state.isEmpty());
    // A millisecond later: what left exactly a grace ago is still within it.
    if (this.#isRunning && nextMs < Number.POSITIVE_INFINITY) {
      this.#cancelExpiry = clock.after(nextMs - nowMs + 1, () => this.#expire());
    }
    this.#publish([], false);
  }

  /** `isChanged` says that something other than the addresses has changed, which `onChange` must report too. */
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
  let end = () => {};
  const over = new Promise<void>((resolve) => {
    end = resolve;
  });
  return { over, end };
}

/** The lists as one, sorted; `before` itself when it is the same. */
export function merged(lists: readonly Iterable<string>[], before: readonly string[]): readonly string[] {
  const addresses = [...new Set(lists.flatMap((list) => [...list]))].sort();
  const isSame = addresses.length === before.length && addresses.every((address, i) => address === before[i]);
  return isSame ? before : addresses;
}

const OVERFLOW_PROBLEM = `more than ${LEFT_MAX} addresses left the answers within admit.grace: the earliest are no longer admitted`;

/** One source: its last good answer, and the addresses that left its answers within the grace. */
class SourceState {
  readonly source: Source;
  readonly key: string;
  /** The last good answer. */
  listed: ReadonlySet<string> = new Set();
  /** SourceAnswer.hosts of the last good answer. */
  hosts: readonly (readonly string[])[] = [];
  /** SourceAnswer.optional of the last good answer. */
  optional: readonly string[] = [];
  /** SourceAnswer.services of the last good answer. */
  services: readonly RingService[] | undefined;
  /** 0: it has not answered yet. */
  lastSuccessMs = 0;
  /** More than LEFT_MAX addresses left with the last change. */
  hasOverflow = false;
  /** When each address left the answers, the earliest first. */
  readonly #left = new Map<string, number>();
  #problem: string | undefined;
  /** The last answer is empty, and the one before it was not. */
  #isNewlyEmpty = false;

  constructor(source: Source) {
    this.source = source;
    this.key = sourceText(source);
  }

  view(): SourceStatus {
    return {
      ...this.source,
      lastSuccessMs: this.lastSuccessMs,
      problem: this.#problem,
      addresses: this.listed.size,
    };
  }

  /** Whether that is worth a log line: a problem began or ended, or it comes with an answer that is newly empty. */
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

  /** Takes a good answer. Whether it is the first, or differs from the last one. `isExact`: SourceAnswer.isExact. */
  answer(found: ReadonlySet<string>, nowMs: number, isExact = false): boolean {
    const isSame =
      this.lastSuccessMs > 0 &&
      found.size === this.listed.size &&
      [...found].every((address) => this.listed.has(address));
    if (!isSame) this.#list(found, nowMs);
    if (isExact) this.#left.clear();
    this.lastSuccessMs = nowMs;
    return !isSame;
  }

  /** The source is no longer configured: all of its addresses leave. */
  leave(nowMs: number): void {
    this.#list(new Set(), nowMs);
    this.lastSuccessMs = 0;
    this.#problem = undefined;
  }

  /** Forgets what left before `beforeMs`. Gives when the earliest of the rest left; infinite without one. */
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

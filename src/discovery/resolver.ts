/**
 * Looks up the names of `admit.dns`: on a fixed refresh, and at once for an unknown peer. A name that cannot be looked up keeps its last good
 * answer, and an address that left the answers stays for the grace. An answer without addresses admits nobody, and never everyone.
 */
import { canonicalAddress } from '../policy/admission.ts';
import type { RingService } from '../policy/ring-services.ts';
import type { Clock } from '../process/clock.ts';

/** The least time between the starts of two rounds, ms: whoever sends us frames must not choose how often DNS is asked. */
export const ROUND_GAP_MS = 1_000;

/** How long one look-up may take, ms. Those of lookup.ts end earlier by themselves; this limit is for one that hangs. */
export const LOOKUP_TIMEOUT_MS = 10_000;

/** Addresses of one answer. A DNS message of 64 KiB holds some 6,000, so more is no honest answer. */
export const ADDRESSES_MAX = 10_000;

/** Names that are no longer configured while their addresses stay; beyond this the earliest to go are forgotten. */
export const GONE_MAX = 64;

/** Addresses of one name that left its answers and are within the grace; beyond this the earliest to leave are forgotten. */
export const LEFT_MAX = 10_000;

/** What one look-up gave. */
export interface DnsAnswer {
  /** IP addresses as text, in any order and notation. Where a part of the look-up failed, they include what that part gave before. */
  readonly addresses: readonly string[];
  /** What is wrong although there is an answer; one line. */
  readonly problem?: string | undefined;
  /** There is no such name. */
  readonly isAbsent?: boolean;
  /** Whoever is missing in it is gone: no cache on the way, and no server that lost them. So no address stays for the grace. */
  readonly isExact?: boolean;
  /** Since when its source has told nothing new, ms; without it the answer is fresh. */
  readonly asOfMs?: number;
  /** Addresses of one host each, where it has several: a member is seen at one of them. */
  readonly hosts?: readonly (readonly string[])[];
  /** The Services that lead to these addresses. The same array until they change. */
  readonly services?: readonly RingService[];
}

/** How one name stands. */
export interface DnsName {
  readonly name: string;
  /** When it last answered, ms; 0: never. */
  readonly lastSuccessMs: number;
  /** Why it cannot be looked up now, or only in part; one line. */
  readonly problem: string | undefined;
  /** How many its last good answer has. */
  readonly addresses: number;
}

interface ResolverOptions {
  readonly names: readonly string[];
  /** Looks one name up. Rejects with an Error whose message says why in a few words. Should end soon after `signal`. `atOnce`: as in Lookup. */
  lookup(name: string, signal: AbortSignal, atOnce: boolean): Promise<DnsAnswer>;
  readonly clock: Clock;
  /** Time between the starts of two rounds, ms. */
  readonly refreshMs: number;
  /** How long an address stays after it left the answers, ms. */
  readonly graceMs: number;
  /**
   * `addresses()`, `listed()`, `services()` or `answered()` changed. `newlyListed`: addresses that no answer had before. Those of a name's first answer are left
   * out.
   */
  onChange(newlyListed: readonly string[]): void;
  /** A name began to fail, or its answer became empty; or, without `why`, all is well with it again. */
  onProblem(name: string, why: string | undefined): void;
}

/** All names are looked up together, in rounds. This one waits for its time, or is under way. */
interface Round {
  readonly over: Promise<void>;
  readonly end: () => void;
  readonly atMs: number;
  cancel: () => void;
}

export class DnsResolver {
  readonly #options: ResolverOptions;
  #graceMs: number;
  #names: NameState[];
  /** Names that are no longer configured, while their addresses stay. */
  #gone: NameState[] = [];
  #addresses: readonly string[] = [];
  #listed: readonly string[] = [];
  #isRunning = false;
  /** There is one whenever the resolver runs and has names. */
  #round: Round | undefined;
  #isUnderWay = false;
  /** Names came while a round was under way, so the next round begins as soon as it may. */
  #hasNewNames = false;
  #roundStartedMs = Number.NEGATIVE_INFINITY;
  #cancelExpiry = () => {};

  constructor(options: ResolverOptions) {
    this.#options = options;
    this.#graceMs = options.graceMs;
    this.#names = options.names.map((name) => new NameState(name));
  }

  /** The admitted addresses: the last good answers, and what left them within the grace. Sorted; the same array until it changes. */
  addresses(): readonly string[] {
    return this.#addresses;
  }

  /** The last good answers. Sorted; the same array until it changes. */
  listed(): readonly string[] {
    return this.#listed;
  }

  /** DnsAnswer.hosts of all names. */
  hosts(): readonly (readonly string[])[] {
    return this.#names.flatMap(({ hosts }) => hosts);
  }

  /** DnsAnswer.services of the one name that has any. The same array until they change. */
  services(): readonly RingService[] | undefined {
    return this.#names.find(({ services }) => services !== undefined)?.services;
  }

  /** Whether every name answered at least once. */
  answered(): boolean {
    return this.#names.every(({ lastSuccessMs }) => lastSuccessMs > 0);
  }

  /** In the order of the configuration. */
  names(): readonly DnsName[] {
    return this.#names.map((name) => name.view());
  }

  /**
   * Looks all names up now, or once ROUND_GAP_MS passed since the last round; joins a round that is under way. Resolves when that round is over, or
   * at once when the resolver is stopped. Never rejects.
   */
  ask(): Promise<void> {
    return this.#nextRound()?.over ?? Promise.resolve();
  }

  /** Looks one name up now, outside of the rounds, so that a slow name does not hold it up. For a name whose source says when it has changed. */
  renew(name: string): void {
    const state = this.#names.find((one) => one.name === name);
    if (state !== undefined && this.#isRunning) this.#lookUp(state, true, () => this.#isRunning);
  }

  /** Takes other names, and looks them up soon. Addresses of a name that is gone stay for the grace, and until every other name has answered. */
  change({ names, graceMs }: Pick<ResolverOptions, 'names' | 'graceMs'>): void {
    const nowMs = this.#options.clock.now();
    const known = new Map([...this.#gone, ...this.#names].map((state) => [state.name, state]));
    const configured = new Set(names);
    for (const state of this.#names) if (!configured.has(state.name)) state.leave(nowMs);
    this.#gone = [...known.values()]
      .filter((state) => !configured.has(state.name) && !state.isEmpty())
      .slice(-GONE_MAX);
    this.#names = names.map((name) => known.get(name) ?? new NameState(name));
    this.#graceMs = graceMs;
    this.#hasNewNames = this.#isUnderWay;
    if (this.#names.length === 0) this.#dropRound();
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

  /** The round under way, or the next one, as early as the gap allows. Undefined while stopped, and without names. */
  #nextRound(): Round | undefined {
    if (!this.#isRunning || this.#names.length === 0) return undefined;
    if (this.#isUnderWay) return this.#round;
    const atMs = Math.max(this.#options.clock.now(), this.#roundStartedMs + ROUND_GAP_MS);
    if (this.#round === undefined || this.#round.atMs > atMs) this.#planRound(atMs);
    return this.#round;
  }

  #planRound(atMs: number): void {
    const { clock } = this.#options;
    const waitMs = atMs - clock.now();
    this.#round?.cancel();
    // Whoever waits for a round that is planned anew waits for this one.
    const round = { ...(this.#round ?? createCompletion()), atMs, cancel: () => {} };
    this.#round = round;
    if (waitMs <= 0) this.#startRound(round);
    else round.cancel = clock.after(waitMs, () => this.#startRound(round));
  }

  #startRound(round: Round): void {
    this.#isUnderWay = true;
    this.#hasNewNames = false;
    this.#roundStartedMs = this.#options.clock.now();
    // All frames wait for a name's first answer.
    const lookUps = this.#names.map((name) =>
      this.#lookUp(name, name.lastSuccessMs === 0, () => this.#round === round),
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
    // Nothing expired during the round, because an address may move from one name to another.
    this.#expire();
    this.#planRound(this.#roundStartedMs + (this.#hasNewNames ? ROUND_GAP_MS : this.#options.refreshMs));
    round.end();
  }

  /** `done` never rejects; after `abort` the answer is dropped. */
  #lookUp(
    name: NameState,
    atOnce: boolean,
    isCurrent: () => boolean,
  ): { readonly done: Promise<void>; readonly abort: () => void } {
    const { clock, lookup } = this.#options;
    const controller = new AbortController();
    const settled = new Promise<DnsAnswer>((resolve, reject) => {
      const cancelTimeout = clock.after(LOOKUP_TIMEOUT_MS, () => {
        reject(new Error(`no answer within ${LOOKUP_TIMEOUT_MS / 1_000} s`));
        controller.abort();
      });
      controller.signal.addEventListener('abort', () => {
        cancelTimeout();
        reject(new Error('stopped'));
      });
      Promise.resolve(lookup(name.name, controller.signal, atOnce))
        .finally(cancelTimeout)
        .then(resolve, reject);
    });
    // The resolver may have been stopped, or have lost the name meanwhile.
    const isWanted = () => isCurrent() && this.#names.includes(name);
    const done = settled.then(
      (answer) => {
        if (isWanted()) this.#take(name, answer);
      },
      (error: unknown) => {
        if (isWanted()) this.#setProblem(name, error instanceof Error ? error.message : String(error));
      },
    );
    return { done, abort: () => controller.abort() };
  }

  #take(
    name: NameState,
    { addresses, problem, isAbsent = false, isExact = false, hosts = [], services, asOfMs }: DnsAnswer,
  ): void {
    const isFirst = name.lastSuccessMs === 0;
    // A name that never existed may be mistyped: that is no answer, so that it cuts nobody.
    if (isAbsent && isFirst) {
      this.#setProblem(name, problem);
      return;
    }
    const found = new Set(addresses.flatMap((address) => canonicalAddress(address) ?? []));
    if (found.size > ADDRESSES_MAX) {
      this.#setProblem(name, `the answer has more than ${ADDRESSES_MAX} addresses`);
      return;
    }
    name.hosts = hosts;
    const hasOtherServices = name.services !== services;
    name.services = services;
    const before = new Set(this.#listed);
    const isChanged = name.answer(found, asOfMs ?? this.#options.clock.now(), isExact);
    this.#setProblem(name, name.hasOverflow ? OVERFLOW_PROBLEM : problem);
    if (isChanged || hasOtherServices)
      this.#publish(isFirst ? [] : [...found].filter((address) => !before.has(address)), true);
  }

  #setProblem(name: NameState, why: string | undefined): void {
    if (name.setProblem(why)) this.#options.onProblem(name.name, why);
  }

  /** Forgets the addresses whose grace is over, but not during a round; plans the next time. */
  #expire(): void {
    if (this.#isUnderWay) return;
    this.#cancelExpiry();
    const { clock } = this.#options;
    const nowMs = clock.now();
    let nextMs = Number.POSITIVE_INFINITY;
    // A name that is gone, or was gone and has not answered again, keeps its addresses until all names have answered: one of them may list them.
    for (const name of [...this.#names, ...this.#gone].filter((at) => this.answered() || at.lastSuccessMs > 0)) {
      nextMs = Math.min(nextMs, name.expire(nowMs - this.#graceMs) + this.#graceMs);
    }
    this.#gone = this.#gone.filter((name) => !name.isEmpty());
    // A millisecond later: what left exactly a grace ago is still within it.
    if (this.#isRunning && nextMs < Number.POSITIVE_INFINITY) {
      this.#cancelExpiry = clock.after(nextMs - nowMs + 1, () => this.#expire());
    }
    this.#publish([], false);
  }

  /** `isChanged`: something that `onChange` tells of changed besides the addresses. */
  #publish(newlyListed: readonly string[], isChanged: boolean): void {
    const before = this.#addresses;
    this.#addresses = merged(
      [...this.#names, ...this.#gone].map((name) => name.addresses()),
      before,
    );
    this.#listed = merged(
      this.#names.map((name) => name.listed),
      this.#listed,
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

const OVERFLOW_PROBLEM = `more than ${LEFT_MAX} addresses left the answers within the grace: the first are out`;

/** One name: its last good answer, and the addresses that left its answers within the grace. */
class NameState {
  readonly name: string;
  /** The last good answer. */
  listed: ReadonlySet<string> = new Set();
  /** DnsAnswer.hosts of the last good answer. */
  hosts: readonly (readonly string[])[] = [];
  /** DnsAnswer.services of the last good answer. */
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

  constructor(name: string) {
    this.name = name;
  }

  view(): DnsName {
    return {
      name: this.name,
      lastSuccessMs: this.lastSuccessMs,
      problem: this.#problem,
      addresses: this.listed.size,
    };
  }

  /** Whether that is news: a problem began or ended, or it comes with an answer that is newly empty. */
  setProblem(why: string | undefined): boolean {
    const isNews = (this.#problem === undefined) !== (why === undefined) || (this.#isNewlyEmpty && why !== undefined);
    this.#problem = why;
    this.#isNewlyEmpty = false;
    return isNews;
  }

  addresses(): Iterable<string> {
    return [...this.listed, ...this.#left.keys()];
  }

  isEmpty(): boolean {
    return this.listed.size === 0 && this.#left.size === 0;
  }

  /** Takes a good answer. Whether it is the first, or differs from the last one. `isExact`: DnsAnswer.isExact. */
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

  /** The name is no longer configured: all of its addresses leave. */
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

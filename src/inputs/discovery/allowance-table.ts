/** The allowances of one fence (core/policy/allowances.ts). Applies the time and the gateway's pod records to them. */

import { type Clock, every, within } from '../../base/process/clock.ts';
import {
  AGE_UNKNOWN,
  type Allowance,
  type AllowanceFacts,
  type Claim,
  hasEnded,
  isCredible,
  type PodRef,
} from '../../core/policy/allowances.ts';
import type { PodRecords } from './pod-records.ts';

const REVIEW_INTERVAL_MS = 1_000;
/** The maximum number of allowances that `grant` adds. The oldest is dropped first. */
export const GRANTED_MAX = 10_000;

export interface AllowanceTableOptions extends Pick<AllowanceFacts, 'ring' | 'isListedPod'> {
  readonly clock: Clock;
  /** Undefined if the fence does not run in a gateway. */
  readonly pods: PodRecords | undefined;
  arePodsCurrent(): boolean;
  answeredMs(): number | undefined;
  /** Called when `grant` or `review` has changed the result of `addresses`. */
  onChange(): void;
}

export class AllowanceTable {
  readonly #options: AllowanceTableOptions;
  readonly #granted = new Map<string, Allowance>();
  readonly #inGrace = new Map<string, Allowance>();
  /** The last argument of `setGrace`. It includes the addresses whose allowance has ended early. */
  #graceAddresses: ReadonlySet<string> = new Set();
  /** Set while there are allowances to review. */
  #stopReviews: (() => void) | undefined;
  #isStopped = false;

  constructor(options: AllowanceTableOptions) {
    this.#options = options;
  }

  addresses(): readonly string[] {
    return [...this.#granted.keys(), ...this.#inGrace.keys()];
  }

  /** Returns the pod for which the address is allowed, or else the ring's pod that had it at `atMs` or later. */
  holderOf(address: string, atMs: number): PodRef | undefined {
    const { pods, ring } = this.#options;
    const allowance = this.#granted.get(address) ?? this.#inGrace.get(address);
    return allowance === undefined ? pods?.lastHolder(ring, address, atMs) : allowance.holder;
  }

  /**
   * Whether the claim is credible. If the holder is not in the watch, this waits up to `waitMs` for the API server.
   * Never rejects.
   */
  async accepts(claim: Claim, waitMs: number): Promise<boolean> {
    const { clock, pods } = this.#options;
    if (pods !== undefined && claim.holder !== undefined) await within(clock, waitMs, pods.confirm(claim.holder));
    return isCredible(claim, this.#facts());
  }

  /** Allows the claimed address for at most `forMs`. Returns false if such an allowance would already have ended. */
  grant(claim: Claim, basis: 'probe' | 'unnamed', forMs: number): boolean {
    const facts = this.#facts();
    const allowance: Allowance = { ...claim, basis, sinceMs: facts.nowMs, untilMs: facts.nowMs + forMs };
    if (hasEnded(allowance, facts)) return false;
    const isNew = !this.#granted.delete(claim.address);
    this.#granted.set(claim.address, allowance);
    const [oldest] = this.#granted.keys();
    if (this.#granted.size > GRANTED_MAX && oldest !== undefined) this.#granted.delete(oldest);
    this.#scheduleReviews();
    if (isNew) this.#options.onChange();
    return true;
  }

  /** Replaces the addresses in the grace period, which the resolver limits in number and time. Call `review` next. */
  setGrace(addresses: readonly string[]): void {
    const { clock, pods, ring } = this.#options;
    const sinceMs = clock.now();
    const before = this.#graceAddresses;
    this.#graceAddresses = new Set(addresses);
    for (const address of before) if (!this.#graceAddresses.has(address)) this.#inGrace.delete(address);
    for (const address of addresses.filter((one) => !before.has(one))) {
      const holder = pods?.lastHolder(ring, address, sinceMs);
      // Without a holder, the pod that has the address now may be the very one that the source listed.
      const asOfMs = holder === undefined ? sinceMs : AGE_UNKNOWN;
      const untilMs = Number.POSITIVE_INFINITY;
      this.#inGrace.set(address, { address, holder, asOfMs, basis: 'grace', sinceMs, untilMs });
    }
  }

  /** Removes the allowances that have ended, and checks that the other holders still exist. */
  review(): void {
    const facts = this.#facts();
    let isChanged = false;
    for (const table of [this.#granted, this.#inGrace]) {
      for (const allowance of table.values()) {
        if (hasEnded(allowance, facts)) {
          table.delete(allowance.address);
          isChanged = true;
        } else if (allowance.holder !== undefined) void this.#options.pods?.confirm(allowance.holder);
      }
    }
    this.#scheduleReviews();
    if (isChanged) this.#options.onChange();
  }

  stop(): void {
    this.#isStopped = true;
    this.#scheduleReviews();
  }

  #scheduleReviews(): void {
    if (this.#isStopped || this.#granted.size + this.#inGrace.size === 0) {
      this.#stopReviews?.();
      this.#stopReviews = undefined;
    } else this.#stopReviews ??= this.#startReviews();
  }

  #startReviews(): () => void {
    const { clock, pods } = this.#options;
    const cancelTimer = every(clock, REVIEW_INTERVAL_MS, () => this.review());
    const unwatch = pods?.watch(() => this.review());
    return () => {
      cancelTimer();
      unwatch?.();
    };
  }

  #facts(): AllowanceFacts {
    const { clock, ring, pods, isListedPod, arePodsCurrent, answeredMs } = this.#options;
    return { nowMs: clock.now(), ring, pods, isListedPod, arePodsCurrent: arePodsCurrent(), answeredMs: answeredMs() };
  }
}

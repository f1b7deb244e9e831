/** When a flood of foreign packets is on, and which addresses it comes from. Pure: the clock is an argument. */

/** The shortest interval over which a rate is meaningful, in ms. */
const LOOK_MIN_MS = 50;
/** How long the rate must stay low before a flood is over, at first and at most, in ms. */
export const QUIET_MS = 5_000;
export const QUIET_MAX_MS = 60_000;
/** A flood that begins this soon after the last one, in ms, is assumed to be the same attack. */
const SOON_MS = 60_000;

/**
 * Whether a flood is on, with hysteresis: it begins at a rate, and is over once the rate has stayed below half of that for a quiet period.
 * That period doubles each time a flood comes back soon.
 */
export class FloodMeter {
  readonly #onPerSecond: number;
  #active = false;
  #perSecond = 0;
  #lookedAtMs: number;
  #total: number;
  #quietMs = QUIET_MS;
  /** When the rate was last above half of the limit. */
  #highAtMs = 0;
  #endedAtMs = Number.NEGATIVE_INFINITY;

  /** `onPerSecond` is the packet rate that counts as a flood; 0 disables the meter. `total` is the number of foreign packets so far. */
  constructor(onPerSecond: number, nowMs: number, total: number) {
    this.#onPerSecond = onPerSecond;
    this.#lookedAtMs = nowMs;
    this.#total = total;
  }

  get active(): boolean {
    return this.#active;
  }

  /** Foreign packets a second, as of the last check. */
  get perSecond(): number {
    return this.#perSecond;
  }

  /** Begins a flood without waiting for the next check. `total`: foreign packets so far. */
  beginNow(nowMs: number, total: number): void {
    this.#measure(nowMs, total);
    this.#begin(nowMs);
  }

  /** Checks the rate, given the `total` of foreign packets so far. Returns true when a flood has begun or ended. */
  look(nowMs: number, total: number): boolean {
    if (nowMs - this.#lookedAtMs < LOOK_MIN_MS || this.#onPerSecond <= 0) return false;
    this.#measure(nowMs, total);
    if (!this.#active) return this.#perSecond >= this.#onPerSecond && this.#begin(nowMs);
    if (this.#perSecond >= this.#onPerSecond / 2) this.#highAtMs = nowMs;
    if (nowMs - this.#highAtMs < this.#quietMs) return false;
    this.#active = false;
    this.#endedAtMs = nowMs;
    return true;
  }

  /** Records that no foreign packet came until `nowMs`, so the next rate is measured from then on. */
  rested(nowMs: number): void {
    this.#lookedAtMs = nowMs;
  }

  /** Ends the flood at once. False when none was on. */
  end(): boolean {
    const was = this.#active;
    this.#active = false;
    return was;
  }

  #measure(nowMs: number, total: number): void {
    this.#perSecond = ((total - this.#total) / Math.max(1, nowMs - this.#lookedAtMs)) * 1_000;
    this.#total = total;
    this.#lookedAtMs = nowMs;
  }

  #begin(nowMs: number): boolean {
    const soon = nowMs - this.#endedAtMs < SOON_MS;
    this.#quietMs = soon ? Math.min(QUIET_MAX_MS, this.#quietMs * 2) : QUIET_MS;
    this.#active = true;
    this.#highAtMs = nowMs;
    return true;
  }
}

/** Addresses that are counted in one window; further ones wait for the next. */
const COUNTED_MAX = 4_096;
/** Addresses on the list: more than the filter has room for (BLOCKED_MAX). */
const LISTED_MAX = 512;
/** Rejections within a window that put an address on the list. */
export const LISTED_REJECTIONS = 50;
export const WINDOW_MS = 1_000;
/** A flood is scattered, and a list cannot stop it, when one window has this many addresses, or this many rejections of unlisted addresses. */
export const SCATTERED_ADDRESSES = 25;
export const SCATTERED_REJECTIONS = 200;
/**
 * An address leaves the list when none of its packets was rejected for this long, in ms. While a filter is attached, only a sample of its
 * packets is seen.
 */
export const FORGIVEN_MS = 10_000;

/** The addresses whose unlabelled packets are rejected so often that the kernel should drop them. */
export class FloodSources {
  readonly #counts = new Map<string, number>();
  /** When each listed address last had a packet rejected. */
  readonly #listed = new Map<string, number>();
  #windowFromMs = Number.NEGATIVE_INFINITY;
  #changed = false;
  /** Rejections in this window of addresses that are not on the list. */
  #unlisted = 0;
  #isScattered = false;

  /** An unlabelled packet of `address`, written as formatAddress does, was rejected. */
  note(address: string, nowMs: number): void {
    if (this.#listed.has(address)) {
      this.#listed.set(address, nowMs);
      return;
    }
    if (nowMs - this.#windowFromMs >= WINDOW_MS) {
      this.#counts.clear();
      this.#unlisted = 0;
      this.#windowFromMs = nowMs;
    }
    this.#unlisted++;
    const count = this.#counts.get(address) ?? 0;
    this.#isScattered ||= this.#areMany();
    if (count === 0 && this.#counts.size >= COUNTED_MAX) return;
    this.#counts.set(address, count + 1);
    if (count + 1 < LISTED_REJECTIONS || this.#listed.size >= LISTED_MAX) return;
    this.#listed.set(address, nowMs);
    this.#unlisted -= count + 1;
    this.#changed = true;
  }

  /** Forgets the addresses that stopped. True when the list has changed since the last call. */
  refresh(nowMs: number): boolean {
    for (const [address, atMs] of this.#listed) {
      if (nowMs - atMs < FORGIVEN_MS) continue;
      this.#listed.delete(address);
      this.#changed = true;
    }
    const changed = this.#changed;
    this.#changed = false;
    return changed;
  }

  /** Whether the flood comes from too many addresses to list them. A filter then hides its sources, so this holds until the next flood. */
  get isScattered(): boolean {
    return this.#isScattered;
  }

  /** Call when a flood begins. It forgets whether the last flood was scattered. */
  begin(nowMs: number): void {
    this.#isScattered = nowMs - this.#windowFromMs < WINDOW_MS && this.#areMany();
    this.refresh(nowMs);
  }

  #areMany(): boolean {
    return this.#counts.size >= SCATTERED_ADDRESSES || this.#unlisted >= SCATTERED_REJECTIONS;
  }

  list(): readonly string[] {
    return [...this.#listed.keys()];
  }
}

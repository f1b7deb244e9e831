/**
 * Detects when a flood of foreign packets starts and ends, and which addresses it comes from. The code is pure: the
 * time is an argument.
 */

/** The shortest interval over which a rate is meaningful. */
const SAMPLE_MIN_MS = 50;
/** The initial and maximum quiet period: how long the rate must stay low before a flood is over. */
export const FLOOD_QUIET_MS = 5_000;
export const QUIET_MAX_MS = 60_000;
/** A flood that starts within this time after the previous one is assumed to be the same attack. */
const SOON_MS = 60_000;

/**
 * Detects a flood, with hysteresis. A flood starts when the rate reaches the limit, and ends once the rate has stayed
 * below half of the limit for the quiet period. That period doubles each time a flood returns within SOON_MS.
 */
export class FloodMeter {
  readonly #onPerSecond: number;
  #active = false;
  #perSecond = 0;
  #sampledAtMs: number;
  #total: number;
  #quietMs = FLOOD_QUIET_MS;
  /** When the rate was last above half of the limit. */
  #highAtMs = 0;
  #endedAtMs = Number.NEGATIVE_INFINITY;

  /**
   * `onPerSecond` is the packet rate that counts as a flood; 0 disables the meter. `total` is the number of foreign
   * packets so far.
   */
  constructor(onPerSecond: number, nowMs: number, total: number) {
    this.#onPerSecond = onPerSecond;
    this.#sampledAtMs = nowMs;
    this.#total = total;
  }

  get active(): boolean {
    return this.#active;
  }

  /** Foreign packets per second, as of the last check. */
  get perSecond(): number {
    return this.#perSecond;
  }

  /** Records that a flood has begun, without waiting for the next call of `sample`. */
  beginNow(nowMs: number, total: number): void {
    this.#measure(nowMs, total);
    this.#begin(nowMs);
  }

  /** Checks the rate, given the `total` of foreign packets so far. Returns true when a flood has begun or ended. */
  sample(nowMs: number, total: number): boolean {
    if (nowMs - this.#sampledAtMs < SAMPLE_MIN_MS || this.#onPerSecond <= 0) return false;
    this.#measure(nowMs, total);
    if (!this.#active) return this.#perSecond >= this.#onPerSecond && this.#begin(nowMs);
    if (this.#perSecond >= this.#onPerSecond / 2) this.#highAtMs = nowMs;
    if (nowMs - this.#highAtMs < this.#quietMs) return false;
    this.#active = false;
    this.#endedAtMs = nowMs;
    return true;
  }

  /** Records that no foreign packet arrived until `nowMs`, so that the next rate is measured from that time. */
  rested(nowMs: number): void {
    this.#sampledAtMs = nowMs;
  }

  /** Ends the flood immediately. Returns false if there was none. */
  end(): boolean {
    const was = this.#active;
    this.#active = false;
    return was;
  }

  #measure(nowMs: number, total: number): void {
    this.#perSecond = ((total - this.#total) / Math.max(1, nowMs - this.#sampledAtMs)) * 1_000;
    this.#total = total;
    this.#sampledAtMs = nowMs;
  }

  #begin(nowMs: number): boolean {
    const soon = nowMs - this.#endedAtMs < SOON_MS;
    this.#quietMs = soon ? Math.min(QUIET_MAX_MS, this.#quietMs * 2) : FLOOD_QUIET_MS;
    this.#active = true;
    this.#highAtMs = nowMs;
    return true;
  }
}

/** The most addresses that are counted in one window. Further addresses are ignored until the next window. */
const COUNTED_MAX = 4_096;
/** The maximum number of addresses on the block list. This is more than the socket filter can hold (BLOCKED_MAX). */
const LISTED_MAX = 512;
/** How many rejections within one window put an address on the block list. */
export const LISTED_REJECTIONS = 50;
export const WINDOW_MS = 1_000;
/**
 * The thresholds for a flood that a block list cannot stop. Either is enough, within one WINDOW_MS: packets come from
 * SCATTERED_ADDRESSES addresses, or the fence rejects SCATTERED_REJECTIONS packets from addresses that are not on the
 * block list.
 */
export const SCATTERED_ADDRESSES = 25;
export const SCATTERED_REJECTIONS = 200;
/**
 * An address is removed from the block list when the fence has rejected none of its packets for this long. The filter
 * still passes a sample of a blocked address's packets, so an address that keeps flooding stays listed.
 */
export const FORGIVEN_MS = 10_000;

/**
 * The block list. An address is listed when the fence rejects its unlabelled packets so often that the kernel should
 * drop them instead.
 */
export class FloodSources {
  readonly #counts = new Map<string, number>();
  /** For each address on the block list, when the fence last rejected a packet from it. */
  readonly #listed = new Map<string, number>();
  #windowFromMs = Number.NEGATIVE_INFINITY;
  #changed = false;
  /** The number of packets rejected in the current WINDOW_MS, from addresses that are not on the block list. */
  #unlisted = 0;
  #isScattered = false;

  /** Records that an unlabelled packet from `address` (in the format of `formatAddress`) was rejected. */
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

  /** Removes the addresses that have stopped flooding. Returns whether the list has changed since the last call. */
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

  /**
   * Whether the flood comes from too many addresses to block one by one. During such a flood, the socket filter drops
   * packets from all unknown addresses, so the fence can no longer count them. That is why the value stays true until
   * the next flood starts.
   */
  get isScattered(): boolean {
    return this.#isScattered;
  }

  /** Must be called when a flood starts. Re-evaluates `isScattered`, ignoring the previous flood. */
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

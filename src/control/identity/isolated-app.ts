/**
 * Detects members that have never found each other. Their apps exchange no gossip, so their fences have nothing to
 * read. The fences cannot ping the apps either, because a fence learns an app's transport only from gossip. Instead,
 * each fence reports whether its own app is isolated. An app is isolated if it receives no gossip although the ring is
 * expected to have other members. If two fences both report an isolated app, those two apps have not found each other.
 */

/**
 * An app counts as isolated once it has been listening and quiet (`isQuiet`) for this long. This is longer than the
 * minute between Alertmanager's push/pulls.
 */
export const ISOLATED_AFTER_MS = 70_000;
/**
 * An app counts as quiet after this long without gossip. An app that has peers receives gossip at shorter intervals.
 */
const QUIET_MS = 20_000;

export interface IsolationSources {
  now(): number;
  /** When gossip last arrived from a peer. Undefined if the fence might not see all gossip. */
  lastGossipMs(): number | undefined;
  /** The addresses at which a member is expected, apart from the app's own. */
  expected(): readonly string[];
  /**
   * Since when the app has been listening while the fence saw all its traffic, or 0. The result is valid only while the
   * app receives no gossip (`IsolationWatch.isQuiet`).
   */
  readySinceMs(): number;
  isIsolatedAt(address: string): boolean;
}

export class IsolationWatch {
  readonly #sources: IsolationSources;
  #sinceMs: number | undefined;

  constructor(sources: IsolationSources) {
    this.#sources = sources;
  }

  /** Whether the app receives no gossip, although other members are listed. */
  isQuiet(): boolean {
    const { now, lastGossipMs, expected } = this.#sources;
    return now() - (lastGossipMs() ?? now()) > QUIET_MS && expected().length > 0;
  }

  /** Call it every few seconds. */
  tick(): void {
    const readyMs = this.isQuiet() ? this.#sources.readySinceMs() : 0;
    this.#sinceMs = readyMs > 0 ? Math.max(readyMs, this.#sinceMs ?? this.#sources.now()) : undefined;
  }

  isIsolated(): boolean {
    return this.#sinceMs !== undefined && this.#sources.now() - this.#sinceMs >= ISOLATED_AFTER_MS;
  }

  /**
   * Returns the addresses of the expected members whose fences report that their apps receive no gossip either. Empty
   * unless `isIsolated` is true for our own app.
   */
  unmet(): readonly string[] {
    return this.isIsolated() ? this.#sources.expected().filter(this.#sources.isIsolatedAt) : [];
  }
}

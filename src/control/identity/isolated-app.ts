/**
 * Detects members that have never found each other. Such apps exchange nothing that a fence could read. The fences
 * cannot ping the apps either, because only gossip reveals which transport an app uses. So each fence reports when its
 * own app is isolated, that is, receives no gossip although other members are listed. If the fences of two members both
 * report this, their apps have not met.
 */

/**
 * How long the app must have listened without receiving gossip from any member. Alertmanager's push/pulls are a minute
 * apart.
 */
export const ISOLATED_AFTER_MS = 70_000;
/** An app with peers receives gossip more often than this. */
const QUIET_MS = 20_000;

export interface IsolationSources {
  now(): number;
  /** When gossip last arrived from a peer. Undefined if the fence might not see all gossip. */
  lastGossipMs(): number | undefined;
  /** The addresses at which a member is expected, apart from the app's own. */
  expected(): readonly string[];
  /**
   * Whether the app is listening, and its traffic passes through the fence. This is known only while `isQuiet` is true.
   */
  isReady(): boolean;
  /** Whether the fence at the address reports that its app is isolated. */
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
    this.#sinceMs = this.isQuiet() && this.#sources.isReady() ? (this.#sinceMs ?? this.#sources.now()) : undefined;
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

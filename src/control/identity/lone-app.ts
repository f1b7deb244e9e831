/**
 * Finds out that members have never found each other. Such apps exchange nothing that a fence could read, and their fences cannot ping them, because only
 * gossip shows which transport an app speaks. So each fence says when its own app is alone, and two that say so are the proof.
 */

/** How long the app must have listened without hearing any member, ms. Alertmanager's push/pulls are a minute apart. */
export const ALONE_AFTER_MS = 70_000;
/** An app with peers hears one of them more often than this, ms. */
const QUIET_MS = 20_000;

export interface LoneAppSources {
  now(): number;
  /** When gossip last came from a peer. Undefined where the fence may not see that. */
  heardMs(): number | undefined;
  /** The other addresses that should each have a member. */
  expected(): readonly string[];
  /** Whether the app listens, and its traffic passes the fence. It is known only while `isQuiet` holds. */
  isReady(): boolean;
  /** Whether the fence at the address says that its app is alone. */
  isAloneAt(address: string): boolean;
}

export class LoneApp {
  readonly #sources: LoneAppSources;
  #sinceMs: number | undefined;

  constructor(sources: LoneAppSources) {
    this.#sources = sources;
  }

  /** Whether the app hears nobody, although others are listed. */
  isQuiet(): boolean {
    const { now, heardMs, expected } = this.#sources;
    return now() - (heardMs() ?? now()) > QUIET_MS && expected().length > 0;
  }

  /** Call it every few seconds. */
  look(): void {
    this.#sinceMs = this.isQuiet() && this.#sources.isReady() ? (this.#sinceMs ?? this.#sources.now()) : undefined;
  }

  isAlone(): boolean {
    return this.#sinceMs !== undefined && this.#sources.now() - this.#sinceMs >= ALONE_AFTER_MS;
  }

  /** The listed addresses whose apps are alone too. Empty unless ours is. */
  unmet(): readonly string[] {
    return this.isAlone() ? this.#sources.expected().filter(this.#sources.isAloneAt) : [];
  }
}

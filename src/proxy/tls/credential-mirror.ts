/**
 * Chooses the credentials with which a fence terminates TLS. An app reads its CA only at startup (dskit crypto/tls,
 * Alertmanager's cluster/tls_transport.go), so the files do not show whom it trusts. The certificate that it serves
 * does: an app trusts the CA that signed it. The fence therefore uses:
 * 1. The current files, if their certificate is from that CA.
 * 2. Otherwise the last files whose certificate was. They are kept in memory until the app moves to another CA.
 * 3. Otherwise none. The fence then forwards TLS unread (tls.ts).
 */
import type { SecureContext } from 'node:tls';
import type { Direction } from '../../core/policy/decide.ts';
import type { Chain, Credentials } from './credentials.ts';

export interface TlsApp {
  /**
   * Fetches the app's certificates. `peer` selects the address family. Resolves to an empty chain if the handshake
   * fails, and to undefined if the app does not respond. Never rejects.
   */
  chain(context: SecureContext, peer: string): Promise<Chain | undefined>;
  /** Resolves to a value that changes when the app restarts, or to undefined if that cannot be detected. */
  runId(): Promise<string | undefined>;
}

export interface CredentialMirrorOptions {
  files(): Credentials;
  /** An app reads its client certificate for each connection, so it may use new files before the next poll. */
  checkIfModified(): Promise<void>;
  /** False if the members accept any server certificate. */
  readonly verifiesServers: boolean;
  wallNow(): number;
  onFault(fault: { readonly code: string; readonly message: string }): void;
}

/**
 * Whether the app and its peers accept the fence's certificate. `possible`: the app has not responded, or its
 * certificate is from another CA in the fence's CA file.
 */
type Acceptance = 'certain' | 'possible' | 'refused';

/** How often the fence checks again while it cannot use its files. dskit logs a warning for each check. */
export const RECHECK_MS = 5 * 60_000;
const UNANSWERED_RETRY_MS = 1_000;
/** The choice depends on the time, because certificates have a validity period. */
const CHOICE_TTL_MS = 1_000;

/**
 * How many handshakes with the app must fail in a row before a fence above `observe` stops terminating TLS. Any local
 * process can cause a single failure. At `observe`, where termination protects nothing, one is enough.
 */
const FAILURES_MAX = 3;

export class CredentialMirror {
  readonly #options: CredentialMirrorOptions;
  #app: { readonly server: TlsApp; readonly now: () => number } | undefined;
  #runId: string | undefined;
  #chain: Chain | undefined;
  #fetchedMs = Number.NEGATIVE_INFINITY;
  /** The wait before the next fetch, while the app has shown no certificate. */
  #retryMs = UNANSWERED_RETRY_MS;
  #refreshing: Promise<void> | undefined;
  #files: Credentials;
  /** The last files that matched the app. */
  #matching: Credentials;
  #inUse: Credentials;
  #acceptance: Acceptance = 'possible';
  #chosenMs = Number.NEGATIVE_INFINITY;
  #failures = { inbound: 0, outbound: 0 };
  #failure: { readonly cause: string; readonly atMs: number } | undefined;

  constructor(options: CredentialMirrorOptions) {
    this.#options = options;
    this.#files = options.files();
    this.#matching = this.#files;
    this.#inUse = this.#files;
  }

  /** `now` is the monotonic clock. */
  watch(server: TlsApp, now: () => number): void {
    this.#app = { server, now };
  }

  /** The credentials for connections with peers, and for connections from the app. */
  inUse(): Credentials {
    if (this.#options.files() !== this.#files || this.#now() - this.#chosenMs >= CHOICE_TTL_MS) this.#choose();
    return this.#inUse;
  }

  /** Replaced credentials must stop working when the app moves on, so they do not accept the app's new CA. */
  contextToApp(): SecureContext {
    return (this.inUse() === this.#files ? this.#files : this.#matching).context;
  }

  canTerminate(isObserving: boolean): boolean {
    this.inUse();
    if (this.#hasFailed(isObserving)) return false;
    return this.#acceptance === 'certain' || (this.#acceptance === 'possible' && !isObserving);
  }

  /** Whether the app accepts connections but completes no handshake, as it does before or after a rollout of TLS. */
  hasPlaintextApp(): boolean {
    return this.#chain?.length === 0;
  }

  /** Returns why the fence forwards the app's TLS unread, or undefined if it does not, or has not reached the app. */
  whyUnread(isObserving: boolean): string | undefined {
    if (this.canTerminate(isObserving)) return undefined;
    if (this.hasPlaintextApp()) return 'the app does not complete a TLS handshake with the fence';
    if (this.#hasFailed(isObserving)) return `TLS between the app and the fence failed (${this.#failure?.cause})`;
    return this.#chain && "the fence has no valid certificate from the CA that signed the app's certificate";
  }

  /** Records the result of a handshake with the app. `cause` is undefined if it succeeded. */
  noteHandshake(direction: Direction, cause: string | undefined): void {
    this.#failures[direction] = cause === undefined ? 0 : this.#failures[direction] + 1;
    if (cause === undefined) return;
    this.#failure = { cause, atMs: this.#now() };
    this.#fetchedMs = Number.NEGATIVE_INFINITY;
  }

  /** Call this before each connection. Fetches the app's certificate if it may have changed. Never rejects. */
  async refresh(peer: string): Promise<void> {
    if (this.#app === undefined) return;
    const { server } = this.#app;
    this.#refreshing ??= this.#fetchIfDue(server, peer).finally(() => {
      this.#refreshing = undefined;
    });
    await this.#refreshing;
  }

  /** Whether the files match the app, so that only a restart or a failure calls for another fetch. */
  #isSettled(): boolean {
    const isFetched = this.#chain !== undefined && Number.isFinite(this.#fetchedMs);
    return isFetched && this.inUse() === this.#files && this.canTerminate(true);
  }

  async #fetchIfDue(server: TlsApp, peer: string): Promise<void> {
    const [runId] = await Promise.all([server.runId(), this.#options.checkIfModified()]);
    const isNewRun = runId !== this.#runId;
    const waitMs = this.#chain?.[0] === undefined ? this.#retryMs : RECHECK_MS;
    const isDue = this.#now() - this.#fetchedMs >= waitMs && !this.#isSettled();
    if (!isNewRun && !isDue) return;
    this.#runId = runId;
    let chain = await server.chain(this.inUse().context, peer);
    // With TLS 1.2, an app that refuses the fence's certificate aborts the handshake.
    for (const other of [this.#files, this.#matching]) {
      if (chain?.length === 0 && other.certificate.fingerprint256 !== this.#inUse.certificate.fingerprint256)
        chain = await server.chain(other.context, peer);
    }
    this.#fetchedMs = this.#now();
    if (chain === undefined && !isNewRun && this.#chain !== undefined) return;
    if (isNewRun || chain?.[0]?.fingerprint256 !== this.#chain?.[0]?.fingerprint256) this.#forgetFailures();
    const isRepeated = !isNewRun && chain?.length === 0 && this.hasPlaintextApp();
    this.#retryMs = isRepeated ? Math.min(2 * this.#retryMs, RECHECK_MS) : UNANSWERED_RETRY_MS;
    this.#chain = chain;
    this.#choose();
  }

  #choose(): void {
    const { verifiesServers, wallNow, onFault } = this.#options;
    const files = this.#options.files();
    const chain = this.#chain;
    const isNewFiles = files !== this.#files;
    const usedReplaced = this.#inUse !== this.#files;
    if (isNewFiles) {
      this.#forgetFailures();
      // Alertmanager serves a new certificate without a restart.
      this.#fetchedMs = Number.NEGATIVE_INFINITY;
    }
    this.#files = files;
    this.#chosenMs = this.#now();
    if (chain?.[0] === undefined) {
      this.#acceptance = chain === undefined ? 'possible' : 'refused';
      if (!usedReplaced) this.#inUse = files;
      return;
    }
    const filesMatch = files.canReplace(chain, wallNow());
    if (!filesMatch && this.#matching.canReplace(chain, wallNow())) {
      this.#acceptance = 'certain';
      // The apps load their client certificates for each connection, so those may already be from the new CA.
      if (isNewFiles || !usedReplaced) this.#inUse = this.#matching.alsoTrusting(files);
      if (!usedReplaced) onFault(KEEPS_REPLACED);
      return;
    }
    this.#matching = files;
    this.#inUse = files;
    if (filesMatch || !verifiesServers) this.#acceptance = 'certain';
    else this.#acceptance = files.isValidAt(wallNow()) && files.trusts(chain) ? 'possible' : 'refused';
    if (usedReplaced) onFault(DROPS_REPLACED);
  }

  #hasFailed(isObserving: boolean): boolean {
    const failures = Math.max(this.#failures.inbound, this.#failures.outbound);
    return failures >= (isObserving ? 1 : FAILURES_MAX) && this.#now() - (this.#failure?.atMs ?? 0) < RECHECK_MS;
  }

  #forgetFailures(): void {
    this.#failures = { inbound: 0, outbound: 0 };
  }

  #now(): number {
    return this.#app?.now() ?? 0;
  }
}

const KEEPS_REPLACED = {
  code: 'tls_previous_kept',
  message: "still using the previous certificate and CA, because only they match the app's certificate",
};
const DROPS_REPLACED = {
  code: 'tls_previous_dropped',
  message: 'no longer using the previous certificate and CA',
};

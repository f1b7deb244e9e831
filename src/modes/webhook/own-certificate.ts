/**
 * The certificate that a replica creates and renews for itself. Its key never leaves the process, so there is no Secret
 * that the replicas must agree on, or that an installer could overwrite or leave behind.
 */
import { X509Certificate } from 'node:crypto';
import { Backoff } from '../../base/process/backoff.ts';
import type { Clock } from '../../base/process/clock.ts';
import type { Log } from '../../control/telemetry/log/log.ts';
import { notAfter } from '../../inputs/config/secrets/certificates.ts';
import type { WritableApi } from '../../inputs/kubernetes/api.ts';
import { ApiError } from '../../inputs/kubernetes/api-error.ts';
import { createWatch, type Watch } from '../../inputs/kubernetes/watch.ts';
import { createProblemLogger } from '../gateway/watch/cluster-watch.ts';
import { subjectOf } from './ca-bundle.ts';
import { publishCertificates, type ReplicaIdentity, registrationNamed } from './registration.ts';
import type { CertificateSource, ServingCertificate } from './server.ts';

const DAY_MS = 24 * 3_600_000;
export const LIFETIME_MS = 90 * DAY_MS;
/** A certificate is renewed when it has this much time left. */
export const RENEW_BEFORE_MS = LIFETIME_MS / 3;
/** The API server's clock may be behind ours. */
const BACKDATE_MS = DAY_MS;
/** How often the bundle is checked if nothing changes it. Every API server has loaded a new bundle after this long. */
export const BUNDLE_CHECK_INTERVAL_MS = 60_000;
const RETRY_FIRST_MS = 100;
const RETRY_MAX_MS = 5_000;

export interface OwnCertificateOptions {
  readonly identity: ReplicaIdentity;
  readonly api: WritableApi;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info' | 'warn'>;
}

export class OwnCertificate implements CertificateSource {
  readonly #options: OwnCertificateOptions;
  readonly #watch: Watch<unknown>;
  readonly #logProblem: (why: string | undefined) => void;
  readonly #backoff = new Backoff(RETRY_FIRST_MS, RETRY_MAX_MS);
  #served: ServingCertificate;
  /** The successor of the served certificate, and since when the bundle has contained it. */
  #renewal: { readonly next: ServingCertificate; publishedMs?: number } | undefined;
  #whyUntrusted: string | undefined = 'the certificate is not in the caBundle yet';
  #isReconciling = false;
  #hasChangedMeanwhile = false;
  #isStopped = false;
  #cancel = (): void => {};

  static async create(options: OwnCertificateOptions): Promise<OwnCertificate> {
    return new OwnCertificate(options, await issue(options));
  }

  private constructor(options: OwnCertificateOptions, first: ServingCertificate) {
    const { identity, api, clock, log } = options;
    this.#options = options;
    this.#served = first;
    this.#logProblem = createProblemLogger(log, 'caBundle');
    this.#watch = createWatch([registrationNamed(identity.registration)], {
      api,
      clock,
      onChange: () => void this.#reconcile(),
      onProblem: createProblemLogger(log, 'MutatingWebhookConfiguration'),
    });
  }

  value(): ServingCertificate {
    return this.#served;
  }

  /** Later failures are only logged, because they would make all replicas unready at the same time. */
  whyNotReady(): string | undefined {
    return this.#whyUntrusted;
  }

  start(): void {
    this.#watch.start();
    void this.#reconcile();
  }

  stop(): void {
    this.#isStopped = true;
    this.#watch.stop();
    this.#cancel();
  }

  async #reconcile(): Promise<void> {
    this.#hasChangedMeanwhile = this.#isReconciling;
    if (this.#isReconciling || this.#isStopped) return;
    this.#cancel();
    this.#isReconciling = true;
    let delayMs: number;
    try {
      await this.#renewAndPublish();
      this.#logProblem(undefined);
      this.#backoff.reset();
      delayMs = this.#hasChangedMeanwhile ? 0 : BUNDLE_CHECK_INTERVAL_MS;
    } catch (error) {
      // A conflict is normal when replicas start together.
      if (!(error instanceof ApiError && error.status === 409)) this.#reportFailure((error as Error).message);
      delayMs = this.#backoff.next();
    }
    this.#isReconciling = false;
    this.#cancel = this.#options.clock.after(delayMs, () => void this.#reconcile());
  }

  #reportFailure(why: string): void {
    this.#logProblem(why);
    if (this.#whyUntrusted !== undefined) this.#whyUntrusted = `cannot add the certificate to the caBundle: ${why}`;
  }

  /** A new certificate is published first and served later, so that the API server always trusts the served one. */
  async #renewAndPublish(): Promise<void> {
    const { identity, api, clock, log } = this.#options;
    const publishedMs = this.#renewal?.publishedMs;
    if (this.#renewal && publishedMs !== undefined && clock.now() - publishedMs >= BUNDLE_CHECK_INTERVAL_MS) {
      this.#served = this.#renewal.next;
      this.#renewal = undefined;
      log.info({}, `renewed the certificate, ${this.#validity()}`);
    }
    if (notAfter(this.#served.certificate) - clock.wallNow() < RENEW_BEFORE_MS)
      this.#renewal ??= { next: await issue(this.#options) };

    const certificates = [this.#served.certificate];
    if (this.#renewal) certificates.push(this.#renewal.next.certificate);
    await publishCertificates(api, identity, certificates);
    if (this.#renewal) this.#renewal.publishedMs ??= clock.now();
    if (this.#whyUntrusted !== undefined) log.info({}, `added a certificate to the caBundle, ${this.#validity()}`);
    this.#whyUntrusted = undefined;
  }

  #validity(): string {
    return `valid until ${new Date(notAfter(this.#served.certificate)).toISOString()}`;
  }
}

async function issue({ identity, clock }: OwnCertificateOptions): Promise<ServingCertificate> {
  const { createSelfSigned } = await import('./self-signed.ts');
  const { cert, key } = await createSelfSigned({
    subject: subjectOf(identity.pod),
    dnsName: `${identity.registration}.${identity.namespace}.svc`,
    notBefore: new Date(clock.wallNow() - BACKDATE_MS),
    notAfter: new Date(clock.wallNow() + LIFETIME_MS),
  });
  return { contents: [Buffer.from(cert), Buffer.from(key)], certificate: new X509Certificate(cert) };
}

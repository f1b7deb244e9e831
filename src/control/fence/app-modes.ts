/**
 * Tracks whether a fence's app sends and accepts a cluster label. This module decides when to probe the app for its
 * label, and applies the result. The state file stores the result. Learning a label never changes the stage. If the app
 * encrypts its gossip and the fence has no keys, the fence trusts the label on the app's own frames.
 *
 * A fence in listen mode does not learn its app's label, although it could ping the app. The app's outbound connections
 * bypass such a fence, so the fence cannot notice a change of label or add a missing label. Suppose that the fence
 * learned that the app sends the label. The ring could then advance beyond `accept`. If the pod later stopped sending
 * the label, it would be cut off at `enforce`. So in listen mode, the ring advances beyond `accept` only if `app.sends`
 * is configured.
 */

import { Backoff } from '../../base/process/backoff.ts';
import { readOrEmpty } from '../../base/process/files.ts';
import type { FrameSource } from '../../core/gossip/gossip.ts';
import type { AppContact } from '../../core/gossip/open-joins.ts';
import { type Contact, contactOf } from '../../core/gossip/open-joins.ts';
import { isUnexpectedLabel } from '../../core/policy/learned-label.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import { lacksKeys } from '../../proxy/app.ts';
import type { LabelVerification } from '../adoption/state-format.ts';
import { LabelTrials, REFUSED_MS } from '../identity/app-label.ts';
import { type LabelResponse, pingWithLabel } from '../probe/ping.ts';
import { type ConnectionParts, sendToApp } from './app-connection.ts';
import type { FenceParts, LabelVerifier } from './parts.ts';
import { applyRules, policyOf } from './rules.ts';

const NO_LABEL = new Uint8Array(0);
/**
 * The fence sends this wrong label to test whether the app verifies labels. An app that verifies them logs the rejected
 * label once after it starts, so the label's text explains itself to anyone who reads that log.
 */
const WRONG_LABEL = new TextEncoder().encode('ringfence-checks-once-that-labels-are-verified');
/** The longest delay between two attempts to find out whether the app verifies labels. */
const RECHECK_MAX_MS = 5 * 60_000;
/** An app with peers probes one of them at least this often (dskit, and memberlist's WAN profile). */
const GOSSIPS_WITHIN_MS = 5_000;

type Parts = ConnectionParts & Pick<FenceParts, 'ring' | 'log' | 'rules' | 'path' | 'inspection'>;

/** Empty if the kernel does not reveal it. */
const BOOT_ID = readOrEmpty('/proc/sys/kernel/random/boot_id').trim();
/** The run of an app whose listening socket is not known. */
const UNKNOWN_RUN = '';

export class AppLabelWatch implements LabelVerifier {
  readonly #parts: Parts;
  readonly #trials: LabelTrials;
  readonly #backoff = new Backoff(REFUSED_MS, RECHECK_MAX_MS);
  #contact: AppContact | undefined;
  #lastFrameMs = Number.NEGATIVE_INFINITY;
  #verification: LabelVerification | undefined;
  #recheck: { readonly listenerId: string | undefined; readonly dueMs: number } | undefined;

  /** `stored` spares the app another wrong label, and so an error in its log, when only the fence has restarted. */
  constructor(parts: Parts, stored: LabelVerification | undefined) {
    this.#parts = parts;
    this.#verification = stored;
    this.#trials = new LabelTrials({
      clock: parts.env.clock,
      pingApp: (label, contact) => this.#tryLabel(label, contact),
      onAnswered: (label, contact) => this.#learn(label, contact),
    });
  }

  verifiesLabel(): boolean | undefined {
    const verification = this.#verification;
    return verification?.runId === this.#runId() ? verification.verifies : undefined;
  }

  verificationToStore(): LabelVerification | undefined {
    return BOOT_ID === '' || this.#verification?.runId === UNKNOWN_RUN ? undefined : this.#verification;
  }

  /** Call it every few seconds. */
  tick(): void {
    this.#trials.retry();
    this.#recheckIfDue();
  }

  /** Called for every inspected frame. */
  noteFrame(source: FrameSource): void {
    if (source.direction === 'inbound' || source.answer || source.labelState === 'malformed') return;
    const contact = contactOf(source);
    if (contact === undefined || this.#parts.settings.current.learnedModes.length === 0) return;
    this.#contact = contact;
    this.#lastFrameMs = source.atMs;
    const isSealed = source.label.length > 0 && lacksKeys(this.#parts.context);
    if (this.#isUnexpected(source.label) || isSealed !== (this.#parts.labels.current.keepsAppLabel === true))
      void this.verifyLabel(Uint8Array.from(source.label), contact);
    // By default, the fence assumes that the app sets no label. An unlabelled frame agrees with that, so there is no
    // need to verify it by pinging the app.
    else this.#parts.labels.confirmDefault();
  }

  async verifyLabel(label: Uint8Array, contact: AppContact): Promise<void> {
    if (this.#parts.labels.current.learnsLabel !== true) return;
    if (lacksKeys(this.#parts.context)) return this.#trust(label);
    // A request to check the known label repeats the whole check.
    if (!this.#isUnexpected(label)) this.#verification = undefined;
    await this.#trials.run([label], contact);
  }

  /** Each trial adds an error to the app's log, so an app whose own frames show its label is not pinged. */
  async tryPeerLabel(label: Uint8Array, contact: AppContact): Promise<void> {
    if (!this.#isGossiping()) await this.#trials.run([label], contact);
  }

  /**
   * Called when the app does not respond to a peer's join. This suggests that the fence is wrong about the app's
   * cluster label. An app that joins no peer sends no frame that would reveal its label, so the fence has to guess. The
   * fence pings the app with the ring's label, and also without a label. A gateway supplies two more guesses: the label
   * of the peer's app, and any label that our app used in a failed join to that peer.
   */
  noteUnansweredJoin(contact: Contact): void {
    const { settings, labels, ring } = this.#parts;
    const { label } = settings.current;
    const { learnsLabel, sends, appLabel = label } = labels.current;
    const others = [...ring.leader.appLabelsAt(contact.address), label, NO_LABEL];
    if (learnsLabel) void this.#trials.run([sends === 'own' ? appLabel : NO_LABEL, ...others], contact);
  }

  /** An app that restarts gets a new listening socket. The kernel numbers its sockets anew after each boot. */
  #runId(): string {
    const listenerId = this.#parts.path.appListenerId?.();
    return listenerId === undefined ? UNKNOWN_RUN : `${BOOT_ID}/${listenerId}`;
  }

  /** An app can restart with the same label and other settings, which none of its frames would reveal. */
  #recheckIfDue(): void {
    const { labels, path, env } = this.#parts;
    const label = labels.learned?.label ?? NO_LABEL;
    if (label.length === 0 || this.#contact === undefined || this.verifiesLabel() !== undefined) return;
    if (labels.current.keepsAppLabel) return;
    const listenerId = path.appListenerId?.();
    const isSameRun = this.#recheck !== undefined && this.#recheck.listenerId === listenerId;
    if (path.appUp() !== true || (isSameRun && env.clock.now() < (this.#recheck?.dueMs ?? 0))) return;
    if (!isSameRun) this.#backoff.reset();
    this.#recheck = { listenerId, dueMs: env.clock.now() + this.#backoff.next() };
    void this.#trials.run([label], this.#contact);
  }

  #isUnexpected(label: Uint8Array): boolean {
    const { settings, labels } = this.#parts;
    return isUnexpectedLabel(labels.current, settings.current.label, label);
  }

  #isGossiping(): boolean {
    return this.#parts.env.clock.now() - this.#lastFrameMs <= GOSSIPS_WITHIN_MS;
  }

  /**
   * memberlist checks the label before it decrypts. So without the app's key, an encrypted error shows that the label
   * is right, unless the app predates cluster labels and returns that error for any label.
   */
  async #tryLabel(label: Uint8Array, contact: AppContact): Promise<LabelResponse> {
    const { context, inspection } = this.#parts;
    if (lacksKeys(context) && this.#isGossiping()) return 'unknown';
    const response = await this.#pingApp(label, contact);
    if (response !== 'sealed') return response;
    // With the right key, an unreadable response means that the app encrypts with a label.
    if (label.length === 0)
      return context.payload.keyring() === undefined || inspection.keysMismatch() ? 'answered' : response;
    const toWrongLabel = await this.#pingApp(WRONG_LABEL, contact);
    if (toWrongLabel === 'sealed') return 'closed';
    return toWrongLabel === 'closed' ? 'answered' : 'unknown';
  }

  async #pingApp(label: Uint8Array, contact: AppContact): Promise<LabelResponse> {
    // Another program may listen on the same port at another address, so one closed connection proves nothing.
    const responses = new Set<LabelResponse>();
    await sendToApp(this.#parts, contact, async (how, app) => {
      responses.add(await pingWithLabel(how, app, label));
      return responses.has('answered') || undefined;
    });
    return (
      (['answered', 'sealed', 'unknown', 'closed'] as const).find((response) => responses.has(response)) ?? 'absent'
    );
  }

  async #trust(label: Uint8Array): Promise<void> {
    const isNew = this.#isUnexpected(label);
    this.#parts.labels.trust(label);
    if (isNew) this.#logLabel(label);
    await this.#applyLabel();
  }

  /** The app has just responded to a ping with `label`. */
  async #learn(label: Uint8Array, contact: AppContact): Promise<void> {
    this.#contact = contact;
    const { labels, context, path } = this.#parts;
    // The last check may predate the app's start, or there may have been none yet.
    if (label.length > 0) await path.checkApp?.();
    const wasSealed = labels.current.keepsAppLabel === true;
    if (!this.#isUnexpected(label) && !wasSealed && this.verifiesLabel() !== undefined) return;
    this.#verification = label.length > 0 ? await this.#tryWrongLabel(contact) : undefined;
    const isNew = this.#isUnexpected(label);
    const tookAny = labels.learned?.takesAny === true;
    // A dskit app can set a cluster label without verifying the labels that it receives. No other app can. The kernel
    // fallback relies on the app's verification, so assume the worst until the app has shown it.
    const mayTakeAny = isNew ? label.length > 0 && contact.transport === 'dskit' : tookAny;
    const takesAny = this.#verification === undefined ? mayTakeAny : !this.#verification.verifies;
    if (!isNew && !wasSealed && takesAny === tookAny) return;
    labels.learn(label, context.snapshot().settings.stage, takesAny);
    this.#logLabel(label, this.#verification?.verifies === false ? ', and also accepts any other label' : '');
    await this.#applyLabel();
  }

  #logLabel(label: Uint8Array, alsoOthers = ''): void {
    const text = escapeBytes(label, label.length);
    const message =
      label.length > 0
        ? `the app sets the cluster label "${text}"${alsoOthers}`
        : 'the app no longer sets a cluster label';
    this.#parts.log('info', message, { appLabel: text });
  }

  #applyLabel(): Promise<void> {
    const { settings, labels } = this.#parts;
    return applyRules(this.#parts, { policy: policyOf(settings.current, labels.current) });
  }

  /** Resolves to undefined if the app neither responds nor closes the connection. */
  async #tryWrongLabel(contact: AppContact): Promise<LabelVerification | undefined> {
    const runId = this.#runId();
    const response = await this.#pingApp(WRONG_LABEL, contact);
    if (response !== 'closed' && response !== 'answered') return undefined;
    return { runId, verifies: response === 'closed' };
  }
}

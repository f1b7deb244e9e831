/**
 * Tracks whether a fence's app sends and accepts a cluster label. This module decides when to probe the app for its
 * label, and applies the result. The state file stores the result. Learning a label never changes the stage.
 *
 * A fence in listen mode does not learn its app's label, although it could ping the app. The app's outbound connections
 * bypass such a fence, so the fence cannot notice a change of label or add a missing label. Suppose that the fence
 * learned that the app sends the label. The ring could then advance beyond `accept`. If the pod later stopped sending
 * the label, it would be cut off at `enforce`. So in listen mode, the ring advances beyond `accept` only if `app.sends`
 * is configured.
 */

import type { FrameSource } from '../../core/gossip/gossip.ts';
import { type Contact, contactOf } from '../../core/gossip/open-joins.ts';
import { isUnexpectedLabel } from '../../core/policy/learned-label.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import { appSeals } from '../../proxy/app.ts';
import { LabelTrials } from '../identity/app-label.ts';
import { type LabelResponse, pingWithLabel } from '../probe/ping.ts';
import { type ConnectionParts, keyringInUse, sendToApp } from './app-connection.ts';
import type { FenceParts, LabelVerifier } from './parts.ts';
import { applyRules, policyOf } from './rules.ts';

const NO_LABEL = new Uint8Array(0);
/**
 * The fence sends this wrong label to test whether the app verifies labels. An app that verifies them logs the rejected
 * label once, so the label's text explains itself to anyone who reads that log.
 */
const WRONG_LABEL = new TextEncoder().encode('ringfence-checks-once-that-labels-are-verified');

type Parts = ConnectionParts & Pick<FenceParts, 'ring' | 'log' | 'rules' | 'path'>;

export class AppLabelWatch implements LabelVerifier {
  readonly #parts: Parts;
  readonly #trials: LabelTrials;

  constructor(parts: Parts) {
    this.#parts = parts;
    this.#trials = new LabelTrials({
      clock: parts.env.clock,
      pingApp: (label, contact) => this.#pingApp(label, contact),
      onAnswered: (label, contact) => this.#learn(label, contact),
    });
  }

  /** Call it every few seconds. */
  tick(): void {
    this.#trials.retry();
  }

  /** Called for every inspected frame. */
  noteFrame(source: FrameSource): void {
    if (source.direction === 'inbound' || source.answer || source.labelState === 'malformed') return;
    const contact = contactOf(source);
    if (contact === undefined || this.#parts.settings.current.learnedModes.length === 0) return;
    if (this.#isUnexpected(source.label)) void this.verifyLabel(Uint8Array.from(source.label), contact);
    // By default, the fence assumes that the app sets no label. An unlabelled frame agrees with that, so there is no
    // need to verify it by pinging the app.
    else this.#parts.labels.confirmDefault();
  }

  async verifyLabel(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void> {
    if (this.#isUnexpected(label)) await this.#trials.run([label], contact);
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

  #isUnexpected(label: Uint8Array): boolean {
    const { settings, labels } = this.#parts;
    return isUnexpectedLabel(labels.current, settings.current.label, label);
  }

  async #pingApp(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<LabelResponse> {
    const { context } = this.#parts;
    if (appSeals(context) === true && keyringInUse(context) === undefined) return 'unknown';
    // Another program may listen on the same port at another address, so one closed connection proves nothing.
    const responses = new Set<LabelResponse>();
    await sendToApp(this.#parts, contact, async (how, app) => {
      responses.add(await pingWithLabel(how, app, label));
      return responses.has('answered') || undefined;
    });
    return (['answered', 'unknown', 'closed'] as const).find((response) => responses.has(response)) ?? 'absent';
  }

  async #learn(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void> {
    if (!this.#isUnexpected(label)) return;
    // A dskit app can set a cluster label without verifying the labels that it receives. No other app can. Such an app
    // responds to a ping with any label, so its response does not prove that it uses `label`. Another process in the
    // same network namespace may have sent `label` instead. To detect such an app, send it a ping with a wrong label.
    const takesAny =
      label.length > 0 && contact.transport === 'dskit' && (await this.#pingApp(WRONG_LABEL, contact)) === 'answered';
    const { settings, labels, context, log } = this.#parts;
    labels.learn(label, context.snapshot().settings.stage, takesAny);
    const text = escapeBytes(label, label.length);
    log(
      'info',
      label.length > 0
        ? `the app sets the cluster label "${text}"${takesAny ? ', and also accepts any other label' : ''}`
        : 'the app no longer sets a cluster label',
      {
        appLabel: text,
      },
    );
    await applyRules(this.#parts, { policy: policyOf(settings.current, labels.current) });
  }
}

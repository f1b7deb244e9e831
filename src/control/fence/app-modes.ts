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
import {
  type AppModes,
  appModesOf,
  isUnexpectedLabel,
  type LearnedLabel,
  learnedAt,
} from '../../core/policy/learned-label.ts';
import type { Stage } from '../../core/policy/stage.ts';
import { escapeBytes } from '../../core/protocol/codec/text.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { appSeals } from '../../proxy/app.ts';
import { createLabelTrial, type TryLabels } from '../identity/app-label.ts';
import { respondsToLabel } from '../probe/ping.ts';
import { keyringInUse, sendToApp } from './app-connection.ts';
import type { FenceParts, LearnedModes } from './parts.ts';

const NO_LABEL = new Uint8Array(0);
/**
 * The fence sends this wrong label to test whether the app verifies labels. An app that verifies them logs the rejected
 * label once, so the label's text explains itself to anyone who reads that log.
 */
const WRONG_LABEL = new TextEncoder().encode('ringfence-checks-once-that-labels-are-verified');

type Parts = Pick<FenceParts, 'config' | 'firstStage' | 'ring' | 'env' | 'context' | 'tls' | 'log'>;

export class AppLabelWatch implements LearnedModes {
  readonly #fence: Parts;
  readonly #onChange: () => Promise<void>;
  readonly #tryLabels: TryLabels;
  #learned: LearnedLabel | undefined;
  #modesByConfig = new WeakMap<FenceConfig, AppModes>();

  /**
   * `fence` may be incomplete at this point: the constructor needs only its `config`, `env` and `firstStage`.
   * `onChange` is called when the app's cluster label changes, and resolves once the fence's rules reflect the change.
   */
  constructor(fence: Parts, onChange: () => Promise<void>) {
    const { config, env } = fence;
    this.#fence = fence;
    this.#onChange = onChange;
    // Use the stored label only if the state file's entry still applies. A new pod may have a different label than the
    // previous pod of the same name.
    if (fence.firstStage.isStoredStateCurrent) this.#learned = env.stateFile?.ringOf(config.name, config.label).app;
    this.#learned = config.learned ?? this.#learned;
    this.#tryLabels = createLabelTrial({
      clock: env.clock,
      respondsToLabel: (label, contact) => this.#respondsToLabel(label, contact),
      onLearned: (label, contact) => this.#learn(label, contact),
    });
  }

  get learned(): LearnedLabel | undefined {
    return this.#fence.config.learnedModes.length > 0 ? this.#learned : undefined;
  }

  of(config: FenceConfig): AppModes {
    const modes = this.#modesByConfig.get(config) ?? appModesOf(config, this.#learned);
    this.#modesByConfig.set(config, modes);
    return modes;
  }

  enter(stage: Stage): void {
    if (this.#learned !== undefined)
      this.#set({ ...this.#learned, ...learnedAt(stage, this.#learned.label, this.#learned) });
  }

  /** Called for every inspected frame. */
  noteFrame(source: FrameSource): void {
    if (source.direction === 'inbound' || source.answer || source.labelState === 'malformed') return;
    const contact = contactOf(source);
    if (contact === undefined || this.#fence.config.learnedModes.length === 0) return;
    if (this.#isUnexpected(source.label)) void this.verifyLabel(Uint8Array.from(source.label), contact);
    // By default, the fence assumes that the app sets no label. An unlabelled frame agrees with that, so there is no
    // need to verify it by pinging the app.
    else this.#learned ??= { label: NO_LABEL, wire: 'none' };
  }

  async verifyLabel(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void> {
    if (this.#isUnexpected(label)) await this.#tryLabels([label], contact);
  }

  /**
   * Called when the app does not respond to a peer's join. This suggests that the fence is wrong about the app's
   * cluster label. An app that joins no peer sends no frame that would reveal its label, so the fence has to guess. The
   * fence pings the app with the ring's label, and also without a label. A gateway supplies two more guesses: the label
   * of the peer's app, and any label that our app used in a failed join to that peer.
   */
  noteUnansweredJoin(contact: Contact): void {
    const { config, ring } = this.#fence;
    const { learnsLabel, sends, appLabel = config.label } = this.of(config);
    const others = [...ring.leader.appLabelsAt(contact.address), config.label, NO_LABEL];
    if (learnsLabel) void this.#tryLabels([sends === 'own' ? appLabel : NO_LABEL, ...others], contact);
  }

  #isUnexpected(label: Uint8Array): boolean {
    const { config } = this.#fence;
    return isUnexpectedLabel(this.of(config), config.label, label);
  }

  async #respondsToLabel(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<boolean> {
    const { context } = this.#fence;
    if (appSeals(context) === true && keyringInUse(context) === undefined) return false;
    const ping = sendToApp(
      this.#fence,
      contact,
      async (how, app) => (await respondsToLabel(how, app, label)) || undefined,
    );
    return (await ping) === true;
  }

  async #learn(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void> {
    if (!this.#isUnexpected(label)) return;
    // A dskit app can set a cluster label without verifying the labels that it receives. No other app can. Such an app
    // responds to a ping with any label, so its response does not prove that it uses `label`. Another process in the
    // same network namespace may have sent `label` instead. To detect such an app, send it a ping with a wrong label.
    const takesAny =
      label.length > 0 && contact.transport === 'dskit' && (await this.#respondsToLabel(WRONG_LABEL, contact));
    const learned = learnedAt(this.#fence.context.snapshot().settings.stage, label, this.#learned);
    this.#set({ ...learned, ...(takesAny && { takesAny }) });
    const text = escapeBytes(label, label.length);
    this.#fence.log(
      'info',
      label.length > 0
        ? `the app sets the cluster label "${text}"${takesAny ? ', and also accepts any other label' : ''}`
        : 'the app no longer sets a cluster label',
      {
        appLabel: text,
      },
    );
    await this.#onChange();
  }

  #set(learned: LearnedLabel): void {
    this.#learned = learned;
    this.#modesByConfig = new WeakMap();
  }
}

/** Keeps the label modes of one fence in step with its app: it decides when the app is asked for its label, and puts the answer in force. */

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
import { answersToLabel } from '../probe/ping.ts';
import { keyringInUse, sendToApp } from './app-connection.ts';
import type { FenceParts, LearnedModes } from './parts.ts';

const NO_LABEL = new Uint8Array(0);
/** An app that refuses it logs it, so it says what it is for. */
const WRONG_LABEL = new TextEncoder().encode('ringfence-checks-once-that-labels-are-verified');

type Parts = Pick<FenceParts, 'config' | 'firstStage' | 'ring' | 'env' | 'context' | 'tls' | 'say'>;

export class AppLabelWatch implements LearnedModes {
  readonly #fence: Parts;
  readonly #onChange: () => Promise<void>;
  readonly #try: TryLabels;
  #learned: LearnedLabel | undefined;
  #made = new WeakMap<FenceConfig, AppModes>();

  /** Only `config`, `env` and `firstStage` of the fence must exist yet. `onChange` resolves once the rules have the new modes. */
  constructor(fence: Parts, onChange: () => Promise<void>) {
    const { config, env } = fence;
    this.#fence = fence;
    this.#onChange = onChange;
    // A pod that starts anew may have another label than its namesake had.
    if (fence.firstStage.isStoredStateCurrent) this.#learned = env.stateFile?.ringOf(config.name, config.label).app;
    this.#learned = config.learned ?? this.#learned;
    this.#try = createLabelTrial({
      clock: env.clock,
      answersTo: (label, contact) => this.#answersTo(label, contact),
      onLearned: (label, contact) => this.#learn(label, contact),
    });
  }

  get learned(): LearnedLabel | undefined {
    return this.#fence.config.learnedModes.length > 0 ? this.#learned : undefined;
  }

  of(config: FenceConfig): AppModes {
    const modes = this.#made.get(config) ?? appModesOf(config, this.#learned);
    this.#made.set(config, modes);
    return modes;
  }

  enter(stage: Stage): void {
    if (this.#learned !== undefined)
      this.#set({ ...this.#learned, ...learnedAt(stage, this.#learned.label, this.#learned) });
  }

  /** Takes every frame that was inspected. */
  noteFrame(source: FrameSource): void {
    if (source.direction === 'inbound' || source.answer || source.labelState === 'malformed') return;
    const contact = contactOf(source);
    if (contact === undefined || this.#fence.config.learnedModes.length === 0) return;
    if (this.#isUnexpected(source.label)) void this.ask(Uint8Array.from(source.label), contact);
    // A missing label is what the fence assumes anyway, so the app need not confirm it.
    else this.#learned ??= { label: NO_LABEL, wire: 'none' };
  }

  async ask(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void> {
    if (this.#isUnexpected(label)) await this.#try([label], contact);
  }

  /** An app that joins nobody sends nothing. If it leaves a peer's join unanswered, it may have the ring's label, none, that of the peer's app, or one with which it failed to join the peer. */
  noteUnansweredJoin(contact: Contact): void {
    const { config, ring } = this.#fence;
    const { learnsLabel, sends, appLabel = config.label } = this.of(config);
    const others = [...ring.leader.appLabelsAt(contact.address), config.label, NO_LABEL];
    if (learnsLabel) void this.#try([sends === 'own' ? appLabel : NO_LABEL, ...others], contact);
  }

  #isUnexpected(label: Uint8Array): boolean {
    const { config } = this.#fence;
    return isUnexpectedLabel(this.of(config), config.label, label);
  }

  async #answersTo(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<boolean> {
    const { context } = this.#fence;
    if (appSeals(context) === true && keyringInUse(context) === undefined) return false;
    const ping = sendToApp(
      this.#fence,
      contact,
      async (how, app) => (await answersToLabel(how, app, label)) || undefined,
    );
    return (await ping) === true;
  }

  async #learn(label: Uint8Array, contact: Omit<Contact, 'atMs'>): Promise<void> {
    if (!this.#isUnexpected(label)) return;
    // Only dskit can set a label without verifying it.
    const takesAny = label.length > 0 && contact.transport === 'dskit' && (await this.#answersTo(WRONG_LABEL, contact));
    const learned = learnedAt(this.#fence.context.snapshot().settings.stage, label, this.#learned);
    this.#set({ ...learned, ...(takesAny && { takesAny }) });
    const text = escapeBytes(label, label.length);
    this.#fence.say(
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
    this.#made = new WeakMap();
  }
}

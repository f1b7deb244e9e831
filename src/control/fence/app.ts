/** The client for the app behind a fence. All push/pulls from the fence to its app go through this file. */

import { appLabelMismatch } from '../../core/gossip/app-label.ts';
import { isAliveOrSuspect, REAPED_MS } from '../../core/gossip/members.ts';
import type { AppContact } from '../../core/gossip/open-joins.ts';
import { readFrames } from '../../core/policy/counters.ts';
import { appSealForm } from '../../core/policy/decide.ts';
import type { LearnedLabel } from '../../core/policy/learned-label.ts';
import type { PushPullNode } from '../../core/protocol/messages.ts';
import { appSeals } from '../../proxy/app.ts';
import type { MemberTransport } from '../probe/member-stream.ts';
import { mostUsedTransport } from '../probe/ping.ts';
import { type PushPullAnswer, pushPull } from '../probe/push-pull.ts';
import { createSingleFlight } from '../probe/shared-answers.ts';
import { type ConnectionParts, keyringInUse, sendToApp } from './app-connection.ts';
import type { App, FenceParts } from './parts.ts';

/** How often the fence checks whether it can request the first member table, and after how many checks it stops. */
const FIRST_TABLE = { everyMs: 1_000, checksMax: 30 } as const;

type Parts = ConnectionParts & Pick<FenceParts, 'inspection' | 'counterBuffers'>;

interface RequestedTable {
  readonly contact: AppContact;
  readonly rows: readonly PushPullNode[];
}

export class FenceApp implements App {
  readonly #parts: Parts;
  readonly #dedupe = createSingleFlight<RequestedTable | undefined>();
  #cancel = () => {};
  #isStopped = false;
  #recheckedMs = 0;

  constructor(parts: Parts) {
    this.#parts = parts;
  }

  get learned(): LearnedLabel | undefined {
    return this.#parts.labels.learned;
  }

  transport(): MemberTransport | undefined {
    const { transport } = this.#parts.tls.streams;
    return transport === 'auto' ? mostUsedTransport(this.#parts.counterBuffers()) : transport;
  }

  table(contact: AppContact): Promise<PushPullAnswer> {
    return this.pushRows(contact, []);
  }

  async pushRows(contact: AppContact, rows: readonly PushPullNode[], readsInstances = false): Promise<PushPullAnswer> {
    const { labels, context, tls } = this.#parts;
    const labelModes = labels.current;
    const { appLabel: label = context.label } = labelModes;
    const labelMode = labelModes.takes === 'own' ? 'own' : 'none';
    const aad = appSealForm(labelModes, labelMode === 'own') === 'label' ? label : new Uint8Array(0);
    const { limits } = tls.streams;
    const table = await sendToApp(this.#parts, contact, async ({ keyring, ...how }, app) => {
      const seal = keyring && { keyring, aad };
      const answer = await pushPull({ ...how, limits, label, labelMode, seal, readsInstances }, app, rows);
      return answer.outcome === 'failed' ? undefined : answer;
    });
    return table ?? { outcome: 'failed' };
  }

  async refreshView(): Promise<boolean> {
    const table = await this.#requestTable();
    if (table !== undefined) this.#record(table);
    return table !== undefined;
  }

  async #requestTable(): Promise<RequestedTable | undefined> {
    const { settings, tls } = this.#parts;
    // Only a transparent fence reads its app's member table. In listen mode, gossip may be bypassing the fence. A table
    // read directly from the app would hide that, and make a stage change look safe.
    const contact = settings.current.mode.kind === 'transparent' ? this.#contact() : undefined;
    if (contact === undefined) return undefined;
    return this.#dedupe('', async () => {
      const answer = await this.table(contact).catch(() => undefined);
      // Ignore a member table with more rows than `limits.pushPullNodes`. At `accept`, the fence would reject such a
      // table. But the table's size blocks a stage change only after the fence has seen the table in real gossip. Until
      // then, the table that was read here could make advancing look safe.
      if (answer?.outcome !== 'table' || answer.rows.length > tls.streams.limits.pushPullNodes) return undefined;
      return { contact, rows: answer.rows };
    });
  }

  #record({ contact, rows }: RequestedTable): void {
    const { env, inspection } = this.#parts;
    inspection.gossip?.appTable({ ...contact, atMs: env.clock.now() }, rows);
  }

  async tableForFrame(peerAddress: string, transportBefore?: MemberTransport): Promise<PushPullAnswer | undefined> {
    const transport = this.transport() ?? transportBefore;
    // A new app's first frame is its join. Its table is still empty then, so do not delay that frame.
    const hasGossiped =
      transportBefore !== undefined ||
      this.#parts.env.foundRunning === true ||
      readFrames(this.#parts.counterBuffers()).some(({ direction }) => direction === 'outbound');
    if (transport === undefined || !hasGossiped || !this.#canTalkToApp()) return undefined;
    return this.table({ address: peerAddress, transport }).catch(() => undefined);
  }

  /**
   * Reads the app's member table again if the fence's copy may be stale. The copy may be stale if it lists an alive or
   * suspect member that is not on the allowlist and no longer appears in gossip. Such a member may have died unnoticed:
   * gossip does not report the death of an app's last peer, or of a foreign member that the fence has removed. Without
   * a fresh table, the fence would keep reporting a merge for an hour because of that dead member.
   */
  recheck(): void {
    const nowMs = this.#parts.env.clock.now();
    const isOld = (atMs: number) => nowMs - atMs > REAPED_MS;
    if (!isOld(this.#recheckedMs)) return;
    this.#recheckedMs = nowMs;
    const members = this.#parts.inspection.gossip?.members(nowMs) ?? [];
    if (members.some((one) => isAliveOrSuspect(one) && one.outside && isOld(one.lastSeenMs))) void this.refreshView();
  }

  /**
   * Requests the app's member table once, unless gossip shows it first. After a restart of the fence, the app's next
   * push/pull may be minutes away. Without a table, the kernel fallback lacks the members that only a CIDR allows. The
   * fence also cannot declare any stage change safe, or remove a member that has the name of another ring's pod.
   * Calls `onTable` once the fence has a table.
   */
  start(onTable: () => void): void {
    this.#awaitFirstTable(FIRST_TABLE.checksMax, onTable);
  }

  stop(): void {
    this.#isStopped = true;
    this.#cancel();
  }

  #awaitFirstTable(checksLeft: number, onTable: () => void): void {
    const { env, inspection } = this.#parts;
    const { gossip } = inspection;
    if (gossip === undefined || checksLeft === 0) return;
    this.#cancel = env.clock.after(FIRST_TABLE.everyMs, async () => {
      if (gossip.tableMs() === 0) {
        if (this.#contact() === undefined) return this.#awaitFirstTable(checksLeft - 1, onTable);
        await this.#readFirstTable();
      }
      if (gossip.tableMs() !== 0 && !this.#isStopped) onTable();
    });
  }

  async #readFirstTable(): Promise<void> {
    const table = await this.#requestTable();
    if (table === undefined) return;
    // A new app lists only itself until it has joined. That table would make a stage change look safe.
    if (this.#parts.env.foundRunning === true || table.rows.length > 1) this.#record(table);
  }

  /**
   * Returns how to contact the app. Returns undefined until the app's own frames have shown its transport, label and
   * encryption, because a wrong guess would put an error in the app's log.
   */
  #contact(): AppContact | undefined {
    const { gossip } = this.#parts.inspection;
    const transport = this.transport();
    const address = gossip?.appAddress() ?? gossip?.appDestination();
    const isUnderstood = gossip?.appLabel() !== undefined && this.#canTalkToApp();
    return address !== undefined && transport !== undefined && isUnderstood ? { address, transport } : undefined;
  }

  /** False if the app's cluster label contradicts the settings, or if the fence may lack its keys or certificates. */
  #canTalkToApp(): boolean {
    const { context, inspection, labels, tls } = this.#parts;
    if (tls.streams.tls?.mirror.canTerminate(false) === false) return false;
    const appLabel = inspection.gossip?.appLabel();
    const hasWrongLabel = appLabel !== undefined && appLabelMismatch(appLabel, labels.current.sends) !== undefined;
    return !hasWrongLabel && (appSeals(context) === false || keyringInUse(context) !== undefined);
  }
}

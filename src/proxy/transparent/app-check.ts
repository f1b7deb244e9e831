/**
 * Checks that the app listens on its gossip port, and as which user. Forwarded traffic cannot replace this check,
 * because inbound gossip also reaches an app whose outbound gossip bypasses the fence.
 */
import { type Clock, every } from '../../base/process/clock.ts';
import { type AppHealth, appSeals } from '../app.ts';
import type { FenceContext } from '../contract.ts';
import { type AppListeners, evaluateListeners, NO_LISTENERS, wrongUserText } from './app-listeners.ts';
import { watchAppStart } from './app-start.ts';
import { nameOfUser } from './kernel/users.ts';
import type { TransparentOptions } from './options.ts';
import { findListeners, type ListeningSocket } from './socket-tables.ts';

export const APP_CHECK_MS = 1_000;
/**
 * Some checks are skipped while the app is listening, because a check can be expensive. When a check has to read /proc,
 * the kernel walks all connections of the machine, which takes about 4 ms.
 */
const CHECKS_SKIPPED_WHILE_UP = 4;

type Options = Pick<TransparentOptions, 'network' | 'port' | 'uid' | 'appUid'>;

export class AppCheck {
  readonly #context: FenceContext;
  readonly #options: Options;
  readonly #health: AppHealth;
  #listeners: AppListeners = NO_LISTENERS;
  #isPortClosed = false;
  #listenerId: string | undefined;
  #wrongUserName: string | undefined;
  #pending: Promise<void> | undefined;
  #skipped = 0;
  #onChecked: ((isPortClosed: boolean) => void) | undefined;

  constructor(context: FenceContext, options: Options, health: AppHealth) {
    this.#context = context;
    this.#options = options;
    this.#health = health;
  }

  /**
   * Checks now and then periodically. `isClosedNow` is a cheap test, which keeps a check from being skipped. Returns a
   * function that stops the checks.
   */
  start(clock: Clock, isClosedNow: () => boolean, onChecked?: (isPortClosed: boolean) => void): () => void {
    const appStart = watchAppStart(clock, isClosedNow, () => void this.check());
    this.#onChecked = (isPortClosed) => {
      onChecked?.(isPortClosed);
      appStart.note(isPortClosed);
    };
    void this.check();
    const stop = every(clock, APP_CHECK_MS, () => {
      const isUp = this.isListening() && this.#health.up() === true;
      if (!isUp || ++this.#skipped > CHECKS_SKIPPED_WHILE_UP || isClosedNow()) void this.check();
    });
    return () => {
      stop();
      appStart.stop();
      this.#onChecked = undefined;
    };
  }

  check(): Promise<void> {
    this.#skipped = 0;
    this.#pending ??= this.#check().finally(() => {
      this.#pending = undefined;
    });
    return this.#pending;
  }

  /** Whether the app was listening at the last check. */
  isListening(): boolean {
    return this.#listeners.app === 'fenced' || this.#listeners.app === 'unfenced';
  }

  /** Whether the last check found no listener at all on the port. */
  isPortClosed(): boolean {
    return this.#isPortClosed;
  }

  /** Identifies the sockets that listened at the last check. Undefined if there were none. */
  listenerId(): string | undefined {
    return this.#listenerId;
  }

  whyBypassed(): string | undefined {
    return this.#listeners.isBypassed ? this.#wrongUserText() : undefined;
  }

  /** Returns why the app was not ready at the last check. */
  problems(): string[] {
    const isAbsent = this.#listeners.app === 'absent';
    const whyAbsent = isAbsent ? `the app does not listen on TCP port ${this.#options.port}` : undefined;
    return [this.#wrongUserText(), whyAbsent].filter((why) => why !== undefined);
  }

  /** Checks now, but does not report an absent app as unreachable, because a draining fence expects it to exit. */
  async isFencedAppListening(): Promise<boolean> {
    const { network, port } = this.#options;
    const sockets = await findListeners(network, port);
    return (sockets === undefined ? this.#listeners : this.#evaluate(sockets)).app === 'fenced';
  }

  async #check(): Promise<void> {
    const { network, port, appUid } = this.#options;
    const sockets = await findListeners(network, port);
    if (sockets === undefined) return;
    const before = this.#listeners;
    this.#listeners = this.#evaluate(sockets);
    this.#isPortClosed = sockets.length === 0;
    this.#onChecked?.(this.#isPortClosed);
    const inodes = sockets.map(({ inode }) => inode);
    this.#listenerId = this.#isPortClosed ? undefined : inodes.sort().join();
    if (this.isListening()) this.#health.connected();
    else this.#health.failed(`nothing listens on TCP port ${port}`);
    const { wrongUid } = this.#listeners;
    if (wrongUid === before.wrongUid) return;
    this.#wrongUserName = undefined;
    // In a pod, the fence does not share the app's user database.
    if (wrongUid !== undefined && appUid !== undefined) this.#wrongUserName = await nameOfUser(wrongUid);
  }

  #evaluate(sockets: readonly ListeningSocket[]): AppListeners {
    const { uid, appUid } = this.#options;
    // Packets from the gossip port are intercepted whatever their uid. Each one sets `appSeals` to true or false.
    const hasGossiped = this.#health.up() === true || appSeals(this.#context) !== undefined;
    return evaluateListeners({ sockets, uid, appUid, hasGossiped }, this.#listeners);
  }

  #wrongUserText(): string | undefined {
    const { wrongUid } = this.#listeners;
    return wrongUid === undefined ? undefined : wrongUserText(wrongUid, this.#wrongUserName, this.#options);
  }
}

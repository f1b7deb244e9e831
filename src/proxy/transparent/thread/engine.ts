/**
 * The main thread's interface to the engine thread (worker.ts). One engine thread serves all transparent fences of the
 * process. It starts with the first fence, and stops after the last one.
 */
import { closeSync, existsSync, writeSync } from 'node:fs';
import { Worker } from 'node:worker_threads';
import type { PodDirectory } from '../../../core/gossip/merge/pod-directory.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import {
  type Absence,
  type Cut,
  type FenceContext,
  type FenceRules,
  type PayloadRules,
  type PeerPod,
  type PodRequests,
  StartError,
  type UnclearPeer,
} from '../../contract.ts';
import { createNonces, type TestProblem } from '../kernel/self-test.ts';
import type { Family } from '../syscalls.ts';
import { catchUpWithPods, type PodUpdates } from './catch-up.ts';
import type { EngineFenceStart, FromFence, FromWorker, ToFence, ToWorker } from './messages.ts';

export interface LinuxEngine {
  /**
   * Starts the thread if necessary. Resolves to undefined if the engine is available in this process, or to the reason
   * why it is not (platform, architecture, koffi). A thread without fences does not keep the process alive.
   */
  load(): Promise<StartError | undefined>;
  /**
   * Opens a fence in the thread. Call `ready` on the result to learn whether that succeeded. The thread keeps a copy of
   * `pods`.
   */
  open(events: EngineFenceEvents, start: EngineFenceStart, pods?: PodDirectory, requests?: PodRequests): EngineFence;
}

/** Creates the engine, without starting its thread. */
export function createLinuxEngine(): LinuxEngine {
  let thread: EngineThread | undefined;
  const fences = new Map<number, EngineFence>();
  let numbers = 0;
  let copying: { readonly to: EngineThread; stop(): void } | undefined;
  let podsChangedMs = Number.NEGATIVE_INFINITY;
  let podRequests: PodRequests | undefined;
  const podUpdates: PodUpdates = { changedMs: () => podsChangedMs, requests: () => podRequests?.requests() ?? [] };

  const copyPods = (pods: PodDirectory, to: EngineThread): void => {
    copying?.stop();
    to.post({ type: 'pods', changes: { changed: [...pods.all()], forgotten: [] } });
    // Send pod changes to the thread in a microtask, after the other watchers have run. The fences watch the pods too,
    // and may exempt a new pod from quarantine. The thread must receive that exemption before it learns of the pod.
    const stop = pods.watch((changes) => {
      podsChangedMs = performance.now();
      queueMicrotask(() => to.post({ type: 'pods', changes }));
    });
    copying = { to, stop };
  };

  const running = (): EngineThread => {
    thread ??= startThread({
      onMessage: (number, message) => fences.get(number)?.take(message),
      onStalled: (stallMs, progress) => void catchUpWithPods(stallMs, podUpdates, progress),
      onDeath(why) {
        thread = undefined;
        for (const fence of fences.values()) fence.died(why);
        fences.clear();
      },
    });
    return thread;
  };
  const closed = async (number: number): Promise<void> => {
    if (!fences.delete(number) || fences.size > 0) return;
    const last = thread;
    thread = undefined;
    await last?.stop();
  };

  return {
    async load() {
      const starting = running();
      starting.keepAlive(true);
      const problem = await starting.up;
      if (fences.size === 0) starting.keepAlive(false);
      // Forget the failed thread, so that the next `load` retries.
      if (problem !== undefined && thread === starting) thread = undefined;
      return problem;
    },
    open(events, start, pods, requests) {
      podRequests = requests;
      const number = ++numbers;
      const home = running();
      home.keepAlive(true);
      if (pods !== undefined && copying?.to !== home) copyPods(pods, home);
      const post = (message: ToFence) => home.post({ ...message, fence: number });
      const fence = new EngineFence({ thread: home, post, closed: () => closed(number) }, events, start);
      fences.set(number, fence);
      return fence;
    },
  };
}

/** The events that a fence in the engine thread reports to the main thread. */
export interface EngineFenceEvents
  extends Pick<FenceContext, 'onRejection' | 'onLabelOverMtu' | 'onFailedDial' | 'onExchange' | 'onFault'> {
  onAbsence?(absence: Absence): void;
  onUnmarked?(addresses: readonly string[]): void;
  /** Reports the gossip key that the ring's members were seen to encrypt with. */
  onRingKey(key: Uint8Array): void;
  /** Signals that frames are queued for inspection, and that the main thread should read them soon. */
  onInspect(): void;
  /** A frame is waiting for a lookup of this peer. */
  onUnclearPeer(peer: UnclearPeer): void;
  /** The thread exited unexpectedly. `why` is one line. Called once. */
  onDeath(why: string): void;
}

interface FenceHome {
  readonly thread: Pick<EngineThread, 'up' | 'running'>;
  post(message: ToFence): void;
  /** Signals that the fence is closed. For the thread's last fence, it resolves when the thread has exited. */
  closed(): Promise<void>;
}

/** How long a fence's sockets may take to open. */
const OPEN_TIMEOUT_MS = 15_000;
const CLOSE_TIMEOUT_MS = 1_000;
/** If a self-test has not finished after this long, the main thread queries the engine thread for the result. */
const SELF_TEST_OVERDUE_MS = 1_000;
/** How long the engine thread may take to apply new FenceRules. A healthy thread needs a few milliseconds. */
const RULES_TIMEOUT_MS = 1_000;

const NOTHING_CUT: Cut = { streams: 0, sessions: 0 };

/** The problem with the kernel rules of each IP family. A family whose rules work has no entry. */
type RuleProblems = ReadonlyMap<Family, TestProblem>;

/** The main thread's handle on a fence in the engine thread. */
export class EngineFence {
  readonly #home: FenceHome;
  readonly #events: EngineFenceEvents;
  readonly #opened: Promise<void>;
  #settle: (problem?: StartError) => void = () => undefined;
  readonly #listeners = new Set<(message: FromFence) => void>();
  #started = false;
  #stopping = false;
  #dead = false;
  /** The number of the last lookup that the engine thread has requested. `answered` covers no later one. */
  #asked = 0;
  #revision = 0;
  readonly #nonces = createNonces();
  #testing: Promise<RuleProblems> | undefined;
  #closed: Promise<void> | undefined;

  constructor(home: FenceHome, events: EngineFenceEvents, start: EngineFenceStart) {
    this.#home = home;
    this.#events = events;
    this.#opened = new Promise((resolve, reject) => {
      this.#settle = (problem) => (problem === undefined ? resolve() : reject(problem));
    });
    // `ready` passes a rejection of `#opened` on to its callers. A rejection before `ready` is called would be
    // unhandled, and must not crash the process.
    this.#opened.catch(() => undefined);
    home.post({ type: 'open', start });
    void home.thread.up.then((problem) => problem !== undefined && this.#settle(problem));
  }

  /** Resolves when the fence's sockets are open. Rejects with a StartError. */
  async ready(): Promise<void> {
    const message = `the engine thread took more than ${OPEN_TIMEOUT_MS} ms to open the sockets`;
    const timer = setTimeout(() => this.#settle(new StartError('worker_failed', message)), OPEN_TIMEOUT_MS);
    await this.#opened.finally(() => clearTimeout(timer));
  }

  /** Tells the engine thread that its lookups so far have finished: those of `address`, or else all. */
  answered(address?: string): void {
    this.#post({ type: 'answered', address, upTo: this.#asked });
  }

  /**
   * Resolves once the thread has applied these rules. If the thread does not confirm them within RULES_TIMEOUT_MS, this
   * method reports a fault and resolves anyway.
   */
  async takeRules(rules: FenceRules): Promise<void> {
    const revision = ++this.#revision;
    const inForce = this.#until(
      RULES_TIMEOUT_MS,
      (message) => message.type === 'rules' && message.revision >= revision,
    );
    this.#post({ type: 'rules', revision, rules });
    // A fence that is still opening its sockets applies the rules once they are open, so its delay is not a fault.
    if ((await inForce) || this.#stopping || this.#dead || !this.#started) return;
    const message = `the engine thread did not apply the new settings within ${RULES_TIMEOUT_MS} ms`;
    this.#events.onFault({ code: 'worker_slow', message });
  }

  takePayloadRules(payload: PayloadRules): void {
    this.#post({ type: 'payload', payload });
  }

  setPeerPods(pods: readonly PeerPod[]): void {
    this.#post({ type: 'peer_pods', pods });
  }

  releasePeers(): void {
    this.#post({ type: 'release_peers' });
  }

  /**
   * Tests the kernel rules: for each IP family, a test datagram must come back to the fence. Concurrent calls share one
   * test.
   *
   * The main thread never times the test out itself, because only the engine thread can tell a lost datagram from an
   * unread one. So the promise stays pending while that thread gets no CPU, and never resolves once the fence is
   * closed.
   */
  selfTest(families: readonly Family[]): Promise<RuleProblems> {
    this.#testing ??= this.#test(families).finally(() => {
      this.#testing = undefined;
    });
    return this.#testing;
  }

  /** Closes the fence's sockets, and resolves to the number of streams and sessions that were still open. */
  async stop(): Promise<Cut> {
    if (this.#stopping) return NOTHING_CUT;
    let cut = NOTHING_CUT;
    const closed = this.#until(CLOSE_TIMEOUT_MS, (message) => {
      if (message.type === 'closed') ({ cut } = message);
      return message.type === 'closed';
    });
    this.#post({ type: 'close' });
    this.#stopping = true;
    if (this.#started && this.#home.thread.running()) await closed;
    await this.#leave();
    return cut;
  }

  /** Handles a message from the thread. */
  take(message: FromFence): void {
    switch (message.type) {
      case 'ready':
        this.#started = true;
        this.#settle();
        break;
      case 'failed':
        this.#settle(new StartError(message.code, message.message));
        void this.#leave();
        break;
      case 'rejection':
        this.#events.onRejection(message.rejection);
        break;
      case 'absence':
        this.#events.onAbsence?.(message.absence);
        break;
      case 'unmarked':
        this.#events.onUnmarked?.(message.addresses);
        break;
      case 'exchange':
        this.#events.onExchange?.(message.exchange);
        break;
      case 'failed_dial':
        this.#events.onFailedDial?.(message.dial);
        break;
      case 'label_over_mtu':
        this.#events.onLabelOverMtu?.(message.datagram);
        break;
      case 'fault':
        this.#events.onFault(message.fault);
        break;
      case 'inspect':
        this.#events.onInspect();
        break;
      case 'ring_key':
        this.#events.onRingKey(message.key);
        break;
      case 'unclear_peer':
        this.#asked = message.question;
        this.#events.onUnclearPeer(message.peer);
        break;
      default:
        for (const listener of this.#listeners) listener(message);
    }
  }

  /** Handles an unexpected exit of the thread. */
  died(why: string): void {
    this.#dead = true;
    this.#settle(new StartError('worker_failed', `the engine thread died: ${why}`));
    if (this.#started && !this.#stopping) this.#events.onDeath(why);
  }

  #test(families: readonly Family[]): Promise<RuleProblems> {
    const nonce = this.#nonces();
    const waiting = new Set(families);
    const problems = new Map<Family, TestProblem>();
    const timer = setTimeout(() => this.#post({ type: 'self_test_overdue', nonce }), SELF_TEST_OVERDUE_MS);
    return new Promise((resolve) => {
      const listener = (message: FromFence) => {
        if (message.type !== 'self_test' || !sameBytes(message.nonce, nonce) || !waiting.delete(message.family)) return;
        if (message.problem !== undefined) problems.set(message.family, message.problem);
        if (waiting.size > 0) return;
        clearTimeout(timer);
        this.#listeners.delete(listener);
        resolve(problems);
      };
      this.#listeners.add(listener);
      this.#post({ type: 'self_test', nonce });
    });
  }

  #leave(): Promise<void> {
    this.#closed ??= this.#home.closed();
    return this.#closed;
  }

  #post(message: ToFence): void {
    if (!this.#stopping && !this.#dead) this.#home.post(message);
  }

  /** Resolves to whether a message that matches `ends` arrived within `waitMs`. */
  #until(waitMs: number, ends: (message: FromFence) => boolean): Promise<boolean> {
    return new Promise((resolve) => {
      const finish = (came: boolean) => {
        clearTimeout(timer);
        this.#listeners.delete(listener);
        resolve(came);
      };
      const listener = (message: FromFence) => {
        if (ends(message)) finish(true);
      };
      // If the main thread was itself delayed, the message may already have arrived when the timer fires. Node.js
      // delivers such a message after the timer, so wait for one more `setImmediate`.
      const timer = setTimeout(() => setImmediate(finish, false), waitMs);
      this.#listeners.add(listener);
    });
  }
}

interface EngineThread {
  /** Resolves to undefined if the engine is available in this process, or to the reason why it is not. */
  readonly up: Promise<StartError | undefined>;
  /** Whether the thread has started and has not exited since. */
  running(): boolean;
  /** Does nothing once the thread has exited or is stopping. */
  post(message: ToWorker): void;
  /** Sets whether the thread keeps the process alive. Initially it does not. */
  keepAlive(isKept: boolean): void;
  /** Stops the thread, and resolves when it has exited. */
  stop(): Promise<void>;
}

interface ThreadEvents {
  onMessage(fence: number, message: FromFence): void;
  onStalled?(stallMs: number, progress: Int32Array): void;
  /** A running thread exited unexpectedly. `why` is one line. Called once. */
  onDeath(why: string): void;
}

/**
 * How long the thread may take to start. Loading its code takes a tenth of a second, or longer on an overloaded
 * machine.
 */
const START_TIMEOUT_MS = 15_000;
/** How long the thread may take to stop. It needs one iteration of its loop. */
const STOP_TIMEOUT_MS = 1_000;

/**
 * The maximum size of the engine thread's young generation in V8 (three semi-spaces). It is larger than the main
 * thread's, because a stream's socket objects live for a whole exchange, and in a small young generation the garbage
 * collector would copy them repeatedly. It grows to this size only when there are streams.
 */
const YOUNG_MB = 12;

/** The value that is written to an eventfd: 1, as a u64. */
const ONE = Buffer.from(new BigUint64Array([1n]).buffer);

/** Starts the thread. Throws a StartError when its code is missing. */
export function startThread(events: ThreadEvents): EngineThread {
  const resourceLimits = { maxYoungGenerationSizeMb: YOUNG_MB };
  const worker = new Worker(workerFile(), { name: 'engine', resourceLimits });
  worker.unref();
  let state: 'starting' | 'up' | 'ending' = 'starting';
  let wakeFd: number | undefined;
  let why = 'it exited';
  let settle: (problem?: StartError) => void = () => undefined;
  const timer = setTimeout(
    () => settle(failed(`took more than ${START_TIMEOUT_MS} ms to start`)),
    START_TIMEOUT_MS,
  ).unref();
  const up = new Promise<StartError | undefined>((resolve) => {
    settle = (problem) => {
      clearTimeout(timer);
      resolve(problem);
    };
  });
  worker.on('message', (message: FromWorker) => {
    if (message.type === 'up') {
      if (state === 'starting') state = 'up';
      ({ wakeFd } = message);
      settle();
    } else if (message.type === 'unavailable') {
      state = 'ending';
      settle(new StartError(message.code, message.message));
    } else if (message.type === 'stalled') events.onStalled?.(message.stallMs, message.progress);
    else events.onMessage(message.fence, message);
  });
  worker.on('error', (error: Error) => {
    why = error.message;
  });
  const exited = new Promise<void>((resolve) => {
    worker.once('exit', () => {
      const died = state === 'up';
      state = 'ending';
      // Close the eventfd here, in the main thread. If the engine thread closed it, its number could be reused for
      // another file while `post` still writes to it.
      if (wakeFd !== undefined) closeSync(wakeFd);
      settle(failed(`failed to start: ${why}`));
      resolve();
      if (died) events.onDeath(why);
    });
  });
  const post = (message: ToWorker) => {
    if (state === 'ending') return;
    worker.postMessage(message);
    // Write synchronously, because a write to an eventfd never blocks. An asynchronous write would wait for the Node.js
    // thread pool, which may be busy with slow DNS lookups.
    if (wakeFd !== undefined) writeSync(wakeFd, ONE);
  };
  return {
    up,
    running: () => state === 'up',
    post,
    keepAlive: (isKept) => (isKept ? worker.ref() : worker.unref()),
    async stop() {
      post({ type: 'stop' });
      state = 'ending';
      const timeout = setTimeout(() => void worker.terminate(), STOP_TIMEOUT_MS);
      await exited;
      clearTimeout(timeout);
    },
  };
}

function failed(what: string): StartError {
  return new StartError('worker_failed', `the engine thread ${what}`);
}

/**
 * Returns the URL of the thread's entry file. In the source tree, the entry file is next to this module. In a build,
 * the entry file is in dist/, and this module may be in dist/chunks/.
 */
function workerFile(): URL {
  if (import.meta.url.endsWith('.ts')) return new URL('./worker.ts', import.meta.url);
  const candidates = ['./engine-worker.js', '../engine-worker.js'].map((at) => new URL(at, import.meta.url));
  const found = candidates.find((file) => existsSync(file));
  if (found === undefined) throw new StartError('worker_missing', 'engine-worker.js is missing from the installation');
  return found;
}

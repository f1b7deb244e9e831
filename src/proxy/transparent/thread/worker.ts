/**
 * The engine thread, which serves all transparent fences of the process. It blocks in the kernel on their sockets
 * (loop.ts), and reads the main thread's messages between turns of the loop. An eventfd wakes it when a message
 * arrives.
 */
import { type MessagePort, parentPort, receiveMessageOnPort } from 'node:worker_threads';
import { PodDirectory } from '../../../core/gossip/merge/pod-directory.ts';
import { StartError } from '../../contract.ts';
import { createRenewals, RENEW_EVERY_MS } from '../hold/lease.ts';
import { EPOLLIN, inNamespace, loadSyscalls, SystemError } from '../syscalls.ts';
import { RawIo } from '../tcp/raw-socket.ts';
import { createDatagramBatches } from '../udp/batch.ts';
import { awaitPods } from './catch-up.ts';
import { type FenceSockets, openSockets } from './fence-sockets.ts';
import { Loop } from './loop.ts';
import type { EngineFenceStart, FromFence, FromWorker, ToWorker } from './messages.ts';
import { createWorkerFence, type WorkerFence, type WorkerThread } from './worker-fence.ts';

/**
 * The minimum interval between updates of the fences' status in shared memory. The limit is needed because there may be
 * a hundred fences. The loop never wakes just for an update, so an update can be late. But the renewals of the leases
 * wake it regularly anyway.
 */
const PUBLISH_MS = 100;
/**
 * The longest time that the loop blocks. If no fence renews a lease, this limits how stale their status can get. It
 * also limits how late a message is read if the message fails to wake the loop.
 */
const WAIT_MAX_MS = RENEW_EVERY_MS + PUBLISH_MS;

interface OpenFence {
  readonly fence: WorkerFence;
  readonly sockets: FenceSockets;
}

class EngineWorker {
  readonly #port: MessagePort;
  readonly #thread: WorkerThread;
  readonly #wakeFd: number;
  readonly #fences = new Map<number, OpenFence>();
  /** The fences that have pending frames. */
  readonly #waiting = new Map<number, WorkerFence>();
  #stopped = false;
  /** Whether a message may be waiting. */
  #woken = false;
  #publishedMs = Number.NEGATIVE_INFINITY;

  constructor(port: MessagePort, thread: WorkerThread) {
    this.#port = port;
    this.#thread = thread;
    this.#wakeFd = thread.calls.eventfd();
    thread.loop.watch(this.#wakeFd, EPOLLIN, {
      ready: () => {
        thread.calls.clearEventfd(this.#wakeFd);
        this.#woken = true;
      },
    });
    this.#post({ type: 'up', wakeFd: this.#wakeFd });
  }

  /** Runs the loop until a `stop` message arrives. */
  run(): void {
    const { loop } = this.#thread;
    const catchUp = (stallMs: number) => this.#catchUp(stallMs);
    this.#readMessages();
    while (!this.#stopped) {
      loop.turn(this.#waitMs(), catchUp);
      // An iteration may handle only one datagram, and polling for messages costs as much as that datagram. So poll
      // only if the main thread has woken the loop, or if it is time to publish the fences' status.
      const isDue = loop.now() - this.#publishedMs >= PUBLISH_MS;
      if (isDue || this.#woken) this.#readMessages();
      if (isDue) this.#publish(loop.now());
    }
    for (const { sockets } of this.#fences.values()) sockets.stop();
    loop.close();
  }

  #catchUp(stallMs: number): void {
    // Only a gateway learns that a pod was deleted.
    if (this.#thread.pods.revision > 0)
      awaitPods(stallMs, (ms, progress) => this.#post({ type: 'stalled', stallMs: ms, progress }));
    this.#readMessages();
  }

  #publish(nowMs: number): void {
    this.#publishedMs = nowMs;
    const open = [...this.#fences.values()];
    for (const { sockets } of open) sockets.publish();
    // If any fence has frames that should be inspected soon, notify the main thread. One message is enough, because the
    // main thread then reads the inspection queues of all fences.
    open.find(({ fence }) => fence.isUrgent())?.fence.post({ type: 'inspect' });
  }

  #post(message: FromWorker): void {
    this.#port.postMessage(message);
  }

  /** Evaluates the pending frames that have waited too long. Returns how long the loop may block. */
  #waitMs(): number {
    const nowMs = performance.now();
    let waitMs = WAIT_MAX_MS;
    for (const [number, fence] of this.#waiting) {
      const nextMs = fence.expire(nowMs);
      if (nextMs === undefined) this.#waiting.delete(number);
      else waitMs = Math.min(waitMs, Math.ceil(nextMs - nowMs));
    }
    return Math.max(0, waitMs);
  }

  #readMessages(): void {
    this.#woken = false;
    for (let got = receiveMessageOnPort(this.#port); got !== undefined; got = receiveMessageOnPort(this.#port)) {
      this.#take(got.message as ToWorker);
    }
  }

  #take(message: ToWorker): void {
    if (message.type === 'stop') {
      this.#stopped = true;
      return;
    }
    if (message.type === 'pods') {
      this.#thread.pods.apply(message.changes);
      return;
    }
    if (message.type === 'open') {
      this.#open(message.fence, message.start);
      return;
    }
    const open = this.#fences.get(message.fence);
    // The fence failed to open, and the main thread sent this message before it learned of the failure.
    if (open === undefined) return;
    const { fence, sockets } = open;
    switch (message.type) {
      case 'rules':
        fence.takeRules(message.rules);
        // While a fence drains, the main thread needs up-to-date counts of open streams, and requests them by resending
        // the rules. So publish the counts now.
        sockets.publish();
        fence.post({ type: 'rules', revision: message.revision });
        break;
      case 'answered':
        fence.answered(message.address, message.upTo);
        break;
      case 'payload':
        fence.takePayloadRules(message.payload);
        break;
      case 'peer_pods':
        sockets.hold?.setPeerPods(message.pods);
        break;
      case 'release_peers':
        sockets.hold?.releasePeers();
        break;
      case 'self_test':
        sockets.selfTest(message.nonce);
        break;
      case 'self_test_overdue':
        sockets.endSelfTest(message.nonce);
        break;
      case 'close': {
        this.#fences.delete(message.fence);
        this.#waiting.delete(message.fence);
        fence.post({ type: 'closed', cut: sockets.stop() });
      }
    }
  }

  #open(number: number, start: EngineFenceStart): void {
    const post = (message: FromFence) => this.#post({ ...message, fence: number });
    try {
      const { calls } = this.#thread;
      const { namespace, marks = calls.marks } = start;
      const thread = { ...this.#thread, calls: inNamespace({ ...calls, marks }, namespace) };
      const fence = createWorkerFence(thread, start, post, () => this.#waiting.set(number, fence));
      this.#fences.set(number, { fence, sockets: openSockets(fence) });
      post({ type: 'ready' });
    } catch (error) {
      if (!(error instanceof StartError || error instanceof SystemError)) throw error;
      post({ type: 'failed', code: error.code, message: error.message });
    }
  }
}

async function main(port: MessagePort): Promise<void> {
  try {
    const calls = await loadSyscalls();
    const loop = new Loop(calls);
    const batches = createDatagramBatches(calls);
    new EngineWorker(port, {
      calls,
      loop,
      batches,
      io: new RawIo(loop, calls),
      pods: new PodDirectory(),
      renewals: createRenewals(loop.timers),
    }).run();
  } catch (error) {
    if (!(error instanceof StartError || error instanceof SystemError)) throw error;
    port.postMessage({ type: 'unavailable', code: error.code, message: error.message } satisfies FromWorker);
  }
  port.close();
}

if (parentPort !== null) void main(parentPort);

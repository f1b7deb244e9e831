/**
 * Communication between the main thread and the engine thread. The threads exchange messages, and keep each fence's
 * status in shared memory. Messages are cloned, so they must be plain values. They identify a fence by its number.
 */
import type { PodChanges } from '../../../core/gossip/merge/pod-directory.ts';
import { COUNTER_BYTES } from '../../../core/policy/counters.ts';
import type { SharedFlag } from '../../app.ts';
import type {
  Absence,
  Cut,
  FailedDial,
  Fault,
  FenceRules,
  FinishedExchange,
  LabelOverMtu,
  PayloadRules,
  PeerPod,
  Rejection,
  StreamSettings,
  UnclearPeer,
  WorkerOptions,
} from '../../contract.ts';
import type { TestResult } from '../kernel/self-test.ts';
import type { TransparentOptions } from '../options.ts';
import type { Family } from '../syscalls.ts';

/** The data that the engine thread needs to open a fence. */
export interface EngineFenceStart
  extends SharedMemory,
    Pick<WorkerOptions, 'label' | 'queues' | 'peersBuffer' | 'peers' | 'waits' | 'floodPacketsPerSecond'>,
    Pick<TransparentOptions, 'proxyPort' | 'port' | 'tcpSource' | 'hold' | 'marks'> {
  readonly name: string;
  /** The file descriptor of the app's network namespace. Undefined for this process's own namespace. */
  readonly namespace?: number | undefined;
  readonly rules: FenceRules;
  readonly payload: PayloadRules;
  /** The settings for streams. Undefined if the main thread handles the streams. */
  readonly streams: StreamSettings | undefined;
  readonly families: readonly Family[];
  /**
   * FenceContext.now() minus monotonicMs(). This offset is the same in every thread, so the engine thread uses it to
   * recreate the fence's clock.
   */
  readonly clockOffsetMs: number;
}

/** Messages from the main thread to one fence in the engine thread. */
export type ToFence =
  /** The reply is `ready` or `failed`. */
  | { readonly type: 'open'; readonly start: EngineFenceStart }
  /** Once the fence has applied the rules, it replies with a `rules` message that has the same revision. */
  | { readonly type: 'rules'; readonly revision: number; readonly rules: FenceRules }
  /** The lookups up to number `upTo` have finished: those of `address`, or else all. */
  | { readonly type: 'answered'; readonly address: string | undefined; readonly upTo: number }
  | { readonly type: 'payload'; readonly payload: PayloadRules }
  | { readonly type: 'peer_pods'; readonly pods: readonly PeerPod[] }
  | { readonly type: 'release_peers' }
  | { readonly type: 'self_test'; readonly nonce: Uint8Array }
  /** The self-test's datagrams are overdue. The fence replies with a test result for each IP family. */
  | { readonly type: 'self_test_overdue'; readonly nonce: Uint8Array }
  /** The reply is `closed`. */
  | { readonly type: 'close' };

export type ToWorker =
  | (ToFence & { readonly fence: number })
  | { readonly type: 'pods'; readonly changes: PodChanges }
  /** Closes all fences and stops the thread. */
  | { readonly type: 'stop' };

/** Messages from a fence in the engine thread to the main thread. */
export type FromFence =
  /** The fence's sockets are open. */
  | { readonly type: 'ready' }
  | { readonly type: 'failed'; readonly code: string; readonly message: string }
  | { readonly type: 'rules'; readonly revision: number }
  /** A frame waits for a lookup of this peer. `question` is the lookup's sequence number, which starts at 1. */
  | { readonly type: 'unclear_peer'; readonly peer: UnclearPeer; readonly question: number }
  | { readonly type: 'rejection'; readonly rejection: Rejection }
  | { readonly type: 'failed_dial'; readonly dial: FailedDial }
  | { readonly type: 'exchange'; readonly exchange: FinishedExchange }
  | { readonly type: 'label_over_mtu'; readonly datagram: LabelOverMtu }
  | { readonly type: 'absence'; readonly absence: Absence }
  | { readonly type: 'unmarked'; readonly addresses: readonly string[] }
  | { readonly type: 'fault'; readonly fault: Fault }
  /** Asks the main thread to read the inspection queues soon. One such message covers the queues of all fences. */
  | { readonly type: 'inspect' }
  /** The members now encrypt their TCP streams with `key`, which is one of PayloadRules.keys. */
  | { readonly type: 'ring_key'; readonly key: Uint8Array }
  | ({ readonly type: 'self_test' } & TestResult)
  /** The fence's sockets are closed. */
  | { readonly type: 'closed'; readonly cut: Cut };

export type FromWorker =
  | (FromFence & { readonly fence: number })
  /**
   * The thread has loaded the system calls. `wakeFd` is an eventfd that wakes the thread. The main thread writes to the
   * eventfd after each message, and closes it after the engine thread has exited.
   */
  | { readonly type: 'up'; readonly wakeFd: number }
  /** The thread was stalled for about `stallMs`, and waits for the current list of pods (catch-up.ts). */
  | { readonly type: 'stalled'; readonly stallMs: number; readonly progress: Int32Array }
  /** The engine is unavailable in this process, and the thread exits. */
  | { readonly type: 'unavailable'; readonly code: string; readonly message: string };

/** CLOCK_MONOTONIC in ms, the same in every thread. */
export function monotonicMs(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1_000 + nanoseconds / 1e6;
}

/** Recreates FenceContext.now() in another thread, from FenceStart.clockOffsetMs. */
export function clockFrom(offsetMs: number): () => number {
  // performance.now() counts from the thread's start, and unlike process.hrtime() it allocates nothing.
  const startMs = offsetMs + (monotonicMs() - performance.now());
  return () => startMs + performance.now();
}

/** The memory of one fence that both threads use, in addition to its peer table and inspection queues. */
export interface SharedMemory {
  /** The counters of the engine thread (counters.ts). */
  readonly counterBuffer: SharedArrayBuffer;
  readonly statusBuffer: SharedArrayBuffer;
}

export function createSharedMemory(): SharedMemory {
  return { counterBuffer: new SharedArrayBuffer(COUNTER_BYTES), statusBuffer: new SharedArrayBuffer(STATUS_BYTES) };
}

/** A fence's status is an array of numbers in memory that both threads share. These are the indexes into that array. */
export const STATUS = {
  /** The number of frames that wait for a lookup of their peer. */
  waitingFrames: 0,
  /** The number of open streams in each direction. */
  streamsInbound: 1,
  streamsOutbound: 2,
  /** A flag for whether the app was reachable at the last attempt. */
  appUp: 3,
  /** A flag for whether the app encrypts its frames. */
  appSeals: 4,
  /** 1 while the kernel drops foreign packets (guard.ts). */
  floodGuard: 5,
  /** 1 if the installed nftables rules include the kernel fallback. */
  hasHold: 6,
  /**
   * 1 while another program prevents the fence from forwarding gossip: a firewall (kernel/delivery.ts), or a stalled
   * gateway (hold/shared-ports.ts).
   */
  isBlocked: 7,
} as const;

type StatusKey = (typeof STATUS)[keyof typeof STATUS];

const STATUS_BYTES = Object.keys(STATUS).length * Int32Array.BYTES_PER_ELEMENT;

/** How a flag (`appUp`, `appSeals`) is stored in the shared status. */
const UNKNOWN = 0;
const NO = 1;
const YES = 2;

const flagOf = (value: number): boolean | undefined => (value === UNKNOWN ? undefined : value === YES);

/** The status of a fence, in memory that both threads read and write atomically. */
export class SharedFenceStatus {
  readonly #words: Int32Array;

  constructor({ statusBuffer }: Pick<SharedMemory, 'statusBuffer'>) {
    this.#words = new Int32Array(statusBuffer);
  }

  get(key: StatusKey): number {
    return Atomics.load(this.#words, key);
  }

  set(key: StatusKey, value: number): void {
    Atomics.store(this.#words, key, value);
  }

  flag(key: StatusKey): SharedFlag {
    const words = this.#words;
    return {
      get: () => flagOf(Atomics.load(words, key)),
      swap: (answer) => flagOf(Atomics.exchange(words, key, answer ? YES : NO)),
    };
  }
}

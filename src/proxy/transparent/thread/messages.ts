/**
 * What the main thread and the engine's thread tell each other: messages, which are plain values because they are cloned, and the status of
 * each fence in shared memory. Messages name a fence by its number.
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
  LabelOverMtu,
  PayloadRules,
  Rejection,
  StreamSettings,
  UnclearPeer,
  WorkerOptions,
} from '../../contract.ts';
import type { TestResult } from '../kernel/self-test.ts';
import type { TransparentOptions } from '../options.ts';
import type { Family } from '../syscalls.ts';

/** What the thread needs to open a fence. */
export interface FenceStart
  extends SharedMemory,
    Pick<WorkerOptions, 'label' | 'queues' | 'peersBuffer' | 'peers' | 'waits' | 'floodPacketsPerSecond'>,
    Pick<TransparentOptions, 'proxyPort' | 'port' | 'tcpSource' | 'hold' | 'marks'> {
  readonly name: string;
  /** The file descriptor of the app's network namespace; undefined: this process's own. */
  readonly namespace?: number | undefined;
  readonly rules: FenceRules;
  readonly payload: PayloadRules;
  /** How the thread treats streams; undefined: the main thread carries them. */
  readonly streams: StreamSettings | undefined;
  readonly families: readonly Family[];
  /** FenceContext.now() less monotonicMs(), which is the same in every thread. */
  readonly clockOffsetMs: number;
}

/** What the main thread tells one fence of the thread. */
export type ToFence =
  /** Answered by `ready` or `failed`. */
  | { readonly type: 'open'; readonly start: FenceStart }
  /** Answered by `rules` of the same revision once they are in force. */
  | { readonly type: 'rules'; readonly revision: number; readonly rules: FenceRules }
  /** The lookups of `address`, or of all addresses if it is undefined, are done, up to the request with the number `upTo`. */
  | { readonly type: 'answered'; readonly address: string | undefined; readonly upTo: number }
  | { readonly type: 'payload'; readonly payload: PayloadRules }
  | { readonly type: 'self_test'; readonly nonce: Uint8Array }
  /** Datagrams of the test are overdue. The fence answers with a result for each family. */
  | { readonly type: 'self_test_overdue'; readonly nonce: Uint8Array }
  /** Answered by `closed`. */
  | { readonly type: 'close' };

export type ToWorker =
  | (ToFence & { readonly fence: number })
  | { readonly type: 'pods'; readonly changes: PodChanges }
  /** Closes all fences and ends the thread. */
  | { readonly type: 'stop' };

/** What a fence of the thread tells the main thread. */
export type FromFence =
  /** Its sockets are open. */
  | { readonly type: 'ready' }
  | { readonly type: 'failed'; readonly code: string; readonly message: string }
  | { readonly type: 'rules'; readonly revision: number }
  /** A frame waits until this unknown peer has been looked up. `question` numbers these requests from 1. */
  | { readonly type: 'unclear_peer'; readonly peer: UnclearPeer; readonly question: number }
  | { readonly type: 'rejection'; readonly rejection: Rejection }
  | { readonly type: 'failed_dial'; readonly dial: FailedDial }
  | { readonly type: 'label_over_mtu'; readonly datagram: LabelOverMtu }
  | { readonly type: 'absence'; readonly absence: Absence }
  | { readonly type: 'unmarked'; readonly addresses: readonly string[] }
  | { readonly type: 'fault'; readonly fault: Fault }
  /** Frames of this fence or of another wait to be inspected soon. */
  | { readonly type: 'inspect' }
  /** The members encrypt with this key of PayloadRules.keys from now on, as their streams show. */
  | { readonly type: 'ring_key'; readonly key: Uint8Array }
  | ({ readonly type: 'self_test' } & TestResult)
  /** Its sockets are closed. */
  | { readonly type: 'closed'; readonly cut: Cut };

export type FromWorker =
  | (FromFence & { readonly fence: number })
  /**
   * The system calls are loaded. `wakeFd`: an eventfd that ends the thread's wait. The main thread writes to it after each message, and
   * closes it after the thread's end.
   */
  | { readonly type: 'up'; readonly wakeFd: number }
  /** This process cannot have the engine, and the thread ends. */
  | { readonly type: 'unavailable'; readonly code: string; readonly message: string };

/** CLOCK_MONOTONIC in ms, the same in every thread. */
export function monotonicMs(): number {
  const [seconds, nanoseconds] = process.hrtime();
  return seconds * 1_000 + nanoseconds / 1e6;
}

/** FenceContext.now() in another thread, from FenceStart.clockOffsetMs. */
export function clockFrom(offsetMs: number): () => number {
  // performance.now() counts from the thread's start, and unlike process.hrtime() it allocates nothing.
  const startMs = offsetMs + (monotonicMs() - performance.now());
  return () => startMs + performance.now();
}

/** Memory of one fence that both threads use, beside its peer table and its inspection queues. */
export interface SharedMemory {
  /** The counters of the engine's thread (counters.ts). */
  readonly counterBuffer: SharedArrayBuffer;
  readonly statusBuffer: SharedArrayBuffer;
}

export function createSharedMemory(): SharedMemory {
  return { counterBuffer: new SharedArrayBuffer(COUNTER_BYTES), statusBuffer: new SharedArrayBuffer(STATUS_BYTES) };
}

/** The index of each number in a fence's shared status. */
export const STATUS = {
  /** Frames that wait until their peer has been looked up. */
  waitingFrames: 0,
  /** Open streams, by who dialled. */
  streamsInbound: 1,
  streamsOutbound: 2,
  /** Whether the app was reachable when it was last tried: a flag. */
  appUp: 3,
  /** Whether the app writes encrypted frames: a flag. */
  appSeals: 4,
  /** 1 while the kernel drops foreign packets (guard.ts). */
  floodGuard: 5,
  /** 1 while the kernel's rules have the hold. */
  hasHold: 6,
  /** 1 while another program keeps the fence from carrying gossip (kernel/delivery.ts). */
  isBlocked: 7,
} as const;

type StatusKey = (typeof STATUS)[keyof typeof STATUS];

const STATUS_COUNT = 8;
const STATUS_BYTES = STATUS_COUNT * Int32Array.BYTES_PER_ELEMENT;

/** The values of a flag. */
const UNKNOWN = 0;
const NO = 1;
const YES = 2;

const flagOf = (value: number): boolean | undefined => (value === UNKNOWN ? undefined : value === YES);

/** The status of a fence, in memory that both threads read and write. Reading it needs no message, and each access is atomic. */
export class FenceStatus {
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

  /** One of the numbers as a flag. */
  flag(key: StatusKey): SharedFlag {
    const words = this.#words;
    return {
      get: () => flagOf(Atomics.load(words, key)),
      swap: (answer) => flagOf(Atomics.exchange(words, key, answer ? YES : NO)),
    };
  }
}

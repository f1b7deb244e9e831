/** A fence's TCP path without a network: the test delivers each socket event, and answers each look-up of a peer. */
import type { FrameSource } from '../../../src/core/gossip/gossip.ts';
import { type AdmissionRules, createAdmission } from '../../../src/core/policy/admission.ts';
import type { Direction, PolicySettings } from '../../../src/core/policy/decide.ts';
import {
  type AcceptedStream,
  type Endpoint,
  type FenceContext,
  NO_PAYLOAD_ACCESS,
  type PathLimits,
  type PayloadAccess,
  type UnclearPeer,
} from '../../../src/proxy/contract.ts';
import type { StreamSocket } from '../../../src/proxy/tcp/socket.ts';
import { createStreams } from '../../../src/proxy/tcp/streams.ts';
import { handTimers, makeContext, PEER } from '../harness.ts';
import { LIMITS } from '../limits.ts';
import { NO_PENDING_FRAMES } from '../no-pending-frames.ts';
import { Puppet } from './puppet.ts';

export const RING_TAG = 1_234;
export const KERNEL_PATH_TAG = 2_345;

export class MockSocket extends Puppet implements StreamSocket {
  readonly endIsFin = true;
  readonly writes: Buffer[] = [];
  override writableEnded = false;
  /** Whether `write` asks the caller to wait for `onDrain`. */
  isFull = false;
  window: number | undefined;
  isMovedByKernel = false;
  error: Error | undefined;

  written(): Buffer {
    return Buffer.concat(this.writes);
  }

  override write(bytes?: Uint8Array, done?: () => void): boolean {
    if (bytes !== undefined) this.writes.push(Buffer.from(bytes));
    done?.();
    return !this.isFull;
  }

  override end(bytes?: Uint8Array): this {
    this.write(bytes);
    this.writableEnded = true;
    return this;
  }

  writeAndClose(bytes: Uint8Array, done: () => void): void {
    this.end(bytes).destroy();
    done();
  }

  override destroy(error?: Error): this {
    this.error ??= error;
    return super.destroy();
  }

  firstWindow(): number | undefined {
    return this.window;
  }

  moveTo(): void {
    this.isMovedByKernel = true;
  }

  connect(window?: number): this {
    this.window = window;
    this.owner?.onConnect(this);
    return this;
  }

  receive(bytes: Uint8Array): this {
    this.owner?.onData(this, Buffer.from(bytes));
    return this;
  }

  receiveFin(): this {
    this.readableEnded = true;
    this.owner?.onEnd(this);
    return this;
  }

  fail(message = 'reset'): void {
    this.destroyed = true;
    this.owner?.onError(this, new Error(message));
    this.closed = true;
    this.owner?.onClose(this, true);
  }
}

export interface MockStreamsOptions {
  readonly policy?: Partial<PolicySettings>;
  readonly rules?: Partial<AdmissionRules>;
  readonly limits?: Partial<PathLimits>;
  readonly payload?: Partial<PayloadAccess>;
}

/** By default the fence is at `accept`, allows 127.0.0.0/8, and lets every frame wait that needs a look-up. */
export function mockStreams({ policy, rules, limits, payload }: MockStreamsOptions = {}) {
  const made = makeContext({ stage: 'accept', ...policy });
  const timers = handTimers();
  const admissionWith = (change: Partial<AdmissionRules>) =>
    createAdmission({ ...made.rules().admission, ...rules, ...change });
  const world = {
    nowMs: 1_000_000,
    admission: admissionWith({}),
    isStarting: false,
    canWait: true,
    isUnanswered: false,
  };
  const asked: UnclearPeer[] = [];
  const waiting: (() => void)[] = [];
  /** What the fence has told the health checks. */
  const reports: string[] = [];
  const inspected: { readonly source: FrameSource; readonly chunks: Uint8Array[] }[] = [];
  const context: FenceContext = {
    ...made.context,
    now: () => world.nowMs,
    admission: () => world.admission,
    starting: () => world.isStarting,
    pendingFrames: {
      ...NO_PENDING_FRAMES,
      wait(peer, _bytes, again) {
        asked.push(peer);
        if (world.canWait) waiting.push(again);
        return world.canWait;
      },
      isUnanswered: () => world.isUnanswered,
    },
    payload: {
      ...NO_PAYLOAD_ACCESS,
      room: () => true,
      packet: (source, memory, at, end) => void inspected.push({ source, chunks: [memory.subarray(at, end)] }),
      stream(source) {
        const chunks: Uint8Array[] = [];
        inspected.push({ source, chunks });
        return { push: (chunk) => chunks.push(chunk) > 0, end() {} };
      },
      ...payload,
    },
    onExchange: ({ result, bytes }) => void reports.push(`${result} after ${bytes} bytes`),
    onFailedDial: ({ peer, cause }) => void reports.push(`${peer.address}: ${cause}`),
  };
  const tags = { ringTag: RING_TAG, kernelPathTag: KERNEL_PATH_TAG };
  const settings = { transport: 'auto', rejectStreams: 'explain', limits: { ...LIMITS, ...limits }, ...tags } as const;
  const streams = createStreams(context, settings, undefined, timers);
  return {
    ...made,
    context,
    world,
    streams,
    asked,
    reports,
    inspected,
    reasons: () => made.rejections.map(({ reason }) => reason),
    setRules(change: Partial<AdmissionRules>) {
      world.admission = admissionWith(change);
    },
    pass(ms: number) {
      world.nowMs += ms;
      timers.pass(ms);
    },
    /** Ends the look-ups that frames are waiting for. */
    answer() {
      for (const again of waiting.splice(0)) again();
    },
    /** Accepts a connection from `client`. The fence writes to `server` once it has dialled it. */
    open(direction: Direction, change: Partial<AcceptedStream<StreamSocket>> = {}) {
      const [client, server] = [new MockSocket(), new MockSocket()];
      const dialled: Endpoint[] = [];
      const { peer = PEER } = change;
      const dial = (to = peer) => {
        dialled.push(to);
        return server;
      };
      streams.accept(client, { direction, peer, dial, ...change });
      return { client, server, dialled };
    },
  };
}

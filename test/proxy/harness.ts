/** What the data path tests share: a fence's context with real policy, memory and counters, and streams through a fence. */
import { once } from 'node:events';
import { type AddressInfo, connect, createServer, type Socket } from 'node:net';
import type { Test } from 'tap';
import { createPeerTable, peerTableBytes } from '../../src/core/gossip/peers.ts';
import { type Cidr, createAdmission, NO_ADMISSION_RULES } from '../../src/core/policy/admission.ts';
import {
  COUNTER_BYTES,
  type CounterReading,
  createCounters,
  type DropReason,
  readCounters,
} from '../../src/core/policy/counters.ts';
import { createSnapshot, type Direction, type PolicySettings } from '../../src/core/policy/decide.ts';
import type { Stage } from '../../src/core/policy/stage.ts';
import {
  type Endpoint,
  type Fault,
  type FenceContext,
  type FenceRules,
  NO_PAYLOAD_ACCESS,
  type PathLimits,
  type PayloadAccess,
  type Rejection,
  type StreamSettings,
} from '../../src/proxy/contract.ts';
import { CachedPeer, type Keep } from '../../src/proxy/judge.ts';
import { createPacketGate, passedPacket } from '../../src/proxy/packets.ts';
import { createNodeStreams, NodeSocket } from '../../src/proxy/tcp/node-sockets.ts';
import { createStreams, type Streams } from '../../src/proxy/tcp/streams.ts';
import { createTimerQueue, type Timer, type Timers } from '../../src/proxy/timers.ts';
import { LIMITS } from './limits.ts';
import { NO_PENDING_FRAMES } from './no-pending-frames.ts';
import { answerAtEnd, dial, type Ending, type Recorder, sendAll, startRecorder, until } from './sockets.ts';

export const OWN = Buffer.from('prod.traces');
export const FOREIGN = Buffer.from('other.traces');

/** Whom packets come from and go to. */
export const PEER: Endpoint = { address: '127.0.0.1', port: 7946 };

export interface TestContext {
  readonly context: FenceContext;
  readonly rejections: Rejection[];
  readonly faults: Fault[];
  /** The buffer of its counters. */
  readonly counterBuffer: ArrayBuffer;
  /** What was counted here, and in the memory that `more` shares with another thread. */
  reading(more?: readonly ArrayBufferLike[]): CounterReading;
  setStage(stage: Stage): void;
  /** Its rules as they are told to another thread. */
  rules(): FenceRules;
}

const EVERYONE: Cidr[] = [{ address: '127.0.0.0', prefix: 8, family: 'ipv4' }];

/** A fence that predates labels (none/none, wire none) unless told otherwise; loopback is admitted. */
export function makeContext(policy: Partial<PolicySettings> = {}, cidrs: readonly Cidr[] = EVERYONE): TestContext {
  const settings: PolicySettings = {
    stage: 'enforce',
    sends: 'none',
    takes: 'none',
    wire: 'none',
    unterminatedTls: 'reject',
    shield: true,
    ...policy,
  };
  let policyNow = settings;
  let snapshot = createSnapshot(settings);
  const rules = { ...NO_ADMISSION_RULES, cidrs };
  const admission = createAdmission(rules);
  const counterBuffer = new ArrayBuffer(COUNTER_BYTES);
  const rejections: Rejection[] = [];
  const faults: Fault[] = [];
  return {
    rejections,
    faults,
    counterBuffer,
    reading: (more = []) => readCounters([counterBuffer, ...more]),
    setStage: (stage) => {
      policyNow = { ...settings, stage };
      snapshot = createSnapshot(policyNow);
    },
    rules: () => ({ policy: policyNow, admission: rules, starting: false }),
    context: {
      name: 'test',
      label: OWN,
      snapshot: () => snapshot,
      admission: () => admission,
      starting: () => false,
      pendingFrames: NO_PENDING_FRAMES,
      peers: createPeerTable(new SharedArrayBuffer(peerTableBytes(64)), {
        peers: 64,
        windowMs: 600_000,
        foreignMs: 10_000,
      }),
      counters: createCounters(counterBuffer),
      now: () => performance.timeOrigin + performance.now(),
      onRejection: (rejection) => rejections.push(rejection),
      payload: NO_PAYLOAD_ACCESS,
      onFault: (fault) => faults.push(fault),
    },
  };
}

/** One packet through a gate of its own; what is sent of it, undefined when nothing is. */
export function throughGate(
  context: FenceContext,
  packet: Uint8Array,
  direction: Direction,
  peer: Endpoint,
  keep?: Keep,
  gate = createPacketGate(context, direction, 'native'),
): Buffer | undefined {
  const known = new CachedPeer(peer.address, peer.port);
  return gate.pass(packet, 0, packet.length, known, context.now(), keep) ? Buffer.from(passedPacket(gate)) : undefined;
}

/** Non-zero rejections as `direction transport kind reason`, with their counts. */
export function rejected(reading: CounterReading): Record<string, number> {
  const out: Record<string, number> = {};
  for (const { direction, transport, kind, reason, value } of reading.rejected) {
    if (value > 0) out[`${direction} ${transport} ${kind} ${reason}`] = value;
  }
  return out;
}

/** Non-zero frames as `direction transport kind label_state verdict`, with their counts. */
export function frames(reading: CounterReading): Record<string, number> {
  const out: Record<string, number> = {};
  for (const { direction, transport, kind, labelState, verdict, value } of reading.frames) {
    if (value > 0) out[`${direction} ${transport} ${kind} ${labelState} ${verdict}`] = value;
  }
  return out;
}

export function dropped(reading: CounterReading): Partial<Record<DropReason, number>> {
  return Object.fromEntries(
    reading.dropped.filter(({ value }) => value > 0).map(({ reason, value }) => [reason, value]),
  );
}

/** Time-outs that end when the test says so, and never because the machine is busy. */
export interface HandTimers extends Timers {
  /** Lets so much time pass. */
  pass(ms: number): void;
}

export function handTimers(): HandTimers {
  let nowMs = 0;
  const queue = createTimerQueue(() => nowMs);
  return {
    set(ms, fire) {
      // Work on large messages continues in the next turn, without any time passing.
      if (ms === 0) setImmediate(() => queue.run(nowMs));
      return queue.set(ms, fire);
    },
    pass(ms) {
      nowMs += ms;
      queue.run(nowMs);
    },
  };
}

/** By hand too, until the test ends: what node's setTimeout is asked for with exactly `ms`, by those who take no other time-outs. */
export function handTimeouts(t: Test, ms: number): HandTimers {
  const timers = handTimers();
  const { setTimeout, clearTimeout } = globalThis;
  t.teardown(() => Object.assign(globalThis, { setTimeout, clearTimeout }));
  Object.assign(globalThis, {
    setTimeout: (fire: (...told: unknown[]) => void, delayMs?: number, ...told: unknown[]) =>
      delayMs === ms ? timers.set(ms, fire) : setTimeout(() => fire(...told), delayMs),
    clearTimeout: (timer?: Timer | NodeJS.Timeout) =>
      timer !== undefined && 'clear' in timer ? timer.clear() : clearTimeout(timer),
  });
  return timers;
}

/** A stream engine behind a listening port, every stream of it dialled through to `targetPort`. */
export interface TestFence {
  readonly streams: Pick<Streams, 'counts' | 'appUp' | 'stop'>;
  readonly port: number;
  /** Bytes that it has read of all who dialled it. */
  taken(): number;
  /** Streams that were dialled through. */
  dials(): number;
  /** Waits until it has forgotten every stream. */
  idle(): Promise<void>;
  close(): Promise<void>;
}

/** What startFence opens a stream engine over. */
export interface StreamEngine {
  /** Accepts on a port of 127.0.0.1 what `direction` says at that moment, and dials `targetPort` there. */
  open(made: TestContext, settings: StreamSettings, stand: EngineStand): Promise<Omit<TestFence, 'dials' | 'idle'>>;
}

interface EngineStand {
  readonly targetPort: number;
  /** The engine's own unless told. */
  readonly timers: Timers | undefined;
  /** Stands for the remote member of every stream; by default that is the dialler. */
  readonly member?: Endpoint | undefined;
  direction(): Direction;
  onDial(): void;
}

/** What createNodeStreams makes of plain connections, with time-outs of the test's. */
function nodeStreamsOn(timers: Timers, { context }: TestContext, settings: StreamSettings): Streams<Socket> {
  const streams = createStreams(context, settings, undefined, timers);
  return {
    ...streams,
    accept: (socket, stream) =>
      streams.accept(new NodeSocket(socket), { ...stream, dial: (to) => new NodeSocket(stream.dial(to)) }),
  };
}

/** node's sockets. */
const PORTABLE: StreamEngine = {
  async open(made, settings, { targetPort, timers, member, direction, onDial }) {
    const streams =
      timers === undefined ? createNodeStreams(made.context, settings) : nodeStreamsOn(timers, made, settings);
    const accepted: Socket[] = [];
    const server = createServer({ allowHalfOpen: true, pauseOnConnect: true }, (socket) => {
      accepted.push(socket);
      const peer = member ?? { address: socket.remoteAddress ?? '', port: socket.remotePort ?? 0 };
      const dial = () => {
        onDial();
        return connect({ port: targetPort, host: '127.0.0.1', allowHalfOpen: true });
      };
      streams.accept(socket, { direction: direction(), peer, dial });
    });
    server.listen(0, '127.0.0.1');
    await once(server, 'listening');
    return {
      streams,
      port: (server.address() as AddressInfo).port,
      taken: () => accepted.reduce((sum, { bytesRead }) => sum + bytesRead, 0),
      async close() {
        streams.stop();
        server.close();
        await once(server, 'close');
      },
    };
  },
};

let engine = PORTABLE;

/** Has every fence of this process that the engine can serve started over it (raw-kit.ts). */
export function useEngine(other: StreamEngine): void {
  engine = other;
}

export interface FenceOptions extends Partial<Omit<StreamSettings, 'limits'>> {
  readonly direction?: Direction | (() => Direction);
  readonly limits?: Partial<PathLimits>;
  /** For plain connections alone. */
  readonly timers?: Timers;
  /** As in EngineStand. */
  readonly member?: Endpoint;
}

export async function startFence(
  made: TestContext,
  targetPort: number,
  options: FenceOptions = {},
): Promise<TestFence> {
  const {
    direction = 'inbound',
    limits,
    timers,
    member,
    transport = 'auto',
    rejectStreams = 'explain',
    ...tls
  } = options;
  const settings = { transport, rejectStreams, ...tls, limits: { ...LIMITS, ...limits } };
  let dials = 0;
  const stand: EngineStand = {
    targetPort,
    timers,
    member,
    direction: typeof direction === 'function' ? direction : () => direction,
    onDial: () => void dials++,
  };
  // TLS that the fence terminates, and Alertmanager's connections, are node's in every mode.
  const nodesOwn = settings.tls !== undefined || transport === 'alertmanager';
  const open = await (nodesOwn ? PORTABLE : engine).open(made, settings, stand);
  return {
    ...open,
    dials: () => dials,
    idle: () =>
      until('every stream to be forgotten', () => {
        const { inbound, outbound } = open.streams.counts();
        return inbound + outbound === 0;
      }),
  };
}

/** A fence in front of `target`. Both end with the test. */
export async function fenceTo<T extends { readonly port: number; close(): unknown }>(
  t: Test,
  made: TestContext,
  target: Promise<T>,
  options?: FenceOptions,
): Promise<{ readonly target: T; readonly fence: TestFence }> {
  const started = await target;
  const fence = await startFence(made, started.port, options);
  t.teardown(async () => {
    await fence.close();
    await started.close();
  });
  return { target: started, fence };
}

/** What came of an exchange. */
export interface Exchanged {
  /** What the target got; undefined when it was not dialled. */
  readonly request: Buffer | undefined;
  readonly answer: Buffer;
  /** How the dialler saw it end. */
  readonly ending: Ending;
}

const DSKIT_PACKET = 1;

/** Waits until the first connection has come, and has ended. */
export async function received({ connections }: Recorder): Promise<void> {
  await until('the connection', () => connections.length > 0);
  await connections[0]?.ended();
}

/** Sends one request through a fence of its own, to a target that answers at the end of it. */
export async function exchange(
  made: TestContext,
  request: readonly Uint8Array[],
  answer: readonly (Uint8Array | string)[] = [],
  options?: FenceOptions,
): Promise<Exchanged> {
  const target = await startRecorder(answerAtEnd(answer));
  const fence = await startFence(made, target.port, options);
  const dialler = await dial(fence.port);
  await sendAll(dialler, request);
  const ending = await dialler.ended();
  dialler.socket.destroy();
  await fence.idle();
  // A fence does not wait for the receiver of a dskit packet.
  if (request[0]?.[0] === DSKIT_PACKET && ending === 'fin' && fence.dials() > 0) await received(target);
  await fence.close();
  await target.close();
  return { request: target.connections[0]?.received(), answer: dialler.received(), ending };
}

/** The same fence by another clock. */
export function withClock(made: TestContext, now: () => number): TestContext {
  return { ...made, context: { ...made.context, now } };
}

/** The same fence with something to look below the label with. */
export function withInside(made: TestContext, payload: Partial<PayloadAccess>): TestContext {
  return { ...made, context: { ...made.context, payload: { ...NO_PAYLOAD_ACCESS, ...payload } } };
}

/** A fence's data path on the in-memory network. It uses the product's packet gates and stream code, in one thread. */

import { every } from '../../../src/base/process/clock.ts';
import type { PathParts } from '../../../src/control/fence/engines.ts';
import type { Direction } from '../../../src/core/policy/decide.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { type AppHealth, createAppHealth } from '../../../src/proxy/app.ts';
import type { Cut, DataPath, Endpoint, NotReady, OpenCounts, PeerPod } from '../../../src/proxy/contract.ts';
import { Remotes } from '../../../src/proxy/listen/sessions.ts';
import { createPacketGate, type PacketGate, passedPacket } from '../../../src/proxy/packets.ts';
import { NodeSocket } from '../../../src/proxy/tcp/node-sockets.ts';
import { createStreams, type Streams } from '../../../src/proxy/tcp/streams.ts';
import type { Timers } from '../../../src/proxy/timers.ts';
import {
  FIRST_REPEAT_MS,
  ProofSchedule,
  provesMembership,
} from '../../../src/proxy/transparent/hold/proof-schedule.ts';
import { APPLY_MS, READ_EVENTS_MS, STALL_MS } from '../../../src/proxy/transparent/thread/catch-up.ts';
import { dial, type Listener } from './network.ts';
import type { SimulatedProcess } from './process.ts';
import { GOSSIP_PORT, type Sandbox } from './sandbox.ts';

const APP_CHECK_MS = 1_000;
/** The wait after a stall, if a pod has changed and the API server confirms that promptly. */
const CATCH_UP_MS = READ_EVENTS_MS + APPLY_MS;

export class MemoryPath implements DataPath {
  readonly engine = 'linux';
  readonly process: SimulatedProcess;
  readonly #sandbox: Sandbox;
  readonly #parts: PathParts;
  readonly #health: AppHealth;
  readonly #streams: Streams;
  readonly #gates: Readonly<Record<Direction, PacketGate>>;
  readonly #remotes = new Remotes();
  readonly #proofs: ProofSchedule;
  #cancelProofs = (): void => {};
  #isStopped = false;
  #allowsAll = false;
  #stopAppChecks = (): void => {};

  constructor(process: SimulatedProcess, sandbox: Sandbox, parts: PathParts) {
    const { context, streams } = parts;
    this.process = process;
    this.#sandbox = sandbox;
    this.#parts = parts;
    this.#proofs = new ProofSchedule((kind, pod) => this.#sandbox.sendProof(kind, pod), context.peers);
    this.#health = createAppHealth(context);
    this.#streams = createStreams(context, streams, this.#health, timersOf(process));
    this.#gates = {
      inbound: createPacketGate(context, 'inbound', 'native'),
      outbound: createPacketGate(context, 'outbound', 'native'),
    };
  }

  /** Whether its sockets are open. */
  get isOpen(): boolean {
    return !this.#isStopped && !this.process.isDead;
  }

  get isResponsive(): boolean {
    return !this.#isStopped && this.process.isRunning && this.#pauseLeftMs() <= 0;
  }

  /** After a stall, the engine's loop gives the main thread time to update the rules. */
  #pauseLeftMs(): number {
    const { fromMs, untilMs } = this.process.lastFreeze;
    return untilMs - fromMs >= STALL_MS ? untilMs + CATCH_UP_MS - this.process.clock.now() : 0;
  }

  #afterPause(act: () => void): void {
    const leftMs = this.#pauseLeftMs();
    if (leftMs > 0) this.process.after(leftMs, act);
    else act();
  }

  /** The stage by which it treats gossip. */
  get stage(): Stage {
    return this.#parts.worker.rules().policy.stage;
  }

  /** Whether the kernel passes all gossip while this fence is down. */
  get passesAllWhenDown(): boolean {
    return this.stage === 'observe' || this.#allowsAll;
  }

  /** Makes the kernel pass all gossip until this fence, or its successor, runs again. */
  allowAll(): void {
    this.#allowsAll = !this.isResponsive;
  }

  get appSendsLabel(): boolean {
    return this.#parts.worker.rules().policy.sends !== 'none';
  }

  /** Whether the fence has yet to learn its first stage. */
  get isStarting(): boolean {
    return this.#parts.context.starting();
  }

  /** Whether the address is on its allowlist. */
  allows(address: string): boolean {
    return this.#parts.context.admission().admits(address);
  }

  /** Whether it has told the kernel that the address is a member's. */
  isMember(address: string): boolean {
    const { addresses } = this.#parts.worker.rules();
    if (addresses?.foreign.includes(address)) return false;
    return this.allows(address) || addresses?.members.includes(address) === true;
  }

  takePacket(direction: Direction, remote: Endpoint, packet: Uint8Array): void {
    const gate = this.#gates[direction];
    const { peer } = this.#remotes.of(remote.address, remote.port);
    const pass = (keep?: () => () => void): void => {
      if (this.#isStopped || !gate.pass(packet, 0, packet.length, peer, this.process.clock.now(), keep)) return;
      if (direction === 'outbound') this.#sandbox.send(GOSSIP_PORT, remote, passedPacket(gate));
      else this.#sandbox.deliver(GOSSIP_PORT, Buffer.from(passedPacket(gate)), remote);
    };
    this.#afterPause(() => pass(() => () => pass()));
  }

  /** Takes a connection that the rules have redirected. */
  listenerFor(direction: Direction, peer: Endpoint): Listener {
    const { process } = this;
    const sandbox = this.#sandbox;
    const dialOtherSide = (to = peer): NodeSocket =>
      new NodeSocket(
        direction === 'outbound'
          ? sandbox.connect(process, to)
          : dial(process, peer.address, () => sandbox.listenerAt(GOSSIP_PORT)),
      );
    return {
      process,
      accept: (socket) => {
        socket.pause();
        this.#afterPause(() => {
          if (this.#isStopped) socket.resetAndDestroy();
          else this.#streams.accept(new NodeSocket(socket), { direction, peer, dial: dialOtherSide });
        });
      },
    };
  }

  setPeerPods(pods: readonly PeerPod[]): void {
    this.#proofs.setPods(pods);
    this.#sendProofs();
  }

  releasePeers(): void {
    if (!this.#isStopped) this.#proofs.release();
  }

  /** The engine does this at each renewal of its lease. The model skips the renewals at which nothing is due. */
  #sendProofs(): void {
    const { clock } = this.process;
    this.#cancelProofs();
    if (this.#isStopped || this.#proofs.dueMs === Number.POSITIVE_INFINITY) return;
    const isProving = this.#sandbox.hasRules && provesMembership(this.#parts.worker.rules(), { whenDown: undefined });
    if (isProving) this.#proofs.step(clock.now(), (address) => this.isMember(address));
    const waitMs = Math.max(FIRST_REPEAT_MS, this.#proofs.dueMs - clock.now());
    if (isProving && Number.isFinite(waitMs)) this.#cancelProofs = clock.after(waitMs, () => this.#sendProofs());
  }

  async start(): Promise<void> {
    this.#sandbox.path = this;
    this.#checkApp();
    this.#stopAppChecks = every(this.process.clock, APP_CHECK_MS, () => this.#checkApp());
  }

  async stop(): Promise<Cut> {
    this.#isStopped = true;
    this.#stopAppChecks();
    this.#cancelProofs();
    return { streams: this.#streams.stop(), sessions: 0 };
  }

  counts(): OpenCounts {
    const { inbound, outbound } = this.#streams.counts();
    const waitingFrames = this.#parts.context.pendingFrames.waiting();
    return { sessions: 0, sessionEvictions: 0, streamsInbound: inbound, streamsOutbound: outbound, waitingFrames };
  }

  appUp(): boolean | undefined {
    return this.#health.up();
  }

  isPortClosed(): boolean {
    return !this.#sandbox.listens(GOSSIP_PORT);
  }

  isPortClosedNow(): boolean {
    return this.isPortClosed();
  }

  appListenerId(): string | undefined {
    return this.#sandbox.listenerId(GOSSIP_PORT);
  }

  hasHold(): boolean {
    return this.#sandbox.hasRules;
  }

  async notReady(): Promise<NotReady> {
    return {
      path: this.#sandbox.hasRules ? [] : ['the kernel rules are not in place'],
      app: this.isPortClosed() ? [`nothing listens on TCP port ${GOSSIP_PORT}`] : [],
    };
  }

  answered(address?: string): void {
    this.#parts.context.pendingFrames.answered(address);
  }

  async rulesChanged(): Promise<void> {
    this.#sendProofs();
  }

  // The rest concerns the engine's thread and the flood guard, which this path does not have.

  payloadRulesChanged(): void {}

  async drain(): Promise<void> {}

  floodGuard(): undefined {
    return undefined;
  }

  counterBuffers(): readonly ArrayBufferLike[] {
    return [];
  }

  #checkApp(): void {
    this.#allowsAll = false;
    this.#sandbox.forgetProven((address) => this.isMember(address));
    if (this.isPortClosed()) this.#health.failed(`nothing listens on TCP port ${GOSSIP_PORT}`);
    else this.#health.connected();
  }
}

/** The product's NODE_TIMERS share one timer, which would die with the first simulated process that uses it. */
function timersOf(process: SimulatedProcess): Timers {
  return {
    set(delayMs, fire) {
      let isOver = false;
      const act = (): void => {
        isOver = true;
        fire();
      };
      let cancel = process.clock.after(delayMs, act);
      return {
        refresh() {
          cancel();
          if (!isOver) cancel = process.clock.after(delayMs, act);
        },
        clear() {
          isOver = true;
          cancel();
        },
      };
    },
  };
}

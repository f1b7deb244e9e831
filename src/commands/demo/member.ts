/**
 * A minimal memberlist member. It joins, gossips, probes, refutes, syncs and leaves well enough to work in a ring of
 * real members. Like a memberlist release that predates cluster labels, it treats a labelled frame as an unknown
 * message. It does not implement encryption or delegates. It also lacks memberlist's awareness, the mechanism that
 * lengthens probe timeouts when a member doubts its own health.
 */

import type { Socket } from 'node:net';
import { SYSTEM_CLOCK, within } from '../../base/process/clock.ts';
import { COMPOUND_PARTS_MAX } from '../../core/protocol/limits.ts';
import { encodeMessage, type Message, type MessageOf } from '../../core/protocol/messages.ts';
import { addCrc, compoundBytes, decodePacket, encodeCompound } from '../../core/protocol/packet.ts';
import type { Endpoint } from '../../proxy/contract.ts';
import { type ExchangeHost, exchangeTables, pingOverTcp, serveStream } from './exchange.ts';
import {
  addressBytes,
  decodeEndpoint,
  GOSSIP_NODES,
  INDIRECT_CHECKS,
  type MemberSettings,
  PACKET_MAX_BYTES,
  PENDING_ACKS_MAX,
  RETRANSMIT_MULT,
  STREAMS_MAX,
} from './settings.ts';
import { type DemoMemberEntry, MemberTable, type TableEvent } from './table.ts';
import type { DemoTransport, InboundHandler } from './transport.ts';

/** Creates a member's transport, which passes inbound traffic to `arrivals`. */
export type TransportMaker = (arrivals: InboundHandler) => Promise<DemoTransport>;

/**
 * A failure to communicate with another member. memberlist would only log such a failure. A failed UDP ping is reported
 * only if the member responded over TCP.
 */
export interface PeerFailure {
  readonly kind: 'push/pull failed' | 'UDP ping failed';
  readonly name: string;
}

/** Starts a member. Rejects with the transport's error if the transport cannot start. */
export async function startMember(
  settings: MemberSettings,
  makeTransport: TransportMaker,
  onEvent: (event: TableEvent) => void = () => undefined,
): Promise<EmbeddedMember> {
  // Anything that arrives before the member exists is dropped, as it would be before a process starts.
  let member: EmbeddedMember | undefined;
  const transport = await makeTransport({
    packet: (packet, from) => member?.receivePacket(packet, from),
    stream: (socket) => (member === undefined ? void socket.destroy() : member.receiveStream(socket)),
  });
  member = new EmbeddedMember(settings, transport, onEvent);
  return member;
}

const NO_BYTES = new Uint8Array(0);

export class EmbeddedMember implements ExchangeHost {
  readonly name: string;
  readonly endpoint: Endpoint;
  readonly table: MemberTable;
  readonly streamTimeoutMs: number;
  readonly #settings: MemberSettings;
  readonly #transport: DemoTransport;
  readonly #onFailure: (failure: PeerFailure) => void;
  readonly #broadcasts = createBroadcasts(() => this.table.size);
  readonly #acks = new Acks();
  readonly #timers: readonly NodeJS.Timeout[];
  /** Members that are still to be probed in this round. */
  #round: DemoMemberEntry[] = [];
  #streams = 0;

  /** Immediately starts the timers for gossip, probes and push/pulls (state.go `schedule`). */
  constructor(
    settings: MemberSettings,
    transport: DemoTransport,
    onEvent: (event: TableEvent) => void,
    onFailure: (failure: PeerFailure) => void = () => undefined,
  ) {
    const { name, advertise, timing } = settings;
    this.name = name;
    this.endpoint = advertise;
    this.streamTimeoutMs = timing.streamTimeoutMs;
    this.#settings = settings;
    this.#transport = transport;
    this.#onFailure = onFailure;
    this.table = new MemberTable({ settings, broadcast: this.#broadcasts.queue, onEvent });
    this.#timers = [
      setInterval(() => this.#gossip(), timing.gossipIntervalMs),
      setInterval(() => this.#probeNext(), timing.probeIntervalMs),
      setInterval(() => this.#sync(), timing.pushPullIntervalMs),
    ];
  }

  members(): readonly DemoMemberEntry[] {
    return this.table.all();
  }

  /** Resolves with the number of members in the received table. Rejects with an ExchangeError. */
  join(to: Endpoint): Promise<number> {
    return exchangeTables(to, true, this);
  }

  /** Waits at most `timeoutMs` for the announcement to be gossiped, and then stops. */
  async leave(timeoutMs: number): Promise<void> {
    await within(SYSTEM_CLOCK, timeoutMs, this.table.leave());
    await this.stop();
  }

  /** Stops at once, like a killed process. */
  async stop(): Promise<void> {
    for (const timer of this.#timers) clearInterval(timer);
    this.table.stop();
    this.#acks.stop();
    await this.#transport.stop();
  }

  dial(to: Endpoint): Socket {
    return this.#transport.dial(to);
  }

  receiveStream(socket: Socket): void {
    if (this.#streams >= STREAMS_MAX) {
      socket.destroy();
      return;
    }
    this.#streams++;
    socket.on('close', () => this.#streams--);
    void serveStream(socket, this);
  }

  /** Handles all readable messages of a packet (net.go `handleCommand`). */
  receivePacket(packet: Uint8Array, from: Endpoint): void {
    for (const message of decodePacket(packet).messages) {
      // Ignore all other messages. A nack only tells a member about its own health, which this member does not track.
      if (message.type === 'ping') this.#answerPing(message, from);
      else if (message.type === 'indirectPing') this.#relayPing(message, from);
      else if (message.type === 'ackResp') this.#acks.acked(message.SeqNo);
      else if (message.type === 'alive') this.table.alive(message);
      else if (message.type === 'suspect') this.table.suspect(message);
      else if (message.type === 'dead') this.table.dead(message);
    }
  }

  #answerPing(ping: MessageOf<'ping'>, from: Endpoint): void {
    if (ping.Node !== '' && !this.table.isSelf(ping.Node)) return;
    this.#answer(ping, from, { type: 'ackResp', SeqNo: ping.SeqNo, Payload: NO_BYTES });
  }

  /**
   * Pings the target on behalf of a member that cannot reach it. Relays the ack, or sends a nack if one was requested.
   */
  #relayPing(request: MessageOf<'indirectPing'>, from: Endpoint): void {
    const { SeqNo, Node, Nack, Target, Port } = request;
    const target = decodeEndpoint(Target, Port === 0 ? this.endpoint.port : Port);
    if (target === undefined) return;
    const seq = this.#acks.next();
    void this.#acks.wait(seq, this.#settings.timing.probeTimeoutMs).then((isAcked) => {
      if (isAcked) this.#answer(request, from, { type: 'ackResp', SeqNo, Payload: NO_BYTES });
      else if (Nack) this.#answer(request, from, { type: 'nackResp', SeqNo });
    });
    this.#send(target, this.#ping(seq, Node));
  }

  /** Replies to the source address in the request or, if it has none, to the packet's sender. */
  #answer(request: MessageOf<'ping' | 'indirectPing'>, from: Endpoint, message: Message): void {
    const named = decodeEndpoint(request.SourceAddr, request.SourcePort);
    if (named !== undefined) this.#send(named, message);
    else this.#transport.answerPacket(from, this.#withGossip(encodeMessage(message)));
  }

  #ping(seq: number, name: string): MessageOf<'ping'> {
    return { type: 'ping', SeqNo: seq, Node: name, ...this.#source() };
  }

  /** The source fields that tell the receiver where to send its ack. */
  #source() {
    const { address, port } = this.endpoint;
    return { SourceAddr: addressBytes(address), SourcePort: port, SourceNode: this.name };
  }

  #send(to: Endpoint, message: Message): void {
    this.#transport.sendPacket(to, this.#withGossip(encodeMessage(message)));
  }

  /** Piggybacks as much queued gossip on the message as fits in a packet (net.go `sendMsg`). */
  #withGossip(message: Uint8Array): Uint8Array {
    const gossip = this.#broadcasts.take(PACKET_MAX_BYTES - compoundBytes([message]));
    return gossip.length === 0 ? message : encodeCompound([message, ...gossip]);
  }

  /** Sends queued gossip to a few random members, with a checksum if they support it (net.go `rawSendMsgPacket`). */
  #gossip(): void {
    const { gossipToTheDeadMs } = this.#settings.timing;
    const isListener = ({ name, state, changedMs }: DemoMemberEntry) =>
      !this.table.isSelf(name) &&
      state !== 'left' &&
      (state !== 'dead' || performance.now() - changedMs <= gossipToTheDeadMs);
    for (const { endpoint, versions } of pickRandom(this.members(), GOSSIP_NODES, isListener)) {
      const messages = this.#broadcasts.take(PACKET_MAX_BYTES - 2);
      const [first] = messages;
      if (first === undefined) return;
      const packet = messages.length === 1 ? first : encodeCompound(messages);
      this.#transport.sendPacket(endpoint, (versions[1] ?? 0) >= 5 ? addCrc(packet) : packet);
    }
  }

  /**
   * Runs a push/pull with a random member. A failure is not retried, because the next sync picks a partner again, and
   * probes detect dead members.
   */
  #sync(): void {
    const [partner] = this.#pickAlive(1, this.name);
    if (partner === undefined) return;
    exchangeTables(partner.endpoint, false, this).catch(() =>
      this.#onFailure({ kind: 'push/pull failed', name: partner.name }),
    );
  }

  /** Probes the next member of the round (state.go `probe`). */
  #probeNext(): void {
    if (this.#round.length === 0) {
      this.table.reap(this.#settings.timing.gossipToTheDeadMs);
      this.#round = pickRandom(this.members(), this.table.size, ({ name }) => !this.table.isSelf(name));
    }
    // Members in this round may have died or left since it started.
    while (this.#round.length > 0) {
      const target = this.table.get(this.#round.pop()?.name ?? '');
      if (target?.state !== 'alive' && target?.state !== 'suspect') continue;
      void this.#probe(target);
      return;
    }
  }

  /**
   * Pings a member directly, and then indirectly and over TCP. Suspects the member if there is no ack within the probe
   * interval (state.go `probeNode`).
   */
  async #probe(target: DemoMemberEntry): Promise<void> {
    const { probeIntervalMs, probeTimeoutMs } = this.#settings.timing;
    const { name, endpoint } = target;
    const startedMs = performance.now();
    const seq = this.#acks.next();
    const ping = this.#ping(seq, name);
    const acked = this.#acks.wait(seq, probeIntervalMs);
    this.#send(endpoint, ping);
    const accusation = () => ({ Node: name, Incarnation: target.incarnation, From: this.name });
    // If the target is already suspected, send it the suspicion directly, so that it can refute immediately if it is
    // alive.
    if (target.state === 'suspect') this.#send(endpoint, { type: 'suspect', ...accusation() });
    if (await within(SYSTEM_CLOCK, probeTimeoutMs, acked)) return;

    const place = { Target: addressBytes(endpoint.address), Port: endpoint.port, Node: name };
    for (const helper of this.#pickAlive(INDIRECT_CHECKS, name)) {
      const Nack = (helper.versions[1] ?? 0) >= 4;
      this.#send(helper.endpoint, { type: 'indirectPing', SeqNo: seq, Nack, ...place, ...this.#source() });
    }
    const leftMs = Math.max(1, probeIntervalMs - (performance.now() - startedMs));
    const [overUdp, overTcp] = await Promise.all([acked, pingOverTcp(endpoint, ping, leftMs, this)]);
    if (overUdp) return;
    if (overTcp) this.#onFailure({ kind: 'UDP ping failed', name });
    else this.table.suspect(accusation());
  }

  /** Picks up to `count` random alive members, other than this member and `except`. */
  #pickAlive(count: number, except: string): DemoMemberEntry[] {
    const isWanted = ({ name, state }: DemoMemberEntry) =>
      state === 'alive' && name !== except && !this.table.isSelf(name);
    return pickRandom(this.members(), count, isWanted);
  }
}

function pickRandom(
  members: readonly DemoMemberEntry[],
  count: number,
  isWanted: (member: DemoMemberEntry) => boolean,
): DemoMemberEntry[] {
  const pool = members.filter(isWanted);
  for (let i = pool.length - 1; i > 0; i--) {
    const j = Math.floor(Math.random() * (i + 1));
    [pool[i], pool[j]] = [pool[j] as DemoMemberEntry, pool[i] as DemoMemberEntry];
  }
  return pool.slice(0, count);
}

/** Pings that wait for their ack, by sequence number (state.go `setProbeChannels`, `invokeAckHandler`). */
class Acks {
  readonly #waiting = new Map<number, (isAcked: boolean) => void>();
  #last = Math.floor(Math.random() * 2 ** 16);

  next(): number {
    this.#last = (this.#last + 1) % 2 ** 32;
    return this.#last;
  }

  /** Resolves with whether the ack arrived in time, or at once with false if too many acks are pending. */
  wait(seq: number, timeoutMs: number): Promise<boolean> {
    if (this.#waiting.size >= PENDING_ACKS_MAX) return Promise.resolve(false);
    return new Promise((resolve) => {
      const settle = (isAcked: boolean) => {
        clearTimeout(timer);
        this.#waiting.delete(seq);
        resolve(isAcked);
      };
      const timer = setTimeout(settle, timeoutMs, false);
      this.#waiting.set(seq, settle);
    });
  }

  acked(seq: number): void {
    this.#waiting.get(seq)?.(true);
  }

  stop(): void {
    for (const settle of [...this.#waiting.values()]) settle(false);
  }
}

/** The queue of gossip to send, with at most one message per member (queue.go `TransmitLimitedQueue`). */
interface Broadcasts {
  /**
   * Queues a broadcast about the member `name`, and replaces any older broadcast about that member. `done` is called
   * once the new broadcast has been sent often enough, or is itself replaced.
   */
  queue(name: string, message: Uint8Array, done?: () => void): void;
  /**
   * Returns the messages that fit in `maxBytes`, counting two length bytes for each. The least often sent come first.
   */
  take(maxBytes: number): Uint8Array[];
}

/** `members` returns the member count, which determines how often each message is sent. */
export function createBroadcasts(members: () => number): Broadcasts {
  const waiting = new Map<string, { readonly message: Uint8Array; sent: number; readonly done: () => void }>();
  return {
    queue(name, message, done = () => undefined) {
      waiting.get(name)?.done();
      // Delete the old entry first, so that the newest broadcast comes last in the map's order.
      waiting.delete(name);
      waiting.set(name, { message, sent: 0, done });
    },
    take(maxBytes) {
      const limit = RETRANSMIT_MULT * Math.ceil(Math.log10(members() + 1));
      const taken: Uint8Array[] = [];
      let left = maxBytes;
      for (const [name, entry] of [...waiting].reverse().sort(([, a], [, b]) => a.sent - b.sent)) {
        // Reserve one part of the compound packet for the message that the gossip is piggybacked on.
        if (taken.length === COMPOUND_PARTS_MAX - 1) break;
        if (entry.message.length + 2 > left) continue;
        left -= entry.message.length + 2;
        taken.push(entry.message);
        if (++entry.sent < limit) continue;
        waiting.delete(name);
        entry.done();
      }
      return taken;
    },
  };
}

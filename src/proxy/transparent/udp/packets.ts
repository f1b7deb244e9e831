/** Handles the datagrams that the kernel rules redirect to the proxy port: reads, evaluates and forwards each one. */
import { networkInterfaces } from 'node:os';
import { BoundedTable } from '../../../core/gossip/bounded.ts';
import type { DropReason } from '../../../core/policy/counters.ts';
import type { Direction } from '../../../core/policy/decide.ts';
import { UDP_PAYLOAD_MAX_BYTES } from '../../../core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../../core/protocol/message-type.ts';
import { createLocalAddresses, type LocalAddresses } from '../../addresses.ts';
import { createTokenBucket } from '../../collections.ts';
import type { FenceContext } from '../../contract.ts';
import type { FloodGuard } from '../../flood/guard.ts';
import { refuseUnread } from '../../judge.ts';
import { createPacketGate, type PacketGate } from '../../packets.ts';
import { NONCE_BYTES, NOT_ARRIVED, SelfTests, sendSelfTest, TEST_ADDRESSES } from '../kernel/self-test.ts';
import { openPacketSocket, takeNetRaw } from '../sockets.ts';
import { EPOLLIN, type Family, IP_RECVORIGDSTADDR, IPV6_RECVORIGDSTADDR, SOL_IP, SOL_IPV6 } from '../syscalls.ts';
import type { WorkerFence } from '../thread/worker-fence.ts';
import { QueuedDatagram } from './backlog.ts';
import { BATCH_SIZE, CONTROL_BYTES, type ReceiveBatch } from './batch.ts';
import { type DatagramFlow, Flows, isIpAddress, SocketAddress } from './flows.ts';
import { packetBytes, swapped } from './headers.ts';
import { PacketSender, type SenderEvents } from './sender.ts';

export interface OpenPackets {
  /**
   * Sends test datagrams that the kernel rules must deliver back to the fence. Posts `self_test` for each one that
   * arrives or cannot be sent.
   */
  selfTest(nonce: Uint8Array): void;
  /**
   * Ends an overdue self-test. Reads the pending datagrams, in case the test's datagram is among them, and then posts a
   * `self_test` result for each IP family. The main thread uses only the first result for each family.
   */
  endSelfTest(nonce: Uint8Array): void;
  stop(): void;
}

/**
 * Opens the UDP sockets of a fence in the engine thread. On failure it closes everything and throws a StartError or a
 * SystemError.
 */
export function openPackets(fence: WorkerFence): OpenPackets {
  const { start, context } = fence;
  const { calls, loop, batches } = fence.thread;
  // Capabilities are per thread, and this thread may have started before the main thread raised CAP_NET_RAW.
  takeNetRaw(calls);
  const sockets: number[] = [];
  const senders: PacketSender[] = [];
  const readers = new Map<Family, () => void>();
  /**
   * The IP families whose socket has had a backlog of datagrams since the self-test began. A backlog may delay the test
   * datagram, or cause it to be lost. But the backlog also proves that the nftables rules deliver traffic to the
   * socket.
   */
  const backlogged = new Set<Family>();
  const stop = () => {
    fence.flood.stop();
    for (const fd of sockets) {
      loop.unwatch(fd);
      calls.close(fd);
    }
    for (const sender of senders) sender.close();
  };
  const tests = new SelfTests(
    (family, nonce) => sendSelfTest(calls, family, start.port, nonce),
    (result) => fence.post({ type: 'self_test', ...result }),
  );
  try {
    const path = new PacketPath(context, {
      port: start.port,
      proxyPort: start.proxyPort,
      received: batches.received,
      flood: fence.flood,
      local: createLocalAddresses(context.now, () => calls.inside(networkInterfaces)),
      onTestDatagram: (family, payload) => tests.take(family, payload),
    });
    for (const family of start.families) {
      const fd = openPacketSocket(calls, family, start.proxyPort);
      sockets.push(fd);
      const sender = new PacketSender(calls, family, batches, path);
      senders.push(sender);
      const ready = () => {
        if (path.receive(fd, sender)) backlogged.add(family);
      };
      readers.set(family, ready);
      loop.watch(fd, EPOLLIN, { ready });
    }
    fence.flood.watch(sockets);
  } catch (error) {
    stop();
    throw error;
  }
  return {
    selfTest(nonce) {
      backlogged.clear();
      tests.begin(start.families, nonce);
    },
    endSelfTest(nonce) {
      for (const [family, read] of readers) {
        read();
        const missing = backlogged.has(family) ? {} : { problem: NOT_ARRIVED };
        fence.post({ type: 'self_test', family, nonce, ...missing });
      }
    },
    stop,
  };
}

/** How many batches are read from one socket before other sockets are served. */
const BATCHES_PER_TURN = 8;

/** The rate limit for reporting failed sends as faults. The drop counters include every failure. */
const FAULT_BURST = 5;
const FAULTS_PER_SECOND = 0.1;

/** The minimum interval between two LabelOverMtu reports for one peer, unless the datagram is larger. */
const OVER_MTU_REPEAT_MS = 1_000;
/** How many peers' last MTU reports are remembered. */
const OVER_MTU_PEERS_MAX = 4_096;

interface PacketPathOptions {
  readonly port: number;
  readonly proxyPort: number;
  readonly received: ReceiveBatch;
  readonly local: LocalAddresses;
  readonly flood: Pick<FloodGuard, 'backlogFilter' | 'droppedFromBacklog'>;
  /**
   * Called when a datagram is NONCE_BYTES long and is sent to one of the self-test's addresses. Returns true if the
   * datagram belongs to the self-test.
   */
  onTestDatagram(family: Family, payload: Uint8Array): boolean;
}

type Sender = Pick<PacketSender, 'send' | 'flush' | 'exceededMtu'>;

/** Forwards the datagrams of one fence. */
export class PacketPath implements SenderEvents {
  readonly #context: FenceContext;
  readonly #options: PacketPathOptions;
  /** The proxy port in network byte order, as in a sockaddr. */
  readonly #proxyPort: number;
  readonly #flows: Flows;
  readonly #queued: QueuedDatagram;
  readonly #gates: Readonly<Record<Direction | 'beside', PacketGate>>;
  readonly #faults = createTokenBucket(FAULT_BURST, FAULTS_PER_SECOND);
  readonly #overMtu = new BoundedTable<{ readonly atMs: number; readonly bytes: number }>(OVER_MTU_PEERS_MAX);
  /** How many datagrams have been sent but not yet added to the fence's counters. */
  #inbound = 0;
  #outbound = 0;
  /**
   * The datagram that is being evaluated. If the datagram must wait for a peer lookup, `#keep` uses these fields to
   * copy it. Using fields avoids allocating a closure for each datagram.
   */
  #current = 0;
  #currentFlow: DatagramFlow | undefined;
  #currentSender: Sender | undefined;
  #arrivedMs = 0;

  constructor(context: FenceContext, options: PacketPathOptions) {
    this.#context = context;
    this.#options = options;
    this.#proxyPort = swapped(options.proxyPort);
    this.#flows = new Flows(options.local);
    this.#queued = new QueuedDatagram(options.received);
    this.#gates = {
      inbound: createPacketGate(context, 'inbound', 'native'),
      outbound: createPacketGate(context, 'outbound', 'native'),
      beside: createPacketGate(context, 'inbound', 'native', { isGossip: false }),
    };
  }

  /**
   * Returns the PacketGate that filters a flow's datagrams. An inbound datagram that is not addressed to the app's port
   * is a reply to one of the fence's own pings. Members piggyback broadcasts on those replies, but the app receives
   * only some of them (control/fence/broadcast-relay.ts). The replies therefore go to a separate PacketGate (`beside`),
   * so that the fence does not assume that the app knows those broadcasts.
   */
  #gateOf({ inbound, to }: DatagramFlow): PacketGate {
    if (!inbound) return this.#gates.outbound;
    return to.port === this.#options.port ? this.#gates.inbound : this.#gates.beside;
  }

  /**
   * Reads a limited number of batches from the socket `fd`, and evaluates each datagram. An allowed datagram is
   * forwarded. If a datagram must wait for a lookup, a copy is queued in context.pendingFrames. Returns whether there
   * was a backlog, which means at least one full batch.
   */
  receive(fd: number, sender: Sender): boolean {
    const { received, flood } = this.#options;
    for (let round = 0; round < BATCHES_PER_TURN; round++) {
      const arrivedMs = this.#context.now();
      this.#arrivedMs = arrivedMs;
      // A failure means either that the queue is empty, or that the socket reported an ICMP error. In the second case
      // epoll reports any remaining datagrams again.
      const count = received.receive(fd);
      const filter = flood.backlogFilter(fd, count < BATCH_SIZE);
      if (count > 0) {
        this.#flows.refresh();
        this.#takeBatch(fd, count, filter, sender);
        sender.flush();
        this.#countForwarded(arrivedMs);
      }
      if (count < BATCH_SIZE) return round > 0;
    }
    return true;
  }

  onSent({ inbound }: DatagramFlow): void {
    if (inbound) this.#inbound++;
    else this.#outbound++;
  }

  onFailed({ inbound, to }: DatagramFlow, bytes: number, reason: DropReason, errno: string): void {
    const context = this.#context;
    context.counters.dropped(reason === 'peer_unreachable' && inbound ? 'app_unreachable' : reason);
    if (!this.#faults.take(context.now())) return;
    const message = `a datagram of ${bytes} bytes to ${to.address} was not sent: ${errno}`;
    context.onFault({ code: 'packet_send_failed', message });
  }

  onOversize(): void {
    this.#context.counters.oversize();
  }

  #takeBatch(fd: number, count: number, firstFilter: Uint32Array | undefined, sender: Sender): void {
    const { flood } = this.#options;
    let filter = firstFilter;
    for (let i = 0; i < count; i++) {
      if (filter !== undefined && this.#isDroppedBy(filter, i)) {
        flood.droppedFromBacklog();
        continue;
      }
      this.#take(i, sender, this.#arrivedMs);
      // Rejecting that datagram may have triggered flood protection. If so, apply the flood filter to the rest of the
      // batch.
      filter = flood.backlogFilter(fd, false) ?? filter;
    }
  }

  /**
   * Whether the flood filter drops datagram `i` of the batch. The filter applies only to datagrams that are known to
   * come from the network, so it never drops one from the app.
   */
  #isDroppedBy(filter: Uint32Array, i: number): boolean {
    const { received } = this.#options;
    const destinationAt = destinationOf(received, i);
    const isInbound = destinationAt !== NOWHERE && this.#flows.isInboundTo(received.words, destinationAt >> 2);
    return isInbound && !this.#queued.passes(filter, i);
  }

  #take(i: number, sender: Sender, arrivedMs: number): void {
    const { received } = this.#options;
    const { memory, words } = received;
    const sourceAt = received.sourceAt(i);
    const destinationAt = destinationOf(received, i);
    if (destinationAt === NOWHERE || !isIpAddress(words, sourceAt >> 2)) return;
    if ((words[destinationAt >> 2] as number) >>> 16 === this.#proxyPort) {
      this.#refuseDirect(i);
      return;
    }
    const flow = this.#flows.find(memory, words, sourceAt, destinationAt);
    const at = received.payloadAt(i);
    const length = received.lengthOf(i);
    if (length === NONCE_BYTES && this.#isTest(flow, memory.subarray(at, at + length))) return;
    this.#current = i;
    this.#currentFlow = flow;
    this.#currentSender = sender;
    const gate = this.#gateOf(flow);
    if (!gate.pass(memory, at, length, flow.peer, arrivedMs, this.#keep)) return;
    this.#send(flow, gate, at, sender, arrivedMs);
  }

  /**
   * Sends the datagram with the changes that the filter (`gate`) made. If the filter produced a new body, this method
   * copies the new body over the original at `payloadAt`. It writes any label header in front of the body.
   */
  #send(flow: DatagramFlow, gate: PacketGate, payloadAt: number, sender: Sender, nowMs: number): void {
    const { memory } = this.#options.received;
    const { header, prefixed } = gate;
    const length = prefixed ? gate.length + header.length : gate.length;
    if (length > UDP_PAYLOAD_MAX_BYTES) {
      this.onOversize();
      this.onFailed(flow, length, 'send_failed', 'EMSGSIZE');
      return;
    }
    let { at } = gate;
    if (gate.memory !== memory) {
      memory.set(gate.memory.subarray(at, at + gate.length), payloadAt);
      at = payloadAt;
    }
    if (prefixed) {
      at -= header.length;
      for (let k = 0; k < header.length; k++) memory[at + k] = header[k] as number;
    }
    if (!flow.inbound && memory[at] !== MESSAGE_TYPE.hasLabel) this.#foreseeLabel(flow, length, sender, nowMs);
    sender.send(flow, at, length, nowMs);
  }

  /**
   * Reports an unlabelled datagram from the app if adding the label would push it over the MTU. A datagram that is
   * already fragmented is not reported, because the label makes no difference to it.
   */
  #foreseeLabel(flow: DatagramFlow, bytes: number, sender: Sender, atMs: number): void {
    const labelBytes = this.#gates.outbound.header.length;
    const mtu = sender.exceededMtu(flow, bytes + labelBytes, atMs);
    if (mtu === undefined) return;
    const roomBytes = mtu - packetBytes(flow.headers.family, 0);
    const { address } = flow.peer;
    const last = this.#overMtu.get(address);
    if (bytes > roomBytes || (last !== undefined && bytes <= last.bytes && atMs - last.atMs < OVER_MTU_REPEAT_MS))
      return;
    this.#overMtu.put(address, { atMs, bytes }, false);
    this.#context.onLabelOverMtu?.({ atMs, peer: { address }, sizes: { bytes, labelBytes, mtu, roomBytes } });
  }

  #isTest({ to: { address } }: DatagramFlow, payload: Uint8Array): boolean {
    const family = address === TEST_ADDRESSES[4] ? 4 : address === TEST_ADDRESSES[6] ? 6 : undefined;
    return family !== undefined && this.#options.onTestDatagram(family, payload);
  }

  #refuseDirect(i: number): void {
    const { received } = this.#options;
    const { address, port } = new SocketAddress(received.memory, received.sourceAt(i));
    const where = { direction: 'inbound', transport: 'native', kind: 'packet' } as const;
    const frame = { ...where, labelState: 'none', peer: { address, port }, bytes: received.lengthOf(i) } as const;
    refuseUnread(this.#context, frame, 'not_intercepted');
  }

  #countForwarded(arrivedMs: number): void {
    const { counters, now } = this.#context;
    const seconds = Math.max(0, now() - arrivedMs) / 1_000;
    if (this.#inbound > 0) counters.forwarded('inbound', 'packet', seconds, this.#inbound);
    if (this.#outbound > 0) counters.forwarded('outbound', 'packet', seconds, this.#outbound);
    this.#inbound = 0;
    this.#outbound = 0;
  }

  /**
   * Copies the current datagram, because the next batch overwrites its memory. Returns a function that filters the copy
   * and, if the copy is allowed, forwards it.
   */
  readonly #keep = (): (() => void) => {
    const { received } = this.#options;
    const at = received.payloadAt(this.#current);
    const bytes = Buffer.from(received.memory.subarray(at, at + received.lengthOf(this.#current)));
    const flow = this.#currentFlow as DatagramFlow;
    const sender = this.#currentSender as Sender;
    const arrivedMs = this.#arrivedMs;
    return () => this.#again(flow, bytes, sender, arrivedMs);
  };

  /**
   * Filters and forwards a datagram that has waited for a peer lookup. The datagram is first copied back into the
   * receive batch's memory, which is unused between batches.
   */
  #again(flow: DatagramFlow, bytes: Buffer, sender: Sender, arrivedMs: number): void {
    const { received } = this.#options;
    const nowMs = this.#context.now();
    const at = received.payloadAt(0);
    received.memory.set(bytes, at);
    const gate = this.#gateOf(flow);
    if (!gate.pass(received.memory, at, bytes.length, flow.peer, nowMs)) return;
    this.#send(flow, gate, at, sender, nowMs);
    sender.flush();
    this.#countForwarded(arrivedMs);
  }
}

const CMSG_HEADER_BYTES = 16;
const NOWHERE = -1;

/**
 * Returns the offset of the sockaddr that holds datagram `i`'s original destination, or NOWHERE if there is none. The
 * sockaddr is in a control message (cmsghdr: len u64, level i32, type i32).
 */
function destinationOf(received: ReceiveBatch, i: number): number {
  const { words } = received;
  const at = received.controlAt(i);
  const bytes = Math.min(received.controlLength(i), CONTROL_BYTES);
  let offset = 0;
  while (offset + CMSG_HEADER_BYTES <= bytes) {
    const word = (at + offset) >> 2;
    const length = words[word] as number;
    const level = words[word + 2];
    const type = words[word + 3];
    if ((level === SOL_IP && type === IP_RECVORIGDSTADDR) || (level === SOL_IPV6 && type === IPV6_RECVORIGDSTADDR)) {
      return isIpAddress(words, word + CMSG_HEADER_BYTES / 4) ? at + offset + CMSG_HEADER_BYTES : NOWHERE;
    }
    if (length < CMSG_HEADER_BYTES) return NOWHERE;
    offset += (length + 7) & ~7;
  }
  return NOWHERE;
}

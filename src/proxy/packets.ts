/**
 * Handles one packet in the same way on every data path: reads its label, evaluates it, scans it for exploits (the
 * shield), and determines what to send. It works in place, so a packet that passes unchanged is never copied.
 */

import { createQuarantine, NO_QUARANTINE_RULES } from '../core/gossip/merge/quarantine.ts';
import { FOR_MEMBERS_ONLY, type PacketPart, quarantinePacket } from '../core/gossip/merge/quarantine-messages.ts';
import { isSkipped } from '../core/gossip/read-gossip.ts';
import { appSealForm, type Direction, type FrameState, labelStateOf, wireSealForm } from '../core/policy/decide.ts';
import type { ShieldReason } from '../core/policy/reason.ts';
import { exploitInLargePacket, exploitInPacket, type MayReach } from '../core/policy/shield.ts';
import { formatAddress } from '../core/protocol/address.ts';
import {
  hasCiphertextShape,
  type Keyring,
  looksEncrypted,
  namesFields,
  type OpenedFrame,
  openSealedPacketInSteps,
  sealPacketInSteps,
} from '../core/protocol/encryption.ts';
import { encodeLabelHeader, peekPacketLabel, sameBytes } from '../core/protocol/label.ts';
import { LABEL_HEADER_BYTES } from '../core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../core/protocol/message-type.ts';
import { isFencePing, type Message } from '../core/protocol/messages.ts';
import { type DecodedPacket, decodePacketInSteps, peekMessageType } from '../core/protocol/packet.ts';
import type { Transport } from '../core/protocol/stream-header.ts';
import { finish, type Work } from '../core/protocol/work.ts';
import { mayBeSealed, notePacketOfApp, noteSealOfMember } from './app.ts';
import type { FenceContext } from './contract.ts';
import {
  CachedPeer,
  decideFrame,
  headerToAdd,
  isAboutPeer,
  isSealedLabel,
  type Keep,
  labelStateAt,
  ownLabelOf,
  type Ruling,
  RulingCache,
  recordRuling,
  resealsForWire,
  type SeenFrame,
  sealLabelsOf,
  unclearPeerOf,
  viewOf,
} from './judge.ts';
import { keyForPeer, needsAppSeal, noteSealOfPeer } from './peer-seals.ts';

const NO_BYTES = new Uint8Array(0);

/**
 * Filters one fence's packets in one direction. Each thread has its own PacketGate. The fields describe the last
 * packet, and are valid until the next call of `pass`. Datagrams and Alertmanager's frames are limited to 128 KiB, so
 * each is processed at once.
 */
export interface PacketGate {
  /** The label header to be sent before the body if `prefixed` is set. */
  readonly header: Uint8Array;
  /** The location of the body to send: in the packet's own memory, or in a new buffer if the body was modified. */
  readonly memory: Uint8Array;
  readonly at: number;
  readonly length: number;
  /** Whether `header` goes before the body. */
  readonly prefixed: boolean;
  /**
   * Evaluates the packet of `length` bytes at offset `at` of `memory`. Also counts the packet, and updates what the
   * fence remembers about the peer. Returns true if the caller should send the bytes that the fields above describe.
   * Returns false if the packet is queued or dropped. A drop is counted with its reason.
   *
   * A packet can be queued only if the caller provides `keep`. When `pass` queues a packet, it calls `keep` and records
   * nothing yet. `keep` must return a retry function, which calls `pass` again with a copy of the packet and without
   * `keep`. The retry function is called once, or twice for a datagram that is sent in two parts.
   *
   * `nowMs` is the time on the context's clock at which the packet's batch arrived. For a retry, it is the current
   * time. An empty packet counts as unlabelled (memberlist label.go).
   */
  pass(memory: Uint8Array, at: number, length: number, peer: CachedPeer, nowMs: number, keep?: Keep): boolean;
}

/**
 * Creates a PacketGate. `transport` is `native` for UDP. Any other transport carries the packets on a connection. If
 * `isGossip` is false, the gate submits only two kinds of packet for inspection: those that it rejects and, at
 * `observe`, those that `accept` would reject.
 */
export function createPacketGate(
  context: FenceContext,
  direction: Direction,
  transport: Transport,
  { isGossip = true } = {},
): PacketGate {
  return new Gate(context, direction, transport, isGossip);
}

/**
 * Returns the packet that `pass` last allowed, as one buffer. The buffer is a copy if a label header is prepended, and
 * a view otherwise.
 */
export function passedPacket({ header, memory, at, length, prefixed }: PacketGate): Uint8Array {
  const body = length === memory.length ? memory : memory.subarray(at, at + length);
  return prefixed ? Buffer.concat([header, body]) : body;
}

/** The gate itself serves as the SeenFrame of its current packet, which saves an allocation for each packet. */
class Gate implements PacketGate, SeenFrame {
  memory: Uint8Array = NO_BYTES;
  at = 0;
  length = 0;
  prefixed = false;

  readonly direction: Direction;
  readonly transport: Transport;
  readonly kind = 'packet';
  readonly handshake: boolean;
  readonly rulings = new RulingCache();
  state: FrameState = 'none';
  peer: CachedPeer = NOBODY;
  bytes = 0;

  readonly #context: FenceContext;
  readonly #payload: PacketPayload;
  readonly #ringHeader: Uint8Array;
  readonly #isGossip: boolean;
  /** The current packet's buffer and offset, and the offset of its body (after the label). */
  #packet: Uint8Array = NO_BYTES;
  #packetAt = 0;
  #bodyAt = 0;
  /**
   * Set while a queued packet is processed again, after the lookup of its peer. `isRest` means that the packet was
   * split: its urgent messages have been sent already, and only its broadcasts remain.
   */
  #resumed: { readonly again: () => void; readonly isRest: boolean } | undefined;

  constructor(context: FenceContext, direction: Direction, transport: Transport, isGossip: boolean) {
    this.#context = context;
    this.#isGossip = isGossip;
    this.direction = direction;
    this.transport = transport;
    this.handshake = transport !== 'native';
    this.#payload = new PacketPayload(context, { direction, transport });
    this.#ringHeader = encodeLabelHeader(context.label);
  }

  get header(): Uint8Array {
    return headerToAdd(this.#context, this.direction, this.#ringHeader);
  }

  pass(memory: Uint8Array, at: number, length: number, peer: CachedPeer, nowMs: number, keep?: Keep): boolean {
    const context = this.#context;
    const payload = this.#payload;
    this.peer = peer;
    this.bytes = length;
    if (keep !== undefined && context.starting() && this.#waits(keep)) return false;
    this.#readLabel(memory, at, at + length);
    if (this.#isSealed(at + length)) this.state = 'sealed';
    payload.take(memory, this.#bodyAt, at + length, peer);
    const view = viewOf(context, this, peer, nowMs);
    const ruling = decideFrame(context, this, view);
    const { decision } = ruling;
    const rejected = decision.verdict === 'reject';
    if (this.#resumed?.isRest) {
      const mayLeave = !rejected && !context.pendingFrames.isUnanswered(peer.address);
      return mayLeave && payload.keepOnlyBroadcasts() && this.#send(ruling);
    }
    const asksFirst = !rejected && this.direction === 'outbound' && this.#asksFirst(ruling, nowMs);
    if (keep !== undefined && (asksFirst || isAboutPeer(decision.reason)) && this.#waits(keep, asksFirst)) return false;
    if (asksFirst && !this.#leavesWithoutWaiting(nowMs, keep)) return false;
    recordRuling(context, this, peer, view, ruling, nowMs, length);
    if (this.#isWorthInspecting(ruling, nowMs) && context.payload.room(rejected, at + length - this.#bodyAt)) {
      this.#inspect(rejected, nowMs);
    }
    return !rejected && this.#send(ruling);
  }

  get label(): Uint8Array {
    if (this.#bodyAt === this.#packetAt) return NO_BYTES;
    if (this.state === 'own') return ownLabelOf(this.#context, this.direction);
    return this.#packet.subarray(this.#packetAt + LABEL_HEADER_BYTES, this.#bodyAt);
  }

  findExploit(): ShieldReason | undefined {
    return this.#payload.findExploit();
  }

  isProbe(): boolean {
    return this.#payload.isProbe();
  }

  mayReachNewOwner(): boolean {
    return this.direction === 'outbound' && this.#payload.stripBroadcasts();
  }

  #readLabel(memory: Uint8Array, at: number, end: number): void {
    this.#packet = memory;
    this.#packetAt = at;
    if (at >= end || memory[at] !== MESSAGE_TYPE.hasLabel) {
      this.state = 'none';
      this.#bodyAt = at;
      return;
    }
    const header = (this.direction === 'outbound' && this.#context.snapshot().app?.header) || this.#ringHeader;
    const bodyAt = at + header.length;
    let isOwn = bodyAt <= end && (bodyAt === end || memory[bodyAt] !== MESSAGE_TYPE.hasLabel);
    for (let i = 1; isOwn && i < header.length; i++) isOwn = memory[at + i] === header[i];
    if (isOwn) {
      this.state = 'own';
      this.#bodyAt = bodyAt;
      return;
    }
    const peeked = peekPacketLabel(memory.subarray(at, end));
    this.state = peeked.ok ? labelStateAt(this.#context, this.direction, peeked.value.label) : peeked.reason;
    this.#bodyAt = peeked.ok ? at + peeked.value.bodyAt : at;
  }

  #isSealed(end: number): boolean {
    const bodyAt = this.#bodyAt;
    if (bodyAt === this.#packetAt || !hasCiphertextShape(this.#packet[bodyAt], end - bodyAt)) return false;
    const label = this.#packet.subarray(this.#packetAt + LABEL_HEADER_BYTES, bodyAt);
    return isSealedLabel(this.#context, this.direction, label) && looksEncrypted(this.#packet.subarray(bodyAt, end));
  }

  /** Whether an allowed packet needs a presence check (pending-frames.ts) before it is sent. */
  #asksFirst({ isObserved }: Ruling, nowMs: number): boolean {
    return (
      !isObserved &&
      this.#context.admission().asksMembers &&
      this.peer.needsCheck(nowMs) &&
      this.#payload.hasBroadcasts()
    );
  }

  /**
   * Handles a packet that cannot wait for the presence check any longer. Returns whether to send anything now.
   *
   * The whole packet is normally sent. But if the member has not answered the last check yet:
   * - An urgent packet is reduced to the messages that failure detection needs (VITAL).
   * - Any other packet is dropped.
   *
   * The broadcasts that were removed from a datagram are sent once the member answers. They are worth sending late,
   * because one of them may refute a suspicion, and memberlist repeats each broadcast only a few times.
   */
  #leavesWithoutWaiting(nowMs: number, keep?: Keep): boolean {
    const { pendingFrames, counters } = this.#context;
    if (!pendingFrames.isUnanswered(this.peer.address)) this.peer.checked(nowMs);
    else if (this.#payload.isUrgent()) {
      this.#payload.stripBroadcasts();
      const again = this.handshake ? undefined : (keep?.() ?? this.#resumed?.again);
      const peer = unclearPeerOf(this.peer, this.direction, true, true);
      if (again !== undefined) pendingFrames.wait(peer, this.bytes, () => this.#resume(again, true));
    } else {
      counters.dropped('backlog_full');
      return false;
    }
    return true;
  }

  /** Queues the packet until its peer has been looked up, if possible. `mayHaveLeft` asks for a presence check. */
  #waits(keep: Keep, mayHaveLeft = false): boolean {
    let again: (() => void) | undefined;
    const isReal = this.handshake || this.peer.known(this.#context).sentTo(this.#context.now());
    const peer = unclearPeerOf(this.peer, this.direction, isReal, mayHaveLeft, mayHaveLeft && this.#payload.isUrgent());
    if (!this.#context.pendingFrames.wait(peer, this.bytes, () => again && this.#resume(again, false))) return false;
    again = keep();
    return true;
  }

  #resume(again: () => void, isRest: boolean): void {
    this.#resumed = { again, isRest };
    try {
      again();
    } finally {
      this.#resumed = undefined;
    }
  }

  /**
   * Whether to submit the current packet for inspection. A packet that the fence reports, such as a rejected one, is
   * always submitted. On some transports, inspection does not parse user messages, and notes only which cluster label
   * their sender uses. Such a message is skipped if a recently inspected packet from that sender had the same label
   * state.
   */
  #isWorthInspecting({ isReported }: Ruling, nowMs: number): boolean {
    if (!this.#isGossip) return isReported;
    const isRepeated = this.direction === 'inbound' && !isReported && this.peer.wasInspected(this.state, nowMs);
    return !isRepeated || !isSkipped(this, this.#packet, this.#bodyAt, this.#packetAt + this.bytes);
  }

  #inspect(rejected: boolean, atMs: number): void {
    const { direction, transport, state, label } = this;
    const { address, port } = this.peer;
    if (direction === 'inbound') this.peer.inspected(rejected ? undefined : state, atMs);
    const labelState = labelStateOf(state);
    const peer = { address, port };
    const source = {
      atMs,
      direction,
      transport,
      kind: 'packet',
      peer,
      labelState,
      label,
      rejected,
      answer: false,
    } as const;
    this.#context.payload.packet(source, this.#packet, this.#bodyAt, this.#packetAt + this.bytes);
  }

  /** Sets the fields that describe what to send for an allowed packet. Returns false if nothing is left to send. */
  #send({ decision: { rewrite }, isObserved }: Ruling): boolean {
    const payload = this.#payload;
    const labelled = rewrite === 'add' || (rewrite === 'keep' && this.#bodyAt > this.#packetAt);
    if (!isObserved && payload.mayChange()) {
      const kept = finish(payload.rewrite(labelled));
      if (kept === undefined) return false;
      if (kept !== payload.body()) {
        this.memory = kept;
        this.at = 0;
        this.length = kept.length;
        this.prefixed = labelled;
        return true;
      }
    }
    const isWhole = isObserved || rewrite === 'keep';
    this.memory = this.#packet;
    this.at = isWhole ? this.#packetAt : this.#bodyAt;
    this.length = this.bytes - (this.at - this.#packetAt);
    this.prefixed = labelled && !isWhole;
    return true;
  }
}

const NOBODY = new CachedPeer('', 0);
/** Probes and their responses. */
const PROBES: ReadonlySet<Message['type']> = new Set(['ping', 'ackResp', 'nackResp']);
const PROBE_CODES: ReadonlySet<number | undefined> = new Set([...PROBES].map((type) => MESSAGE_TYPE[type]));
/** The messages that memberlist's failure detection needs: probes, their responses, and suspect and dead messages. */
const VITAL: ReadonlySet<Message['type']> = new Set([...PROBES, 'suspect', 'dead']);
const NOBODY_FOREIGN = createQuarantine(NO_QUARANTINE_RULES);

/**
 * In this file, "broadcasts" are alive messages, user messages and indirect pings. None of these may reach a pod that
 * has taken over a member's address (FOR_MEMBERS_ONLY).
 */
function isBroadcast({ type }: Message): boolean {
  return FOR_MEMBERS_ONLY.has(MESSAGE_TYPE[type]);
}

/**
 * Whether a message may be sent ahead of queued broadcasts. A member's own leave message must not overtake the member's
 * earlier broadcasts. Otherwise serf would conclude that the member has failed.
 */
function mayOvertakeBroadcasts(message: Message): boolean {
  return VITAL.has(message.type) && !(message.type === 'dead' && message.From === message.Node);
}

interface PacketChannel {
  readonly direction: Direction;
  readonly transport: Transport;
}

/** Decrypts, scans and rewrites the payload of one packet at a time. */
export class PacketPayload {
  readonly #context: FenceContext;
  readonly #channel: PacketChannel;
  #memory: Uint8Array = NO_BYTES;
  #at = 0;
  #end = 0;
  #peer: CachedPeer = NOBODY;
  #body: Uint8Array | undefined;
  /**
   * The keyring that decrypted `#opened`. It is kept because the key files may change before the packet is
   * re-encrypted.
   */
  #keyring: Keyring | undefined;
  #opened: OpenedFrame | undefined;
  #tried = false;
  #walked: DecodedPacket | undefined;
  #part: PacketPart = 'all';

  constructor(context: FenceContext, channel: PacketChannel) {
    this.#context = context;
    this.#channel = channel;
  }

  /**
   * Switches to the next packet, which is to or from `peer`. Its payload is the range from `at` to `end` of `memory`,
   * and is never modified.
   */
  take(memory: Uint8Array, at: number, end: number, peer: CachedPeer): void {
    this.#memory = memory;
    this.#at = at;
    this.#end = end;
    this.#peer = peer;
    this.#body = undefined;
    this.#keyring = undefined;
    this.#opened = undefined;
    this.#tried = false;
    this.#walked = undefined;
    this.#part = 'all';
    if (this.#channel.direction === 'outbound') notePacketOfApp(this.#context, memory, at, end);
  }

  /** Returns a view of the packet after its label. */
  body(): Uint8Array {
    this.#body ??= this.#memory.subarray(this.#at, this.#end);
    return this.#body;
  }

  /** Finds an exploit in the payload that would crash or exhaust the app. The app's own packets are not scanned. */
  findExploit(): ShieldReason | undefined {
    if (this.#channel.direction === 'outbound') return undefined;
    if (this.#mustOpen() && finish(this.#open()) === 'exploit') return 'shield_empty_plaintext';
    const datagram = this.#channel.transport === 'native';
    if (this.#opened !== undefined) return exploitInPacket(this.#opened.plain, this.#mayReach, datagram);
    return this.#unlessCiphertext(exploitInPacket(this.#memory, this.#mayReach, datagram, this.#at, this.#end));
  }

  /** The same for a dskit packet, which may be large. A datagram does without, because a generator is an allocation. */
  *findExploitInSteps(): Work<ShieldReason | undefined> {
    if (this.#channel.direction === 'outbound') return undefined;
    if (this.#mustOpen() && (yield* this.#open()) === 'exploit') return 'shield_empty_plaintext';
    return this.#unlessCiphertext(yield* exploitInLargePacket(this.#opened?.plain ?? this.body(), this.#mayReach));
  }

  #unlessCiphertext(exploit: ShieldReason | undefined): ShieldReason | undefined {
    if (exploit === undefined || !this.#isCiphertext()) return exploit;
    // The payload is probably ciphertext. By chance, ciphertext can decode as a list that contains an address. It then
    // looks like a reflection exploit, which makes the app send to a third party. Ciphertext never contains a field
    // name such as Target, so report that exploit only if the payload has field names.
    return exploit === 'shield_reflection' && namesFields(this.body()) ? exploit : undefined;
  }

  /**
   * Whether the payload is encrypted with a key that the fence does not have. Ciphertext sometimes happens to decode as
   * a ping, and no rule may treat it as a real ping.
   */
  #isCiphertext(): boolean {
    return this.#opened === undefined && mayBeSealed(this.#context, this.body());
  }

  /** Whether the packet is a fence's own ping. An encrypted one is recognised only once it is decrypted. */
  isProbe(): boolean {
    const opened = this.#opened;
    return opened === undefined ? isFencePing(this.#memory, this.#at, this.#end) : isFencePing(opened.plain);
  }

  /** Whether the app's packet carries broadcasts. A packet that cannot be decoded is assumed to carry some. */
  hasBroadcasts(): boolean {
    if (this.#part === 'vital' || this.#isSingleProbe()) return false;
    const { messages, failures } = this.#walk();
    return failures.length > 0 || !messages.every(mayOvertakeBroadcasts);
  }

  /**
   * In a quiet ring, nearly every packet is a single probe, and decoding it would delay the probe. The first byte of
   * ciphertext can equal a probe's type, so a packet that could be ciphertext is always decoded.
   */
  #isSingleProbe(): boolean {
    if (hasCiphertextShape(this.#memory[this.#at], this.#end - this.#at)) return false;
    return PROBE_CODES.has(peekMessageType(this.#memory, this.#at, this.#end));
  }

  /**
   * Whether to split the packet. Broadcasts must wait while the fence checks that the member is still at its address. A
   * split lets the failure detection messages leave without that wait. Over TCP, a split loses the broadcasts, so a TCP
   * packet is split only if it contains probes.
   */
  isUrgent(): boolean {
    const { messages, failures } = this.#walk();
    const urgent = this.#channel.transport === 'native' ? VITAL : PROBES;
    if (failures.length > 0 || !messages.some(({ type }) => urgent.has(type))) return false;
    return messages.every((message) => mayOvertakeBroadcasts(message) || isBroadcast(message));
  }

  /**
   * Strips the broadcasts from an outgoing packet, for when the member may have left the destination address. The
   * remaining messages (VITAL) are safe to send. They do no harm if the address was reassigned, and the member needs
   * them if it is still there. Returns false if nothing would be left, or if the packet has messages that cannot be
   * decoded or classified.
   */
  stripBroadcasts(): boolean {
    const { messages, failures } = this.#walk();
    if (failures.length > 0 || !messages.every((message) => VITAL.has(message.type) || isBroadcast(message)))
      return false;
    if (messages.some(isBroadcast)) this.#part = 'vital';
    return messages.some(({ type }) => VITAL.has(type));
  }

  /**
   * Keeps only the packet's broadcasts. This prepares the second part of a split packet, whose urgent messages were
   * sent earlier. Returns false if there is nothing to send, because `stripBroadcasts` has already removed the
   * broadcasts. That happens if the member has left the destination address.
   */
  keepOnlyBroadcasts(): boolean {
    if (this.#part === 'vital') return false;
    this.#part = 'broadcasts';
    return true;
  }

  /** Decodes the messages, which the methods about broadcasts otherwise do at once. */
  *decode(): Work<DecodedPacket> {
    if (this.#mustOpen()) yield* this.#open();
    this.#walked = yield* decodePacketInSteps(this.#opened?.plain ?? this.body());
    return this.#walked;
  }

  #walk(): DecodedPacket {
    return this.#walked ?? finish(this.decode());
  }

  /** Whether `rewrite` may change the body. */
  mayChange(): boolean {
    const { payload } = this.#context;
    if (payload.quarantine() !== undefined || this.#part !== 'all') return true;
    return payload.keyring() !== undefined && (this.#channel.direction === 'inbound' || resealsForWire(this.#context));
  }

  /**
   * Returns the payload to send for an allowed packet at `accept` or higher. The result is the same buffer if
   * nothing changed. The result is undefined if quarantine removed everything. The fence must not send an empty packet,
   * because that crashes older versions of memberlist. `labelled` is true if a label header will precede the payload.
   */
  *rewrite(labelled: boolean): Work<Uint8Array | undefined> {
    if (!this.mayChange()) return this.body();
    const { payload, snapshot } = this.#context;
    const { direction } = this.#channel;
    const quarantine = payload.quarantine() ?? (this.#part === 'all' ? undefined : NOBODY_FOREIGN);
    if (this.#mustOpen()) yield* this.#open();
    if (this.#isCiphertext()) return this.body();
    const opened = this.#opened;
    const plain = opened?.plain ?? this.body();
    let kept = plain;
    if (quarantine !== undefined) {
      const way = { ...this.#channel, answer: false };
      const { packet, stripped, dropped } = yield* quarantinePacket(plain, quarantine, way, this.#part);
      this.#context.counters.quarantined(stripped, dropped);
      if (packet === undefined) return undefined;
      kept = packet;
    }
    if (opened === undefined || this.#keyring === undefined) return kept;
    const toApp = direction === 'inbound';
    const { address } = this.#peer;
    const seal = { keyring: this.#keyring, ...opened };
    if (toApp) noteSealOfPeer(this.#context, address, seal);
    else noteSealOfMember(seal);
    const keepsSeal = !toApp && needsAppSeal(this.#context, address);
    const wanted = toApp ? appSealForm(snapshot().settings, labelled) : wireSealForm(labelled);
    const form = toApp || (payload.reseal() && !keepsSeal) ? wanted : opened.form;
    const { label, releaseLabel } = sealLabelsOf(this.#context, toApp, keepsSeal);
    if (kept === plain && form === opened.form && (form === 'empty' || label === releaseLabel)) return this.body();
    this.#context.counters.resealed(direction, 'packet');
    const aad = form === 'label' ? releaseLabel : NO_BYTES;
    const key = toApp ? opened.key : keyForPeer(this.#context, address, seal);
    return yield* sealPacketInSteps(this.#keyring, kept, aad, opened.version, key);
  }

  /** Whether there are keys, and the payload has not been decrypted yet. Returns true at most once for each packet. */
  #mustOpen(): boolean {
    if (this.#tried) return false;
    this.#tried = true;
    this.#keyring = this.#context.payload.keyring();
    return this.#keyring !== undefined;
  }

  /** Decrypts the payload. Returns `exploit` if someone with a key crafted it to crash the app on decryption. */
  *#open(): Work<'exploit' | undefined> {
    // memberlist authenticates the cluster label as AES-GCM associated data. Try to decrypt with the label even if the
    // packet has no label header. The sender may have encrypted with the label, and a fence without keys may then have
    // stripped the header.
    const { label, releaseLabel } = sealLabelsOf(this.#context, this.#channel.direction === 'inbound');
    const opened = yield* openSealedPacketInSteps(this.#keyring as Keyring, this.body(), label, releaseLabel);
    const { counters } = this.#context;
    if (opened.ok) {
      this.#opened = opened.value;
      counters.sealed(this.#channel.direction, 'packet', opened.value.form);
    } else if (opened.reason === 'padding' || opened.reason === 'plaintext_empty') return 'exploit';
    else if (looksEncrypted(this.body())) counters.sealed(this.#channel.direction, 'packet', 'no_key');
    return undefined;
  }

  /**
   * Whether an inbound packet may make the app send a response or a probe to this address. These addresses are allowed:
   * - The packet's source.
   * - A peer that is on the allowlist or has sent the ring's cluster label.
   * - For a probe only, an address that the app recently sent to. When a member has just died, the other members ask
   *   the app to probe it, and DNS may no longer list it.
   */
  readonly #mayReach: MayReach = (address, port) => {
    const from = this.#peer.bytes;
    if (from !== undefined && sameBytes(from, address)) return true;
    const { admission, peers, now } = this.#context;
    if (admission().admits(formatAddress(address)) || peers.recall(address, now()).proven) return true;
    return port > 0 && peers.sentTo(address, port, now());
  };
}

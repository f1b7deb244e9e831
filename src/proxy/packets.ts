/**
 * Handles one packet, in the same way on every path: reads its label, has it judged and scanned by the shield, and works out what to send.
 * It works on the bytes in place, so nothing is copied for a packet that passes unchanged.
 */

import { createQuarantine, NO_QUARANTINE_RULES } from '../core/gossip/merge/quarantine.ts';
import { FOR_MEMBERS_ONLY, type PacketPart, quarantinePacket } from '../core/gossip/merge/quarantine-messages.ts';
import { isSkipped } from '../core/gossip/read-gossip.ts';
import { appSealForm, type Direction, type FrameState, labelStateOf, wireSealForm } from '../core/policy/decide.ts';
import type { ShieldReason } from '../core/policy/reason.ts';
import { exploitInPacket, type MayReach } from '../core/policy/shield.ts';
import { formatAddress } from '../core/protocol/address.ts';
import {
  type Keyring,
  looksEncrypted,
  namesFields,
  type OpenedFrame,
  openSealedPacket,
  sealPacket,
} from '../core/protocol/encryption.ts';
import { encodeLabelHeader, peekPacketLabel, sameBytes } from '../core/protocol/label.ts';
import { LABEL_HEADER_BYTES } from '../core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../core/protocol/message-type.ts';
import { isFencePing, type Message } from '../core/protocol/messages.ts';
import { decodePacket } from '../core/protocol/packet.ts';
import type { Transport } from '../core/protocol/stream-header.ts';
import { mayBeSealed, notePacketOfApp } from './app.ts';
import type { FenceContext } from './contract.ts';
import {
  CachedPeer,
  decideFrame,
  headerToAdd,
  isAboutPeer,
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

const NO_BYTES = new Uint8Array(0);

/** The gate for one direction of one fence in one thread. Its fields describe the last packet, and are valid until the next one. */
export interface PacketGate {
  /** The label header to be sent before the body if `prefixed` is set. */
  readonly header: Uint8Array;
  /** Where the body to send is: the packet's own memory, or a new buffer where something in it had to change. */
  readonly memory: Uint8Array;
  readonly at: number;
  readonly length: number;
  /** Whether `header` goes before the body. */
  readonly prefixed: boolean;
  /**
   * Judges the packet of `length` bytes at `at` of `memory`, counts it and learns from it. Returns true if the bytes that the fields above
   * describe are to be sent. Returns false if the packet is dropped, which is counted with its reason, or if it waits.
   *
   * A packet can wait only if `keep` is given. Then `keep` is called, and nothing is counted or learned yet. The function that it returns
   * must pass a copy of the packet again, without `keep`. It is called once, or twice for a datagram that leaves in two parts.
   *
   * `nowMs` is the time on the context's clock at which the packet's batch arrived, or the current time for a packet that waited. An empty
   * packet counts as unlabelled (memberlist label.go).
   */
  pass(memory: Uint8Array, at: number, length: number, peer: CachedPeer, nowMs: number, keep?: Keep): boolean;
}

/** `transport` is what carries the packets: `native` is UDP, and anything else is a connection. Without `isGossip`, inspection gets only the packets that are reported. */
export function createPacketGate(
  context: FenceContext,
  direction: Direction,
  transport: Transport,
  { isGossip = true } = {},
): PacketGate {
  return new Gate(context, direction, transport, isGossip);
}

/** Returns the bytes to send for a gate's last packet in one piece: a view if no header goes before the body, otherwise a new buffer. */
export function passedPacket({ header, memory, at, length, prefixed }: PacketGate): Uint8Array {
  const body = length === memory.length ? memory : memory.subarray(at, at + length);
  return prefixed ? Buffer.concat([header, body]) : body;
}

/** The gate is also the frame that is judged: one object for all packets, so that judging a packet allocates nothing. */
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
  /** Where the current packet is, and where its body begins, after the label. */
  #packet: Uint8Array = NO_BYTES;
  #packetAt = 0;
  #bodyAt = 0;
  /** Set while a packet that has waited is passed again. `isRest`: only its broadcasts have yet to leave. */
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

  /** The label that the current packet carries. */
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

  /** Finds the label, and sets `state` by it. */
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

  /** Whether a packet that passes carries broadcasts, and it must first be checked that the member still has the destination address. */
  #asksFirst({ isObserved }: Ruling, nowMs: number): boolean {
    return (
      !isObserved &&
      this.#context.admission().asksMembers &&
      this.peer.needsCheck(nowMs) &&
      this.#payload.hasBroadcasts()
    );
  }

  /**
   * Whether to send a packet with broadcasts that cannot wait any longer. While the check of its member is unanswered, only its vital
   * messages are sent. A datagram's broadcasts follow after the answer, because one of them may refute a suspicion, and memberlist repeats
   * each only a few times.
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

  /** Makes the packet wait for an answer about its peer, and returns whether it does. `mayHaveLeft` is as in UnclearPeer. */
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
   * Whether to give the current packet to inspection. A message that inspection does not read only shows its sender's label state, and one
   * such packet now and then is enough for that. A reported packet, which includes every rejected one, is always given to it.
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

  /** Sets the fields that describe what to send of a packet that passes. Returns false when nothing is left of it. */
  #send({ decision: { rewrite }, isObserved }: Ruling): boolean {
    const payload = this.#payload;
    const labelled = rewrite === 'add' || (rewrite === 'keep' && this.state === 'own');
    if (!isObserved && payload.mayChange()) {
      const kept = payload.rewrite(labelled);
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
/** Probes and their answers. */
const PROBES: ReadonlySet<Message['type']> = new Set(['ping', 'ackResp', 'nackResp']);
/** The messages that memberlist's failure detection needs: probes, their answers, and suspect and dead messages. */
const VITAL: ReadonlySet<Message['type']> = new Set([...PROBES, 'suspect', 'dead']);
const NOBODY_FOREIGN = createQuarantine(NO_QUARANTINE_RULES);

/** Broadcasts, here, are alive and user messages. Indirect pings are treated like them (FOR_MEMBERS_ONLY). */
function isBroadcast({ type }: Message): boolean {
  return FOR_MEMBERS_ONLY.has(MESSAGE_TYPE[type]);
}

/**
 * Whether a message may be sent ahead of broadcasts that wait. A member's own leave message must not overtake its earlier broadcasts, or
 * serf would consider the member failed.
 */
function mayOvertakeBroadcasts(message: Message): boolean {
  return VITAL.has(message.type) && !(message.type === 'dead' && message.From === message.Node);
}

/** What all packets of one direction have in common. */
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
  /** The keyring that decrypted `#opened`. It is kept because the key files may change before the packet is encrypted again. */
  #keyring: Keyring | undefined;
  #opened: OpenedFrame | undefined;
  #tried = false;
  #walked: ReturnType<typeof decodePacket> | undefined;
  #part: PacketPart = 'all';

  constructor(context: FenceContext, channel: PacketChannel) {
    this.#context = context;
    this.#channel = channel;
  }

  /** Switches to the next packet, which is to or from `peer`. Its payload is from `at` to `end` of `memory`, and is never modified. */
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

  /** The packet after its label: a view. */
  body(): Uint8Array {
    this.#body ??= this.#memory.subarray(this.#at, this.#end);
    return this.#body;
  }

  /** Finds an exploit in the payload that would crash or exhaust the app. The app's own packets are not scanned. */
  findExploit(): ShieldReason | undefined {
    if (this.#channel.direction === 'outbound') return undefined;
    if (this.#open() === 'exploit') return 'shield_empty_plaintext';
    const datagram = this.#channel.transport === 'native';
    if (this.#opened !== undefined) return exploitInPacket(this.#opened.plain, this.#mayReach, datagram);
    const exploit = exploitInPacket(this.#memory, this.#mayReach, datagram, this.#at, this.#end);
    if (exploit === undefined || !this.#isCiphertext()) return exploit;
    // Random ciphertext can decode as a list with an address in it, but it never spells a field name such as Target.
    return exploit === 'shield_reflection' && namesFields(this.body()) ? exploit : undefined;
  }

  /**
   * Whether the payload is encrypted with a key that the fence does not have. Its random bytes sometimes decode as a ping, and no rule may
   * act on that.
   */
  #isCiphertext(): boolean {
    return this.#opened === undefined && mayBeSealed(this.#context, this.body());
  }

  /** Whether the packet is a fence's own ping. An encrypted ping is recognised only if the packet was decrypted before. */
  isProbe(): boolean {
    const opened = this.#opened;
    return opened === undefined ? isFencePing(this.#memory, this.#at, this.#end) : isFencePing(opened.plain);
  }

  /** Whether the packet carries broadcasts, or may because it cannot be decoded. */
  hasBroadcasts(): boolean {
    if (this.#part === 'vital') return false;
    const { messages, failures } = this.#walk();
    return failures.length > 0 || !messages.every(mayOvertakeBroadcasts);
  }

  /** Whether the packet has messages that are sent ahead of its broadcasts. On a connection that costs the broadcasts, which only a probe is worth. */
  isUrgent(): boolean {
    const { messages, failures } = this.#walk();
    const urgent = this.#channel.transport === 'native' ? VITAL : PROBES;
    if (failures.length > 0 || !messages.some(({ type }) => urgent.has(type))) return false;
    return messages.every((message) => mayOvertakeBroadcasts(message) || isBroadcast(message));
  }

  /**
   * Strips the broadcasts from what is sent. The rest is safe for a new owner of the address, and a member of ours that is merely slow
   * needs it. Returns false if nothing would be left, or the packet has messages that cannot be decoded or classified.
   */
  stripBroadcasts(): boolean {
    const { messages, failures } = this.#walk();
    if (failures.length > 0 || !messages.every((message) => VITAL.has(message.type) || isBroadcast(message)))
      return false;
    if (messages.some(isBroadcast)) this.#part = 'vital';
    return messages.some(({ type }) => VITAL.has(type));
  }

  /** Strips all but the broadcasts. Returns false if those were stripped already, because the address has a new owner. */
  keepOnlyBroadcasts(): boolean {
    if (this.#part === 'vital') return false;
    this.#part = 'broadcasts';
    return true;
  }

  #walk(): ReturnType<typeof decodePacket> {
    this.#open();
    this.#walked ??= decodePacket(this.#opened?.plain ?? this.body());
    return this.#walked;
  }

  /** Whether `rewrite` may change the body: there are keys, quarantine is on, or only a part is to be sent. */
  mayChange(): boolean {
    const { payload } = this.#context;
    if (payload.quarantine() !== undefined || this.#part !== 'all') return true;
    return payload.keyring() !== undefined && (this.#channel.direction === 'inbound' || resealsForWire(this.#context));
  }

  /**
   * Returns the payload to send for a packet that passes, from `accept` on. It is the same memory if nothing had to change. It is undefined
   * if quarantine left nothing: an empty packet must not be sent, because it crashes older members. `labelled` says whether a label header
   * goes before it.
   */
  rewrite(labelled: boolean): Uint8Array | undefined {
    if (!this.mayChange()) return this.body();
    const { payload, snapshot } = this.#context;
    const { direction } = this.#channel;
    const quarantine = payload.quarantine() ?? (this.#part === 'all' ? undefined : NOBODY_FOREIGN);
    const reseals = direction === 'inbound' || payload.reseal();
    this.#open();
    if (this.#isCiphertext()) return this.body();
    const opened = this.#opened;
    const plain = opened?.plain ?? this.body();
    let kept = plain;
    if (quarantine !== undefined) {
      const way = { ...this.#channel, answer: false };
      const { packet, stripped, dropped } = quarantinePacket(plain, quarantine, way, this.#part);
      this.#context.counters.quarantined(stripped, dropped);
      if (packet === undefined) return undefined;
      kept = packet;
    }
    if (opened === undefined || this.#keyring === undefined) return kept;
    const wanted = direction === 'inbound' ? appSealForm(snapshot().settings, labelled) : wireSealForm(labelled);
    const form = reseals ? wanted : opened.form;
    const { label, releaseLabel } = sealLabelsOf(this.#context, direction === 'inbound');
    if (kept === plain && form === opened.form && (form === 'empty' || label === releaseLabel)) return this.body();
    this.#context.counters.resealed(direction, 'packet');
    const aad = form === 'label' ? releaseLabel : NO_BYTES;
    return sealPacket(this.#keyring, kept, aad, opened.version, opened.key);
  }

  /** Decrypts the payload once, if there are keys. Returns `exploit` if a holder of a key crafted it to crash the app on decryption. */
  #open(): 'exploit' | undefined {
    if (this.#tried) return undefined;
    this.#tried = true;
    this.#keyring = this.#context.payload.keyring();
    if (this.#keyring === undefined) return undefined;
    // Try the label as associated data even without a header: a fence without keys may have stripped it from a native member's packet.
    const { label, releaseLabel } = sealLabelsOf(this.#context, this.#channel.direction === 'inbound');
    const opened = openSealedPacket(this.#keyring, this.body(), label, releaseLabel);
    const { counters } = this.#context;
    if (opened.ok) {
      this.#opened = opened.value;
      counters.sealed(this.#channel.direction, 'packet', opened.value.form);
    } else if (opened.reason === 'padding' || opened.reason === 'plaintext_empty') return 'exploit';
    else if (looksEncrypted(this.body())) counters.sealed(this.#channel.direction, 'packet', 'no_key');
    return undefined;
  }

  /**
   * The addresses that a packet may make the app send an answer or a probe to: the packet's source, and every peer that the app's own
   * frames may go to. A probe may also go to a member that the app lately sent to, because other members ask for indirect probes when it
   * has died, and by then DNS may have dropped it.
   */
  readonly #mayReach: MayReach = (address, port) => {
    const from = this.#peer.bytes;
    if (from !== undefined && sameBytes(from, address)) return true;
    const { admission, peers, now } = this.#context;
    if (admission().admits(formatAddress(address)) || peers.recall(address, now()).proven) return true;
    return port > 0 && peers.sentTo(address, port, now());
  };
}

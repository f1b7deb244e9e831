/**
 * One packet through the core, the same on every path: label, verdict, shield, and what is sent of it. Works on bytes where they are;
 * for a packet that passes unchanged nothing is copied.
 */

import { createQuarantine, NO_QUARANTINE_RULES } from '../gossip/merge/quarantine.ts';
import { FOR_MEMBERS_ONLY, quarantinePacket } from '../gossip/merge/quarantine-messages.ts';
import { isSkipped } from '../gossip/read-gossip.ts';
import { appSealForm, type Direction, type FrameState, labelStateOf, wireSealForm } from '../policy/decide.ts';
import type { ShieldReason } from '../policy/reason.ts';
import { exploitInPacket, type MayReach } from '../policy/shield.ts';
import { formatAddress } from '../protocol/address.ts';
import {
  type Keyring,
  looksEncrypted,
  namesFields,
  type OpenedFrame,
  openSealedPacket,
  sealPacket,
} from '../protocol/encryption.ts';
import { encodeLabelHeader, peekPacketLabel, sameBytes } from '../protocol/label.ts';
import { LABEL_HEADER_BYTES } from '../protocol/limits.ts';
import { MESSAGE_TYPE } from '../protocol/message-type.ts';
import { isFencePing, type Message } from '../protocol/messages.ts';
import { decodePacket } from '../protocol/packet.ts';
import type { Transport } from '../protocol/stream-header.ts';
import { mayBeSealed, notePacketOfApp } from './app.ts';
import type { FenceContext } from './engine.ts';
import {
  CachedPeer,
  decideFrame,
  isAboutPeer,
  type Keep,
  type Ruling,
  RulingCache,
  recordRuling,
  type SeenFrame,
  stateOfLabel,
  unclearPeerOf,
  viewOf,
} from './judge.ts';

const NO_BYTES = new Uint8Array(0);

/** The gate of one direction of one fence in one thread. What it says of a packet holds until the next one. */
export interface PacketGate {
  /** The own label header, to be sent before the body where `prefixed` says so. Never changed. */
  readonly header: Uint8Array;
  /** Where the body to send is: the packet's own memory, or a new buffer where something in it had to change. */
  readonly memory: Uint8Array;
  readonly at: number;
  readonly length: number;
  /** Whether `header` goes before the body. */
  readonly prefixed: boolean;
  /**
   * Judges the packet of `length` bytes at `at` of `memory`, counts it and learns from it. True: what the fields above say is to be sent.
   * False: nothing is, which is counted with its reason, unless it waits. Where `keep` is given the packet may have to wait: then it is
   * called, nothing is counted or learned yet, and what it returned is called once, to judge a copy of the packet anew, without
   * `keep`. `nowMs`: by the context's clock when its batch was there; for one that waited, when it is judged. An empty packet has no
   * label (memberlist label.go); what it becomes follows from that.
   */
  pass(memory: Uint8Array, at: number, length: number, peer: CachedPeer, nowMs: number, keep?: Keep): boolean;
}

/** `transport`: what the packets travel in; `native` is UDP, anything else a connection. */
export function createPacketGate(context: FenceContext, direction: Direction, transport: Transport): PacketGate {
  return new Gate(context, direction, transport);
}

/** What a gate says is to be sent, in one piece: a view where nothing goes before the body, otherwise a new buffer. */
export function passedPacket({ header, memory, at, length, prefixed }: PacketGate): Uint8Array {
  const body = length === memory.length ? memory : memory.subarray(at, at + length);
  return prefixed ? Buffer.concat([header, body]) : body;
}

/** The gate is also the frame that is judged: one object for all packets, so that none allocates. */
class Gate implements PacketGate, SeenFrame {
  readonly header: Uint8Array;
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
  /** Where the packet at hand is, and where its body begins, after the label. */
  #packet: Uint8Array = NO_BYTES;
  #packetAt = 0;
  #bodyAt = 0;

  constructor(context: FenceContext, direction: Direction, transport: Transport) {
    this.#context = context;
    this.direction = direction;
    this.transport = transport;
    this.handshake = transport !== 'native';
    this.#payload = new PacketPayload(context, { direction, transport });
    this.header = encodeLabelHeader(context.label);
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
    const asksFirst = !rejected && this.direction === 'outbound' && this.#asksFirst(ruling, nowMs);
    if (keep !== undefined && (asksFirst || isAboutPeer(decision.reason)) && this.#waits(keep, asksFirst)) return false;
    if (asksFirst && !this.#leavesWithoutWaiting(nowMs)) return false;
    recordRuling(context, this, peer, view, ruling, nowMs, length);
    if (this.#isNews(ruling, nowMs) && context.payload.room(rejected, at + length - this.#bodyAt)) {
      this.#inspect(rejected, nowMs);
    }
    return !rejected && this.#send(ruling);
  }

  /** The label that the packet at hand carries. */
  get label(): Uint8Array {
    if (this.#bodyAt === this.#packetAt) return NO_BYTES;
    if (this.state === 'own') return this.#context.label;
    return this.#packet.subarray(this.#packetAt + LABEL_HEADER_BYTES, this.#bodyAt);
  }

  findExploit(): ShieldReason | undefined {
    return this.#payload.findExploit();
  }

  isProbe(): boolean {
    return this.#payload.isProbe();
  }

  mayReachNewOwner(): boolean {
    return this.direction === 'outbound' && this.#payload.stripNews();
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
    const { header } = this;
    const bodyAt = at + header.length;
    let isOwn = bodyAt <= end && (bodyAt === end || memory[bodyAt] !== MESSAGE_TYPE.hasLabel);
    for (let i = 1; isOwn && i < header.length; i++) isOwn = memory[at + i] === header[i];
    if (isOwn) {
      this.state = 'own';
      this.#bodyAt = bodyAt;
      return;
    }
    const peeked = peekPacketLabel(memory.subarray(at, end));
    this.state = peeked.ok ? stateOfLabel(peeked.value.label, this.#context.label) : peeked.reason;
    this.#bodyAt = peeked.ok ? at + peeked.value.bodyAt : at;
  }

  /** Whether a passing packet tells of the ring while it is not certain that the member at its address is still there. */
  #asksFirst({ isObserved }: Ruling, nowMs: number): boolean {
    return (
      !isObserved && this.#context.admission().asksMembers && this.peer.needsCheck(nowMs) && this.#payload.hasNews()
    );
  }

  /** Whether a packet with news leaves that cannot wait any longer. While its member has not answered, only a probe does, without the news. */
  #leavesWithoutWaiting(nowMs: number): boolean {
    const { pendingFrames, counters } = this.#context;
    if (!pendingFrames.isUnanswered(this.peer.address)) this.peer.checked(nowMs);
    else if (this.#payload.isUrgent()) this.#payload.stripNews();
    else {
      counters.dropped('backlog_full');
      return false;
    }
    return true;
  }

  /** Whether the packet waits for an answer about its peer. `mayHaveLeft`: UnclearPeer.mayHaveLeft. */
  #waits(keep: Keep, mayHaveLeft = false): boolean {
    let again: (() => void) | undefined;
    const isReal = this.handshake || this.peer.known(this.#context).sentTo(this.#context.now());
    const peer = unclearPeerOf(this.peer, this.direction, isReal, mayHaveLeft, mayHaveLeft && this.#payload.isUrgent());
    if (!this.#context.pendingFrames.wait(peer, this.bytes, () => again?.())) return false;
    again = keep();
    return true;
  }

  /**
   * Whether inspection learns from the packet at hand. From a message that it does not read it learns at most that the peer speaks so, and that only now
   * and then. What is reported, as all that is rejected is, is always shown.
   */
  #isNews({ isReported }: Ruling, nowMs: number): boolean {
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

  /** Says what is to be sent of a packet that passes; false when nothing is left of it. */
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
/** What memberlist's life hangs on: those, and accusations. */
const VITAL: ReadonlySet<Message['type']> = new Set([...PROBES, 'suspect', 'dead']);
const NOBODY_FOREIGN = createQuarantine(NO_QUARANTINE_RULES);

function isNews({ type }: Message): boolean {
  return FOR_MEMBERS_ONLY.has(MESSAGE_TYPE[type]);
}

/** A member's own farewell must not overtake what it said before: serf would take the member for failed. */
function mayOvertakeNews(message: Message): boolean {
  return VITAL.has(message.type) && !(message.type === 'dead' && message.From === message.Node);
}

/** What all packets of one direction have in common. */
interface PacketChannel {
  readonly direction: Direction;
  readonly transport: Transport;
}

/** One packet at a time. */
export class PacketPayload {
  readonly #context: FenceContext;
  readonly #way: PacketChannel;
  #memory: Uint8Array = NO_BYTES;
  #at = 0;
  #end = 0;
  #peer: CachedPeer = NOBODY;
  #body: Uint8Array | undefined;
  /** The ring that `#opened` was opened with: key files may change in between. */
  #keyring: Keyring | undefined;
  #opened: OpenedFrame | undefined;
  #tried = false;
  #walked: ReturnType<typeof decodePacket> | undefined;
  #withoutNews = false;

  constructor(context: FenceContext, way: PacketChannel) {
    this.#context = context;
    this.#way = way;
  }

  /** From now on it is about the packet of `peer` whose part after its label is from `at` to `end` of `memory`, which is not changed. */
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
    this.#withoutNews = false;
    if (this.#way.direction === 'outbound') notePacketOfApp(this.#context, memory, at, end);
  }

  /** The packet after its label: a view. */
  body(): Uint8Array {
    this.#body ??= this.#memory.subarray(this.#at, this.#end);
    return this.#body;
  }

  /** What in it would crash or exhaust the app; undefined for what the app itself sends. */
  findExploit(): ShieldReason | undefined {
    if (this.#way.direction === 'outbound') return undefined;
    if (this.#open() === 'exploit') return 'shield_empty_plaintext';
    const datagram = this.#way.transport === 'native';
    if (this.#opened !== undefined) return exploitInPacket(this.#opened.plain, this.#mayReach, datagram);
    const exploit = exploitInPacket(this.#memory, this.#mayReach, datagram, this.#at, this.#end);
    if (exploit === undefined || !this.#isCiphertext()) return exploit;
    // Chance makes a list with an address in it, but it never spells the name of a field like Target.
    return exploit === 'shield_reflection' && namesFields(this.body()) ? exploit : undefined;
  }

  /** Whether it is encrypted under a key that is not at hand. Its random bytes read like a ping now and then, which no rule may act on. */
  #isCiphertext(): boolean {
    return this.#opened === undefined && mayBeSealed(this.#context, this.body());
  }

  /** Whether it is a fence's own ping; a sealed one is known as such where it was opened to look at it. */
  isProbe(): boolean {
    const opened = this.#opened;
    return opened === undefined ? isFencePing(this.#memory, this.#at, this.#end) : isFencePing(opened.plain);
  }

  /** Whether it tells something of the ring, or may. */
  hasNews(): boolean {
    if (this.#withoutNews) return false;
    const { messages, failures } = this.#walk();
    return failures.length > 0 || !messages.every(mayOvertakeNews);
  }

  /** Whether it holds a probe or a probe's answer that can leave without the news. */
  isUrgent(): boolean {
    const { messages, failures } = this.#walk();
    if (failures.length > 0 || !messages.some(({ type }) => PROBES.has(type))) return false;
    return messages.every((message) => mayOvertakeNews(message) || isNews(message));
  }

  /**
   * Takes the news out of what is sent: whoever has the address now may get the rest, and a member of ours that is only slow must. False where nothing
   * would be left, or what it holds cannot be told.
   */
  stripNews(): boolean {
    const { messages, failures } = this.#walk();
    if (failures.length > 0 || !messages.every((message) => VITAL.has(message.type) || isNews(message))) return false;
    this.#withoutNews = messages.some(isNews);
    return messages.some(({ type }) => VITAL.has(type));
  }

  #walk(): ReturnType<typeof decodePacket> {
    this.#open();
    this.#walked ??= decodePacket(this.#opened?.plain ?? this.body());
    return this.#walked;
  }

  /** Whether `rewrite` may give anything but the body as it is: there are keys, or quarantine, or news that stays here. */
  mayChange(): boolean {
    const { payload } = this.#context;
    if (payload.quarantine() !== undefined || this.#withoutNews) return true;
    return (this.#way.direction === 'inbound' || payload.reseal()) && payload.keyring() !== undefined;
  }

  /**
   * What is sent after the label header in its place, when the verdict lets it pass from `accept` on: the same memory where nothing had
   * to change, undefined when quarantine left nothing (and an empty packet must not be sent: it ends older members).
   * `labelled`: whether it is sent with a label header.
   */
  rewrite(labelled: boolean): Uint8Array | undefined {
    if (!this.mayChange()) return this.body();
    const { payload, snapshot } = this.#context;
    const { direction } = this.#way;
    const quarantine = payload.quarantine() ?? (this.#withoutNews ? NOBODY_FOREIGN : undefined);
    const reforms = direction === 'inbound' || payload.reseal();
    this.#open();
    if (this.#isCiphertext()) return this.body();
    const opened = this.#opened;
    const plain = opened?.plain ?? this.body();
    let kept = plain;
    if (quarantine !== undefined) {
      const way = { ...this.#way, answer: false };
      const { packet, stripped, dropped } = quarantinePacket(plain, quarantine, way, this.#withoutNews);
      this.#context.counters.quarantined(stripped, dropped);
      if (packet === undefined) return undefined;
      kept = packet;
    }
    if (opened === undefined || this.#keyring === undefined) return kept;
    const wanted = direction === 'inbound' ? appSealForm(snapshot().settings, labelled) : wireSealForm(labelled);
    const form = reforms ? wanted : opened.form;
    if (kept === plain && form === opened.form) return this.body();
    this.#context.counters.resealed(direction, 'packet');
    const aad = form === 'label' ? this.#context.label : NO_BYTES;
    return sealPacket(this.#keyring, kept, aad, opened.version, opened.key);
  }

  /** Opens it once, if there are keys. `harm`: whoever sealed it has a key and means what ends the app when it opens it. */
  #open(): 'exploit' | undefined {
    if (this.#tried) return undefined;
    this.#tried = true;
    this.#keyring = this.#context.payload.keyring();
    if (this.#keyring === undefined) return undefined;
    // Also where it carries no header: a fence without keys may have taken it off a native member's packet.
    const opened = openSealedPacket(this.#keyring, this.body(), this.#context.label);
    const { counters } = this.#context;
    if (opened.ok) {
      this.#opened = opened.value;
      counters.sealed(this.#way.direction, 'packet', opened.value.form);
    } else if (opened.reason === 'padding' || opened.reason === 'plaintext_empty') return 'exploit';
    else if (looksEncrypted(this.body())) counters.sealed(this.#way.direction, 'packet', 'no_key');
    return undefined;
  }

  /**
   * An answer or a probe may go where the packet came from, and to whom the app's own frames may go. A probe also to a member that the app itself
   * spoke with lately: others ask about it because it died, and by then DNS may have dropped it.
   */
  readonly #mayReach: MayReach = (address, port) => {
    const from = this.#peer.bytes;
    if (from !== undefined && sameBytes(from, address)) return true;
    const { admission, peers, now } = this.#context;
    if (admission().admits(formatAddress(address)) || peers.recall(address, now()).proven) return true;
    return port > 0 && peers.sentTo(address, port, now());
  };
}

/**
 * Decodes packets (inspectPacket) and streams (createStreamInspection), and records their content in GossipView, the
 * fence's model of the ring. This code handles alive, suspect and dead messages, push/pulls and dskit's KV pairs.
 * Encrypted frames are decrypted with the gossip keys.
 *
 * Inspection runs after a frame was forwarded, possibly in another thread. The data path uses the cheap functions
 * isSkipped and createStreamInterest to find out which bytes inspection does not need. All of this code is pure and
 * never throws.
 */

import { formatEndpoint } from '../protocol/address.ts';
import { ByteQueue } from '../protocol/codec/byte-queue.ts';
import { escapeText } from '../protocol/codec/text.ts';
import { createKvReader, decodeKvPair, type KvPair, type KvReader } from '../protocol/dskit-ring.ts';
import {
  looksEncrypted,
  type OpenedFrame,
  SEALED_STREAM_HEADER_BYTES,
  type SealForm,
  sealedStreamBytes,
} from '../protocol/encryption.ts';
import { DSKIT_PACKET_MAX_BYTES, SEALED_STREAM_MAX_BYTES } from '../protocol/limits.ts';
import { MESSAGE_TYPE } from '../protocol/message-type.ts';
import { isFencePing, type Message, NODE_STATE, type PushPullNode } from '../protocol/messages.ts';
import { describeNotGossip } from '../protocol/not-gossip.ts';
import { decodePacketInSteps, MESSAGE_COST } from '../protocol/packet.ts';
import { type CodecFailure, failed, type Parsed } from '../protocol/reason.ts';
import {
  createStreamReader,
  type StreamProgress,
  type StreamReader,
  type StreamVisitor,
} from '../protocol/stream-message.ts';
import { finish, type Work } from '../protocol/work.ts';
import type { AppTableReader } from './advertised-port.ts';
import { addressText, type FrameSource, isFromPeer } from './gossip.ts';
import type { GossipView, ReadTable } from './view.ts';

interface Inspected {
  /** The number of messages or push/pull rows that were read. */
  readonly messages: number;
  /** The reasons why parts of the frame could not be read. The readable parts are still processed, as in memberlist. */
  readonly failures: readonly CodecFailure[];
  /** Returns a human-readable summary of the frame. It is built on demand, because few summaries are ever shown. */
  readonly excerpt: () => string;
}

/** Decrypts an encrypted packet or stream message with the gossip keys. */
export type OpenFrame = (source: FrameSource, sealed: Uint8Array) => Work<Parsed<OpenedFrame>>;

/** Reads a packet. `bytes` is the payload after the label. A packet longer than `maxBytes` is not read. */
export function* inspectPacket(
  gossip: GossipView,
  source: FrameSource,
  bytes: Uint8Array,
  open: OpenFrame | undefined,
  maxBytes = DSKIT_PACKET_MAX_BYTES,
): Work<Inspected> {
  let opened: Parsed<OpenedFrame> | undefined;
  if (looksEncrypted(bytes)) opened = open === undefined ? failed('no_key', 0) : yield* open(source, bytes);
  const form = opened?.ok === true ? opened.value.form : undefined;
  const plain = opened?.ok === true ? opened.value.plain : bytes;
  // A fence also sends pings of its own. Those pings do not show whether the sender's app uses cluster labels, or how
  // that app encrypts. So do not record them as frames from the app.
  if (!isFencePing(plain)) gossip.frame(source, form);
  if (bytes.length > maxBytes) return unread(failed('expanded_limit', maxBytes), bytes);
  if (opened?.ok === false) return unread(opened, bytes);
  const { messages, failures } = yield* decodePacketInSteps(plain);
  const keys: (string | undefined)[] = [];
  for (const message of messages) {
    gossip.message(source, message);
    const pair = message.type === 'user' && readsUserMessages(source) ? decodeKvPair(message.data) : undefined;
    if (pair?.ok) yield* gossip.kv(source, pair.value);
    keys.push(pair?.ok ? pair.value.key : undefined);
    yield MESSAGE_COST;
  }
  return { messages: messages.length, failures, excerpt: () => excerptOf(plain, messages, keys) };
}

/** `keys` has one entry per message: the key of its dskit KV pair, if it has one. */
function excerptOf(plain: Uint8Array, messages: readonly Message[], keys: readonly (string | undefined)[]): string {
  const excerpt = new Excerpt();
  for (const [i, message] of messages.entries()) {
    const key = keys[i];
    excerpt.add(() => (key === undefined ? describeMessage(message) : describeKey(key)));
  }
  if (messages.length === 0) excerpt.add(() => describeNotGossip(plain));
  return excerpt.toString();
}

function unread(failure: CodecFailure, bytes: Uint8Array): Inspected {
  const encrypted = failure.reason === 'expanded_limit' ? '' : 'encrypted, ';
  return { messages: 0, failures: [failure], excerpt: () => `${encrypted}${bytes.length} bytes` };
}

/**
 * A busy peer may send many packets whose content inspection does not read (isSkipped). To save work, the fence uses
 * such a packet to update its record of the peer only if this much time has passed since the last update.
 */
export const SENDER_FRESH_MS = 100;

/**
 * Whether inspection reads user messages. It reads them only on dskit's own transport. On other transports, a user
 * message may hold something other than a dskit KV pair.
 */
export function readsUserMessages({ transport }: Pick<FrameSource, 'transport'>): boolean {
  return transport === 'dskit';
}

/**
 * Whether the packet is a user message that inspection does not read. The packet is `bytes` from `at` to `end`, after
 * its label. Such a packet shows only that its sender is active, and which label it uses. An encrypted packet never
 * starts like a user message.
 */
export function isSkipped(
  source: Pick<FrameSource, 'transport'>,
  bytes: Uint8Array,
  at = 0,
  end = bytes.length,
): boolean {
  return at < end && bytes[at] === MESSAGE_TYPE.user && !readsUserMessages(source);
}

export const EXCERPT_MAX_CHARS = 200;

/** The space reserved for the suffix ` | +N`. */
const MORE_CHARS = 12;

/** How much of a name is shown. 48 bytes fit most names in full, including the suffix that distinguishes pods. */
const NAME_BYTES = 48;

const STATE_NAMES = Object.keys(NODE_STATE);

/**
 * A summary of a frame in one line of printable ASCII: its first messages, and the number of further ones. Text from
 * the network is escaped.
 */
export class Excerpt {
  #text = '';
  #more = 0;

  /** Adds a message. `describe` is called only if the line is not full yet. */
  add(describe: () => string): void {
    if (this.#more > 0 || this.#text.length > EXCERPT_MAX_CHARS - 2 * MORE_CHARS) {
      this.#more++;
      return;
    }
    const room = EXCERPT_MAX_CHARS - MORE_CHARS - this.#text.length;
    const part = `${this.#text === '' ? '' : ' | '}${describe()}`;
    if (part.length <= room || this.#text === '') this.#text += part.slice(0, room);
    else this.#more++;
  }

  toString(): string {
    return this.#more === 0 ? this.#text : `${this.#text} | +${this.#more}`;
  }
}

function describeMessage(message: Message): string {
  switch (message.type) {
    case 'ping':
      return `ping ${shown(message.Node)}${message.SourceNode === '' ? '' : ` from ${shown(message.SourceNode)}`}`;
    case 'indirectPing':
      return `indirectPing ${shown(message.Node)} ${endpoint(message.Target, message.Port)}`;
    case 'alive':
      return `alive ${shown(message.Node)} ${endpoint(message.Addr, message.Port)} inc ${message.Incarnation}`;
    case 'suspect':
    case 'dead':
      return `${message.type} ${shown(message.Node)} inc ${message.Incarnation} from ${shown(message.From)}`;
    case 'user':
      return `user ${message.data.length} bytes`;
    case 'err':
      return `err ${shown(message.Error)}`;
    default:
      return `${message.type} ${message.SeqNo}`;
  }
}

function describeRow({ Name, Addr, Port, State, Incarnation }: PushPullNode): string {
  return `${STATE_NAMES[State] ?? `state ${State}`} ${shown(Name)} ${endpoint(Addr, Port)} inc ${Incarnation}`;
}

function describeKey(key: string): string {
  return `kv ${shown(key)}`;
}

function shown(text: string): string {
  return escapeText(text, NAME_BYTES);
}

function endpoint(address: Uint8Array, port: number): string {
  return formatEndpoint({ address: addressText(address), port });
}

export interface StreamBudget {
  readonly maxBytes: number;
  /** The maximum size of an encrypted message, which is buffered until it is complete. */
  readonly sealedBytes: number;
}

/**
 * These limits are high enough for a push/pull with thousands of members and the largest user state. They also allow
 * the largest encrypted message.
 */
export const STREAM_BUDGET: StreamBudget = {
  maxBytes: 2 * SEALED_STREAM_MAX_BYTES,
  sealedBytes: SEALED_STREAM_MAX_BYTES,
};

/**
 * The maximum number of decoding failures that are reported for one stream. A stream has one message, so there is
 * usually at most one failure.
 */
const FAILURES_MAX = 8;
/** Limits the member names that are collected from one push/pull. The largest known rings have a few thousand. */
const TABLE_NAMES_MAX = 10_000;

/** Enough for the header of a push/pull, even if it is compressed with LZW. */
const HEADER_BYTES = 128;

/** Reads the request on a stream, or the response if `source.answer` is true. */
export function createStreamInspection(
  gossip: GossipView,
  source: FrameSource,
  open: OpenFrame | undefined,
  budget: StreamBudget = STREAM_BUDGET,
): StreamInspection {
  return new StreamInspection(gossip, source, open, budget);
}

class StreamInspection {
  readonly #gossip: GossipView;
  /** Where the stream comes from. `push` advances its `atMs` to the time at which the current chunk was forwarded. */
  #source: FrameSource;
  readonly #openFrame: OpenFrame | undefined;
  readonly #budget: StreamBudget;
  readonly #excerpt = new Excerpt();
  readonly #failures: CodecFailure[] = [];
  readonly #isDskit: boolean;
  readonly #reader: StreamReader;
  /** The bytes received so far of an encrypted message. Undefined if the message is not encrypted. */
  #sealed: ByteQueue | undefined;
  #bytes = 0;
  #started = false;
  #over = false;
  #messages = 0;
  #kv: KvReader | undefined;
  /** The pairs that have been read, but not recorded yet. */
  readonly #pairs: KvPair[] = [];
  /** The bytes received so far of a user message that will be decoded. */
  #user: ByteQueue | undefined;

  constructor(gossip: GossipView, source: FrameSource, open: OpenFrame | undefined, budget: StreamBudget) {
    this.#gossip = gossip;
    this.#source = source;
    this.#openFrame = open;
    this.#budget = budget;
    this.#isDskit = source.transport === 'dskit';
    this.#reader = this.#createReader();
  }

  /**
   * Reads the next bytes after the label, without keeping a reference to them. `atMs` is when they were forwarded, and
   * defaults to the start of the stream. Returns false once no more bytes are needed.
   */
  *push(chunk: Uint8Array, atMs = this.#source.atMs): Work<boolean> {
    if (this.#over || chunk.length === 0) return !this.#over;
    if (atMs > this.#source.atMs) this.#source = { ...this.#source, atMs };
    this.#bytes += chunk.length;
    if (this.#bytes > this.#budget.maxBytes) return this.#fail(failed('expanded_limit', this.#budget.maxBytes));
    if (!this.#started) {
      this.#started = true;
      if (chunk[0] === MESSAGE_TYPE.encrypt) this.#sealed = new ByteQueue();
      else this.#noteFrame(chunk, undefined);
    }
    if (this.#sealed === undefined) yield* this.#read(chunk);
    else yield* this.#collect(this.#sealed, chunk);
    yield* this.#recordPairs();
    return !this.#over;
  }

  /** Call this once. `complete` is false if the stream was truncated. */
  *end(complete: boolean): Work<Inspected> {
    if (!this.#over && this.#sealed === undefined && this.#started) this.#endReader(complete);
    yield* this.#recordPairs();
    if (!this.#over && this.#sealed !== undefined && complete) {
      const needs = sealedStreamBytes(this.#sealed.view()) ?? SEALED_STREAM_HEADER_BYTES;
      this.#fail(failed('truncated', needs));
    }
    if (this.#messages === 0 && this.#started) {
      const what = this.#sealed === undefined ? '' : 'encrypted, ';
      this.#excerpt.add(() => `${what}${this.#bytes} bytes`);
    }
    return { messages: this.#messages, failures: this.#failures, excerpt: () => this.#excerpt.toString() };
  }

  *#recordPairs(): Work {
    for (const pair of this.#pairs.splice(0)) {
      yield* this.#gossip.kv(this.#source, pair);
      yield MESSAGE_COST;
    }
  }

  *#read(bytes: Uint8Array): Work {
    // The header shows whether the rest is needed, so the first bytes are read on their own.
    const parts = this.#messages > 0 ? [bytes] : [bytes.subarray(0, HEADER_BYTES), bytes.subarray(HEADER_BYTES)];
    for (const part of parts) {
      const { state, failure } = yield* this.#reader.push(part);
      if (this.#over) return;
      if (failure !== undefined) this.#fail(failure);
      const wantsUser = this.#kv !== undefined || this.#user !== undefined;
      if (isRead(state, wantsUser)) this.#finish(true);
    }
  }

  *#collect(sealed: ByteQueue, chunk: Uint8Array): Work {
    sealed.append(chunk);
    const size = sealedStreamBytes(sealed.view());
    if (size === undefined) return;
    if (size > this.#budget.sealedBytes + SEALED_STREAM_HEADER_BYTES) yield* this.#open(failed('sealed_limit', 1));
    else if (this.#openFrame === undefined) yield* this.#open(failed('no_key', 0));
    else if (sealed.length >= size) yield* this.#open(yield* this.#openFrame(this.#source, sealed.view()));
  }

  *#open(opened: Parsed<OpenedFrame>): Work {
    if (opened.ok) this.#noteFrame(opened.value.plain, opened.value.form);
    else {
      this.#gossip.frame(this.#source, undefined);
      this.#sealed?.take(this.#sealed.length);
      this.#fail(opened);
      return;
    }
    this.#sealed = undefined;
    yield* this.#read(opened.value.plain);
    if (!this.#over) this.#endReader(true);
  }

  #noteFrame(start: Uint8Array, form: SealForm | undefined): void {
    // As in `inspectPacket`.
    if (!isFencePing(start)) this.#gossip.frame(this.#source, form);
  }

  #endReader(complete: boolean): void {
    const { failure } = this.#reader.end();
    if (failure !== undefined && complete) this.#fail(failure);
    this.#finish(complete);
  }

  /** Finishes the inspection when no more bytes are needed. */
  #finish(complete: boolean): void {
    if (this.#over) return;
    this.#over = true;
    const run = this.#kv?.end();
    if (run?.failure !== undefined && complete) this.#fail(run.failure);
    if (this.#user === undefined || !complete) return;
    const pair = decodeKvPair(this.#user.view());
    this.#user = undefined;
    if (!pair.ok) return;
    this.#pairs.push(pair.value);
    this.#excerpt.add(() => describeKey(pair.value.key));
  }

  #fail(failure: CodecFailure): false {
    this.#over = true;
    if (this.#failures.length < FAILURES_MAX) this.#failures.push(failure);
    return false;
  }

  #createReader(): StreamReader {
    const gossip = this.#gossip;
    let table: (ReadTable & { readonly names: string[]; listsPeer: boolean; left: number }) | undefined;
    let appTable: AppTableReader | undefined;
    let compressedBytes: number | undefined;
    return createTableReader({
      compressed: (_algorithm, bytes) => {
        compressedBytes = bytes;
      },
      pushPull: (header) => {
        this.#excerpt.add(() => `push/pull${header.join ? ' join' : ''} ${header.nodes} members`);
        this.#over = gossip.pushPull(this.#source, { ...header, compressedBytes });
        if (this.#over) return;
        if (!isFromPeer(this.#source)) appTable = gossip.advertisedPort?.readTable();
        table = { header, names: [], listsPeer: false, left: header.nodes };
        if (this.#isDskit) this.#kv = createKvReader((pair) => this.#pairs.push(pair));
      },
      node: (row) => {
        if (this.#over) return;
        this.#messages++;
        gossip.node(this.#source, row);
        appTable?.row(row);
        if (table !== undefined) {
          if (table.names.length < TABLE_NAMES_MAX) table.names.push(row.Name);
          table.listsPeer ||= addressText(row.Addr) === this.#source.peer.address;
          if (--table.left === 0) {
            gossip.tableRead(this.#source, table);
            appTable?.end(this.#source.atMs);
          }
        }
        this.#excerpt.add(() => describeRow(row));
      },
      userMessage: (bytes) => {
        this.#messages++;
        this.#excerpt.add(() => `user ${bytes} bytes`);
        if (collectsUser(this.#source, bytes)) this.#user = new ByteQueue();
      },
      userData: (piece) => {
        this.#kv?.push(piece);
        this.#user?.append(piece);
      },
      message: (message) => {
        this.#messages++;
        gossip.message(this.#source, message);
        this.#excerpt.add(() => describeMessage(message));
      },
    });
  }
}

/**
 * Creates a reader that accepts user states of any length. Members with an older memberlist version send larger states
 * than current memberlist accepts, and the fence must read their member tables too.
 */
function createTableReader(visitor: StreamVisitor): StreamReader {
  return createStreamReader(visitor, { userBytes: Number.POSITIVE_INFINITY });
}

/** The maximum size of a stream's user message, which inspection must buffer to read its dskit KV pair. */
const USER_MESSAGE_HELD_BYTES = 1024 * 1024;

function collectsUser(source: Pick<FrameSource, 'transport'>, bytes: number): boolean {
  return readsUserMessages(source) && bytes <= USER_MESSAGE_HELD_BYTES;
}

/**
 * Given the `state` of a message's reader, returns whether inspection needs no more bytes of the message. `wantsUser`
 * is true if inspection decodes the message's user data as dskit KV pairs.
 */
function isRead(state: StreamProgress['state'], wantsUser: boolean): boolean {
  return state === 'done' || state === 'failed' || (state === 'body' && !wantsUser);
}

export function createStreamInterest(source: Pick<FrameSource, 'transport'>): StreamInterest {
  return new StreamInterest(source);
}

/**
 * Determines how many of a stream's bytes must be passed to inspection. This class runs on the data path, where slow
 * work delays packets. So it skips over a push/pull's member rows, and never decrypts or decompresses (15 KB can
 * decompress to 20 MB).
 */
class StreamInterest {
  readonly #reader;
  #wantsUser = false;
  /** Collects the header of an encrypted message, which gives its size. Undefined for a plaintext message. */
  #sealed: ByteQueue | undefined;
  #isCompressed = false;
  #bytes = 0;
  #over = false;

  constructor(source: Pick<FrameSource, 'transport'>) {
    this.#reader = createTableReader({
      pushPull: () => {
        this.#wantsUser = readsUserMessages(source);
      },
      userMessage: (bytes) => {
        this.#wantsUser = collectsUser(source, bytes);
      },
    });
  }

  /**
   * Consumes the next bytes after the label, at most one read. Returns false once inspection needs no more bytes. If
   * the message is compressed, inspection needs all bytes until the stream ends.
   */
  push(chunk: Uint8Array): boolean {
    if (this.#over || chunk.length === 0) return !this.#over;
    if (this.#bytes === 0) this.#begin(chunk[0]);
    this.#bytes += chunk.length;
    if (this.#isCompressed) return true;
    if (this.#sealed === undefined) {
      const { state } = finish(this.#reader.push(chunk));
      this.#over = isRead(state, this.#wantsUser);
    } else {
      this.#sealed.append(chunk.subarray(0, SEALED_STREAM_HEADER_BYTES - this.#sealed.length));
      const size = sealedStreamBytes(this.#sealed.view());
      this.#over = size !== undefined && this.#bytes >= size;
    }
    return !this.#over;
  }

  #begin(type: number | undefined): void {
    if (type === MESSAGE_TYPE.encrypt) this.#sealed = new ByteQueue();
    this.#isCompressed = type === MESSAGE_TYPE.compress;
  }
}

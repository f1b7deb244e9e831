/**
 * Reads packets (inspectPacket) and streams (createStreamInspection) into the gossip view: alive, suspect and dead messages, push/pulls,
 * dskit's pairs. Encrypted ones are decrypted with the gossip keys.
 *
 * Inspection runs later than the frames, and maybe in another thread. So isSkipped and createStreamInterest tell on the data path, cheaply,
 * what it does not need. All of it is pure, and never throws.
 */
import { formatEndpoint } from '../protocol/address.ts';
import { ByteQueue } from '../protocol/codec/byte-queue.ts';
import { escapeText } from '../protocol/codec/text.ts';
import { createKvReader, decodeKvPair, type KvReader } from '../protocol/dskit-ring.ts';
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
import { decodePacket } from '../protocol/packet.ts';
import { type CodecFailure, failed, type Parsed } from '../protocol/reason.ts';
import {
  createStreamReader,
  type StreamProgress,
  type StreamReader,
  type StreamVisitor,
} from '../protocol/stream-message.ts';
import type { AppTableReader } from './advertised-port.ts';
import { addressText, type FrameSource, isFromPeer } from './gossip.ts';
import type { GossipView, ReadTable } from './view.ts';

interface Inspected {
  /** How many messages were read, or rows of a push/pull. */
  readonly messages: number;
  /** Why parts could not be read. As in memberlist, the readable parts still count. */
  readonly failures: readonly CodecFailure[];
  /** What the frame says, for people (Excerpt). Few are shown, so it is made on demand. */
  readonly excerpt: () => string;
}

/** Decrypts an encrypted packet or stream message with the gossip keys. */
export type OpenFrame = (source: FrameSource, sealed: Uint8Array) => Parsed<OpenedFrame>;

/** Reads a packet; `bytes` follow its label. One that is longer than `maxBytes` is not read. */
export function inspectPacket(
  gossip: GossipView,
  source: FrameSource,
  bytes: Uint8Array,
  open: OpenFrame | undefined,
  maxBytes = DSKIT_PACKET_MAX_BYTES,
): Inspected {
  const opened = looksEncrypted(bytes) ? (open?.(source, bytes) ?? failed('no_key', 0)) : undefined;
  const form = opened?.ok === true ? opened.value.form : undefined;
  const plain = opened?.ok === true ? opened.value.plain : bytes;
  // A fence's ping does not show whether its app uses labels, nor how the app encrypts.
  if (!isFencePing(plain)) gossip.frame(source, form);
  if (bytes.length > maxBytes) return unread(failed('expanded_limit', maxBytes), bytes);
  if (opened?.ok === false) return unread(opened, bytes);
  const { messages, failures } = decodePacket(plain);
  const keys: (string | undefined)[] = [];
  for (const message of messages) {
    gossip.message(source, message);
    keys.push(readPair(gossip, source, message));
  }
  return { messages: messages.length, failures, excerpt: () => excerptOf(plain, messages, keys) };
}

/** `keys` has, for each message, the key of its dskit pair, or undefined if it has none. */
function excerptOf(plain: Uint8Array, messages: readonly Message[], keys: readonly (string | undefined)[]): string {
  const excerpt = new Excerpt();
  for (const [i, message] of messages.entries()) {
    const key = keys[i];
    excerpt.add(() => (key === undefined ? describeMessage(message) : describeKey(key)));
  }
  if (messages.length === 0) excerpt.add(() => describeNotGossip(plain));
  return excerpt.toString();
}

/** Gives the message's dskit pair to the gossip view, and returns its key; undefined when it has none. */
function readPair(gossip: GossipView, source: FrameSource, message: Message): string | undefined {
  if (message.type !== 'user' || !readsUserMessages(source)) return undefined;
  const pair = decodeKvPair(message.data);
  if (!pair.ok) return undefined;
  gossip.kv(source, pair.value);
  return pair.value.key;
}

function unread(failure: CodecFailure, bytes: Uint8Array): Inspected {
  const encrypted = failure.reason === 'expanded_limit' ? '' : 'encrypted, ';
  return { messages: 0, failures: [failure], excerpt: () => `${encrypted}${bytes.length} bytes` };
}

/**
 * How stale the gossip view's record of a sender may get while it sends only skipped packets, in ms. The reason is as for STAMP_FRESH_MS
 * (peers.ts).
 */
export const SENDER_FRESH_MS = 100;

/** Whether user messages are read. Only on dskit's own transport are they certain to hold dskit's pairs. */
export function readsUserMessages({ transport }: Pick<FrameSource, 'transport'>): boolean {
  return transport === 'dskit';
}

/**
 * Whether the packet from `at` to `end` of `bytes`, after its label, is a user message that nobody reads. It only shows that its sender is
 * active, and under which label. An encrypted packet never begins like one.
 */
export function isSkipped(
  source: Pick<FrameSource, 'transport'>,
  bytes: Uint8Array,
  at = 0,
  end = bytes.length,
): boolean {
  return at < end && bytes[at] === MESSAGE_TYPE.user && !readsUserMessages(source);
}

/** The length of an excerpt, in characters. */
export const EXCERPT_MAX_CHARS = 200;

/** Room for the end, ` | +N`. */
const MORE_CHARS = 12;

/** How much is shown of a name: 48 bytes hold most names whole, with the end that tells pods apart. */
const NAME_BYTES = 48;

const STATE_NAMES = Object.keys(NODE_STATE);

/** One line of printable ASCII for people: the first messages of a frame, and how many more there are. Foreign text is escaped. */
export class Excerpt {
  #text = '';
  #more = 0;

  /** Adds a message. `describe` is only called while there is room. */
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
  /** How much of a stream is read. */
  readonly maxBytes: number;
  /** The size of an encrypted message, which is held until it is whole. */
  readonly sealedBytes: number;
}

/** Enough for a push/pull of thousands of rows with the largest user state, and for the largest encrypted message. */
export const STREAM_BUDGET: StreamBudget = {
  maxBytes: 2 * SEALED_STREAM_MAX_BYTES,
  sealedBytes: SEALED_STREAM_MAX_BYTES,
};

/** How many failures are listed. One is usual, since a stream has one message. */
const FAILURES_MAX = 8;
/** How many names of a table are kept until it is read whole. The largest known rings have some thousands. */
const TABLE_NAMES_MAX = 10_000;

/** Reads a stream's request, or its answer (source.answer). */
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
  /** Its `atMs` is the time of the bytes that are being read. */
  #source: FrameSource;
  readonly #openFrame: OpenFrame | undefined;
  readonly #budget: StreamBudget;
  readonly #excerpt = new Excerpt();
  readonly #failures: CodecFailure[] = [];
  readonly #isDskit: boolean;
  readonly #reader: StreamReader;
  /** What has arrived of an encrypted message; undefined for others. */
  #sealed: ByteQueue | undefined;
  #bytes = 0;
  #started = false;
  #over = false;
  #messages = 0;
  #kv: KvReader | undefined;
  /** What has arrived of a user message that is read. */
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
   * Reads the next bytes after the label and keeps none of them. `atMs`: when they passed, by default when the stream began. False once nothing
   * that follows is needed.
   */
  push(chunk: Uint8Array, atMs = this.#source.atMs): boolean {
    if (this.#over || chunk.length === 0) return !this.#over;
    if (atMs > this.#source.atMs) this.#source = { ...this.#source, atMs };
    this.#bytes += chunk.length;
    if (this.#bytes > this.#budget.maxBytes) return this.#fail(failed('expanded_limit', this.#budget.maxBytes));
    if (!this.#started) {
      this.#started = true;
      if (chunk[0] === MESSAGE_TYPE.encrypt) this.#sealed = new ByteQueue();
      else this.#noteFrame(chunk, undefined);
    }
    if (this.#sealed === undefined) this.#read(chunk);
    else this.#collect(this.#sealed, chunk);
    return !this.#over;
  }

  /** To be called once; `complete` is false when the stream was cut off. */
  end(complete: boolean): Inspected {
    if (!this.#over && this.#sealed === undefined && this.#started) this.#endReader(complete);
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

  #read(bytes: Uint8Array): void {
    const { state, failure } = this.#reader.push(bytes);
    if (failure !== undefined) this.#fail(failure);
    const wantsUser = this.#kv !== undefined || this.#user !== undefined;
    if (isRead(state, wantsUser)) this.#finish(true);
  }

  #collect(sealed: ByteQueue, chunk: Uint8Array): void {
    sealed.append(chunk);
    const size = sealedStreamBytes(sealed.view());
    if (size === undefined) return;
    if (size > this.#budget.sealedBytes + SEALED_STREAM_HEADER_BYTES) this.#open(failed('sealed_limit', 1));
    else if (this.#openFrame === undefined) this.#open(failed('no_key', 0));
    else if (sealed.length >= size) this.#open(this.#openFrame(this.#source, sealed.view()));
  }

  #open(opened: Parsed<OpenedFrame>): void {
    if (opened.ok) this.#noteFrame(opened.value.plain, opened.value.form);
    else {
      this.#gossip.frame(this.#source, undefined);
      this.#sealed?.take(this.#sealed.length);
      this.#fail(opened);
      return;
    }
    this.#sealed = undefined;
    this.#read(opened.value.plain);
    if (!this.#over) this.#endReader(true);
  }

  #noteFrame(start: Uint8Array, form: SealForm | undefined): void {
    // As in inspectPacket.
    if (!isFencePing(start)) this.#gossip.frame(this.#source, form);
  }

  /** No more bytes will come. */
  #endReader(complete: boolean): void {
    const { failure } = this.#reader.end();
    if (failure !== undefined && complete) this.#fail(failure);
    this.#finish(complete);
  }

  /** Nothing that follows is needed. */
  #finish(complete: boolean): void {
    if (this.#over) return;
    this.#over = true;
    const run = this.#kv?.end();
    if (run?.failure !== undefined && complete) this.#fail(run.failure);
    if (this.#user === undefined || !complete) return;
    const pair = decodeKvPair(this.#user.view());
    this.#user = undefined;
    if (!pair.ok) return;
    this.#gossip.kv(this.#source, pair.value);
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
        if (!isFromPeer(this.#source)) appTable = gossip.advertisedPort?.readTable();
        gossip.pushPull(this.#source, { ...header, compressedBytes });
        table = { header, names: [], listsPeer: false, left: header.nodes };
        this.#excerpt.add(() => `push/pull${header.join ? ' join' : ''} ${header.nodes} members`);
        if (this.#isDskit) this.#kv = createKvReader((pair) => gossip.kv(this.#source, pair));
      },
      node: (row) => {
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

/** A reader that takes user states of any length: older members send more than today's memberlist accepts, and their tables count too. */
function createTableReader(visitor: StreamVisitor): StreamReader {
  return createStreamReader(visitor, { userBytes: Number.POSITIVE_INFINITY });
}

/** The longest user message on a stream that is collected to read its dskit pair. */
const USER_MESSAGE_HELD_BYTES = 1024 * 1024;

function collectsUser(source: Pick<FrameSource, 'transport'>, bytes: number): boolean {
  return readsUserMessages(source) && bytes <= USER_MESSAGE_HELD_BYTES;
}

/** Whether nothing more is needed of a message that was read to `state`. `wantsUser`: its user data is read for dskit's pairs. */
function isRead(state: StreamProgress['state'], wantsUser: boolean): boolean {
  return state === 'done' || state === 'failed' || (state === 'body' && !wantsUser);
}

/** Follows one direction of a stream on the data path, to tell how much of it inspection needs. */
export function createStreamInterest(source: Pick<FrameSource, 'transport'>): StreamInterest {
  return new StreamInterest(source);
}

/** It skips rows and decrypts or decompresses nothing: 15 KB may decompress to 20 MB, and packets would wait for that. */
class StreamInterest {
  readonly #reader;
  #wantsUser = false;
  /** The header of an encrypted message. */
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

  /** Takes the next bytes after the label. False once nothing that follows is needed, but never for a compressed message, which ends with its stream. */
  push(chunk: Uint8Array): boolean {
    if (this.#over || chunk.length === 0) return !this.#over;
    if (this.#bytes === 0) this.#begin(chunk[0]);
    this.#bytes += chunk.length;
    if (this.#isCompressed) return true;
    if (this.#sealed === undefined) {
      const { state } = this.#reader.push(chunk);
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

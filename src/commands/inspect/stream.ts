/** Decodes one captured TCP connection: its transport, its label, and the messages of both sides. */

import { createHash } from 'node:crypto';
import { tupleOf } from '../../core/gossip/gossip.ts';
import type { ShieldReason } from '../../core/policy/reason.ts';
import { createStreamShield, type StreamShield } from '../../core/policy/shield.ts';
import { createKvReader, type KvReader } from '../../core/protocol/dskit-ring.ts';
import {
  type Keyring,
  openSealedStream,
  SEALED_STREAM_HEADER_BYTES,
  sealedStreamBytes,
} from '../../core/protocol/encryption.ts';
import { sameBytes } from '../../core/protocol/label.ts';
import { DSKIT_DIGEST_BYTES, DSKIT_PACKET_MAX_BYTES, SEALED_STREAM_MAX_BYTES } from '../../core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { NODE_STATE, type PushPullNode } from '../../core/protocol/messages.ts';
import type { CodecFailure } from '../../core/protocol/reason.ts';
import {
  advertisedAddress,
  decodeStreamHeader,
  STREAM_HEADER_MAX_BYTES,
  type StreamHeader,
} from '../../core/protocol/stream-header.ts';
import { createStreamReader, type StreamReader } from '../../core/protocol/stream-message.ts';
import { finish } from '../../core/protocol/work.ts';
import type {
  CapturedConnection,
  CapturedEndpoint,
  ConnectionEnd,
  ConnectionSink,
  Moment,
  Side,
} from './capture/tcp.ts';
import { type CapturedRings, createSender, type Sender } from './gossip.ts';
import type { CapturedTable, TableRow } from './merges.ts';
import { HARMFUL_PLAINTEXT, messageText } from './packet.ts';
import type { Encryption, MessageCounts } from './report.ts';

interface StreamOptions {
  readonly rings: CapturedRings;
  readonly keyring: Keyring | undefined;
  readonly budget: CollectBudget;
}

interface ExchangeOptions extends StreamOptions {
  /** Called once the label of a gossip connection is known. */
  onLabel(dialler: Sender): void;
  /** Called when the connection has ended. The exchange's content is valid until the call returns. */
  onEnd(exchange: CapturedExchange, how: ConnectionEnd): void;
}

const NO_BYTES = new Uint8Array(0);

/** A connection and its messages. memberlist opens one connection for each request and its response. */
export class CapturedExchange implements ConnectionSink {
  readonly connection: CapturedConnection;
  /**
   * The connection's transport and label. Undefined if the connection began before the capture, or ended before its
   * header was complete.
   */
  header: StreamHeader | undefined;
  /** The messages of each side. Undefined if they cannot be read, and for dskit's packet connections. */
  request: StreamSide | undefined;
  answer: StreamSide | undefined;
  bytes = 0;
  missing = 0;
  /** When the connection was seen last. */
  moment: Moment = { number: 0, atMs: undefined };
  readonly #options: ExchangeOptions;
  readonly #packet: Collector;
  /** The header bytes received so far. */
  #head: Uint8Array = NO_BYTES;
  /** The address that the dialler advertises in a dskit packet. */
  #advertised = '';
  /** The sides that have a gap, after which their bytes cannot be decoded. */
  readonly #broken = new Set<Side>();
  #isRequestComplete = false;

  constructor(connection: CapturedConnection, options: ExchangeOptions) {
    this.connection = connection;
    this.#options = options;
    this.#packet = new Collector(options.budget);
  }

  data(side: Side, bytes: Uint8Array, moment: Moment): void {
    this.moment = moment;
    this.bytes += bytes.length;
    if (this.connection.midway || this.#broken.has(side)) return;
    if (side === 'answerer') this.answer?.push(bytes, this.answerer());
    else if (this.header === undefined) this.#readHeader(bytes, false);
    else if (this.header.kind === 'packet') this.#packet.add(bytes);
    else this.request?.push(bytes, this.dialler());
  }

  gap(side: Side, missing: number, moment: Moment): void {
    this.moment = moment;
    this.missing += missing;
    this.#broken.add(side);
    this.#sideOf(side)?.end(false);
  }

  finished(side: Side, moment: Moment): void {
    this.moment = moment;
    if (this.connection.midway || this.#broken.has(side)) return;
    if (side === 'dialler') {
      if (this.header === undefined) this.#readHeader(NO_BYTES, true);
      this.#isRequestComplete = true;
    }
    this.#sideOf(side)?.end(true);
  }

  end(how: ConnectionEnd, moment: Moment): void {
    this.moment = moment;
    this.request?.end(false);
    this.answer?.end(false);
    this.#options.onEnd(this, how);
    // Free the buffers now, because the connection table keeps this object for a while.
    this.request?.dropTable();
    this.answer?.dropTable();
    this.request = undefined;
    this.answer = undefined;
    this.#packet.drop();
  }

  /** Returns the dialler, identified by its gossip address. */
  dialler(): Sender {
    return this.#sender(memberOf(this.connection, this.#advertised));
  }

  /** Returns the side that was dialled. Responses carry no cluster label, so this side is given the dialler's label. */
  answerer(): Sender {
    return this.#sender(this.connection.answerer);
  }

  /** Returns the packet of a dskit packet connection, or undefined if it is incomplete. */
  packet(): { readonly bytes: Uint8Array; readonly digestFits: boolean } | undefined {
    if (this.header?.kind !== 'packet' || this.header.malformed !== undefined || !this.#isRequestComplete)
      return undefined;
    const bytes = this.#packet.bytes();
    const end = bytes.length - DSKIT_DIGEST_BYTES;
    if (end < 0 || end > DSKIT_PACKET_MAX_BYTES) return undefined;
    const packet = bytes.subarray(0, end);
    const digest = createHash('md5').update(packet).digest();
    return { bytes: packet, digestFits: sameBytes(digest, bytes.subarray(end)) };
  }

  #sideOf(side: Side): StreamSide | undefined {
    return side === 'dialler' ? this.request : this.answer;
  }

  #sender(from: CapturedEndpoint): Sender {
    const { transport = 'unknown', kind = 'stream', label = NO_BYTES } = this.header ?? {};
    return createSender({ from, label, transport, kind, moment: this.moment });
  }

  #readHeader(bytes: Uint8Array, isEnd: boolean): void {
    this.#head = Buffer.concat([this.#head, bytes]);
    const state = decodeStreamHeader(this.#head, isEnd, 'auto');
    if (state.done) this.#begin(state.header);
    else if (this.#head.length > STREAM_HEADER_MAX_BYTES) this.#broken.add('dialler');
  }

  #begin(header: StreamHeader): void {
    this.header = header;
    this.#advertised = advertisedAddress(header, this.#head);
    const rest = this.#head.subarray(header.kind === 'packet' ? header.labelAt : header.bodyAt);
    this.#head = NO_BYTES;
    if (header.malformed !== undefined || !isGossip(header)) return;
    const dialler = this.dialler();
    this.#options.onLabel(dialler);
    if (header.kind === 'packet') {
      this.#packet.add(rest);
      return;
    }
    this.request = new StreamSide(this.#options, dialler);
    this.answer = new StreamSide(this.#options, this.answerer());
    this.request.push(rest, dialler);
  }
}

export function isGossip({ transport }: StreamHeader): boolean {
  return transport !== 'tls' && transport !== 'unknown';
}

/**
 * Returns the dialler's gossip endpoint. A TCP client's source port is not its gossip port. A dskit packet states the
 * sender's gossip port. For other traffic, this assumes that the dialler gossips on the port that it dialled, because
 * the members of a ring use the same port. That assumption can be wrong behind NAT, or if both sides are on the same
 * host.
 */
function memberOf({ dialler, answerer }: CapturedConnection, advertised: string): CapturedEndpoint {
  const [, address, port] = /^(.*):(\d{1,5})$/.exec(advertised) ?? [];
  const isOwn = address?.replace(/^\[|\]$/g, '') === dialler.address;
  return { address: dialler.address, port: isOwn ? Number(port) : answerer.port };
}

/**
 * Decodes one side of a stream incrementally, starting after the label. An encrypted message is decoded only once it is
 * complete.
 */
class StreamSide {
  readonly kinds: MessageCounts = {};
  /** A short description of each message. */
  readonly texts: string[] = [];
  encrypted: Encryption = 'no';
  exploit: ShieldReason | undefined;
  failure: CodecFailure | undefined;
  hasPushPull = false;
  readonly #options: StreamOptions;
  /** The member that sends this side of the stream, and the capture time of the bytes that are being read. */
  #sender: Sender;
  readonly #sealed: Collector;
  /** The size of the encrypted message, once its header has arrived. */
  #sealedBytes: number | undefined;
  #reader: StreamReader | undefined;
  #shield: StreamShield | undefined;
  #pairs: KvReader | undefined;
  /** For a push/pull: its rows so far, how many rows it announced, and how much of the memory budget they use. */
  readonly #rows: TableRow[] = [];
  #rowsAnnounced: number | undefined;
  #rowBytes = 0;
  /** Set once this side has stopped decoding, and ignores further bytes. */
  #isOver = false;

  constructor(options: StreamOptions, sender: Sender) {
    this.#options = options;
    this.#sender = sender;
    this.#sealed = new Collector(options.budget);
  }

  push(bytes: Uint8Array, sender: Sender): void {
    if (this.#isOver || bytes.length === 0) return;
    if (this.#reader === undefined && bytes[0] === MESSAGE_TYPE.encrypt) this.encrypted = 'sealed';
    this.#sender = sender;
    if (this.encrypted === 'no') this.#read(bytes);
    else this.#collect(bytes);
  }

  /** Signals the end of this side. `isComplete` is false if bytes are missing. */
  end(isComplete: boolean): void {
    this.#sealed.drop();
    if (isComplete && !this.#isOver && this.#reader !== undefined) this.failure = this.#reader.end().failure;
    this.#isOver = true;
  }

  /** Returns the members of a push/pull, or undefined if any are missing. */
  table(): CapturedTable | undefined {
    if (this.#rows.length !== this.#rowsAnnounced) return undefined;
    return { rows: this.#rows, evidence: this.#sender.evidence('push/pull') };
  }

  dropTable(): void {
    this.#options.budget.bytes -= this.#rowBytes;
    this.#rowBytes = 0;
  }

  #takeNode(node: PushPullNode): void {
    const { rings, budget } = this.#options;
    rings.node(this.#sender, node);
    const bytes = TABLE_ROW_BYTES + node.Name.length;
    if (!budget.hasRoom(this.#rowBytes, bytes)) return;
    this.#rowBytes += bytes;
    budget.bytes += bytes;
    this.#rows.push({ ...tupleOf(node.Name, node), isLiving: node.State <= NODE_STATE.suspect });
  }

  #read(bytes: Uint8Array): void {
    this.#shield ??= createStreamShield();
    const shield = finish(this.#shield.push(bytes));
    if (shield.state === 'exploit') this.exploit ??= shield.reason;
    this.#reader ??= this.#createReader();
    const { state, failure } = finish(this.#reader.push(bytes));
    this.failure = failure;
    this.#isOver = state === 'done' || state === 'failed';
  }

  #collect(bytes: Uint8Array): void {
    if (this.#sealed.add(bytes)) {
      this.#sealedBytes ??= sealedStreamBytes(this.#sealed.bytes());
      const size = this.#sealedBytes;
      if (size === undefined) return;
      if (this.#sealed.size >= size) this.#open(this.#sealed.bytes());
      else if (size <= SEALED_STREAM_HEADER_BYTES + SEALED_STREAM_MAX_BYTES) return;
    }
    this.#isOver = true;
    this.#sealed.drop();
  }

  #open(frame: Uint8Array): void {
    const { keyring } = this.#options;
    const opened = keyring === undefined ? undefined : openSealedStream(keyring, frame, this.#sender.source.label);
    if (opened === undefined) return;
    if (opened.ok) {
      this.encrypted = 'opened';
      this.#read(opened.value.plain);
      this.end(true);
    } else if (HARMFUL_PLAINTEXT.has(opened.reason)) {
      this.encrypted = 'opened';
      this.exploit = 'shield_empty_plaintext';
    }
  }

  #createReader(): StreamReader {
    const { rings } = this.#options;
    const add = (kind: string, text: string) => {
      this.kinds[kind] = (this.kinds[kind] ?? 0) + 1;
      this.texts.push(text);
    };
    return createStreamReader({
      pushPull: ({ nodes, userStateBytes, join }) => {
        this.hasPushPull = true;
        this.#rowsAnnounced = nodes;
        const what = join ? 'joining push/pull' : 'push/pull';
        add('pushPull', `${what} of ${nodes} nodes, ${userStateBytes} bytes of state`);
        // In dskit, the user state is a sequence of key-value pairs.
        if (this.#sender.source.transport !== 'dskit') return;
        this.#pairs = createKvReader((pair) => rings.pair(this.#sender, pair));
      },
      node: (node) => this.#takeNode(node),
      userMessage: (bytes) => add('user', `user message of ${bytes} bytes`),
      userData: (piece) => this.#pairs?.push(piece),
      message: (message) => {
        add(message.type, messageText(message));
        rings.message(this.#sender, message);
      },
    });
  }
}

/** The buffer limit for one side of a connection, and for all connections together. */
const COLLECTED_MAX_BYTES = 32 * 1024 * 1024;
const COLLECTED_TOTAL_MAX_BYTES = 128 * 1024 * 1024;

/** The approximate memory size of a push/pull row, excluding its name. */
const TABLE_ROW_BYTES = 128;

/** Tracks the total bytes that are buffered for incomplete messages, across all connections. */
export class CollectBudget {
  bytes = 0;
  /** How many Collector objects discarded their buffered data because a size limit was reached. */
  refused = 0;

  /** Whether a buffer that already holds `held` bytes may grow by `more` bytes. */
  hasRoom(held: number, more: number): boolean {
    return held + more <= COLLECTED_MAX_BYTES && this.bytes + more <= COLLECTED_TOTAL_MAX_BYTES;
  }
}

/** Buffers data that can be decoded only when complete: dskit packets and encrypted messages. */
class Collector {
  size = 0;
  readonly #budget: CollectBudget;
  #chunks: Uint8Array[] = [];
  #isRefused = false;

  constructor(budget: CollectBudget) {
    this.#budget = budget;
  }

  /**
   * Appends a copy of `bytes`. Returns false once a limit is reached; then everything is dropped, and nothing more is
   * collected.
   */
  add(bytes: Uint8Array): boolean {
    if (!this.#budget.hasRoom(this.size, bytes.length) && !this.#isRefused) {
      this.#isRefused = true;
      this.#budget.refused++;
      this.drop();
    }
    if (this.#isRefused) return false;
    this.#chunks.push(Uint8Array.from(bytes));
    this.size += bytes.length;
    this.#budget.bytes += bytes.length;
    return true;
  }

  /** Returns all buffered bytes. The result is valid until the next call. */
  bytes(): Uint8Array {
    if (this.#chunks.length > 1) this.#chunks = [Buffer.concat(this.#chunks)];
    return this.#chunks[0] ?? NO_BYTES;
  }

  drop(): void {
    this.#budget.bytes -= this.size;
    this.size = 0;
    this.#chunks = [];
  }
}

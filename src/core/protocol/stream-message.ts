/**
 * Reads the plaintext message that follows the label on a native stream. The reader processes bytes as they arrive, and
 * uses limited memory. The message may be a push/pull (read row by row), a user message, or one of the small messages
 * (a ping, an ack or an error). Each may have a compress layer. Mirrors memberlist net.go `readStream`, `handleConn`,
 * `readRemoteState` and `readUserMsg`.
 */

import { ByteQueue } from './codec/byte-queue.ts';
import { COMPRESS, COMPRESS_ALGORITHM } from './codec/compression.ts';
import { LzwDecoder } from './codec/lzw.ts';
import { decodeStruct, type Schema } from './codec/msgpack.ts';
import {
  bytesLength,
  type FieldVisitor,
  fieldByKey,
  integerAt,
  isList,
  rawStart,
  SCAN,
  type ScanField,
  type ScanPlan,
  scanPlan,
  scanStruct,
  skipField,
  skipKey,
  skipValue,
  structHead,
} from './codec/msgpack-scan.ts';
import { decodeSnappy } from './codec/snappy.ts';
import {
  COMPRESSED_MAX_BYTES,
  DECOMPRESSED_MAX_BYTES,
  PUSH_PULL_NODES_MAX,
  STREAM_STRUCT_MAX_BYTES,
  USER_STATE_MAX_BYTES,
} from './limits.ts';
import { MESSAGE_TYPE } from './message-type.ts';
import {
  decodeMessage,
  MESSAGE_SCHEMAS,
  type Message,
  PUSH_PULL_HEADER,
  PUSH_PULL_NODE,
  type PushPullNode,
  USER_HEADER,
} from './messages.ts';
import { type CodecFailure, type CodecReason, failed } from './reason.ts';
import { eludesDecoder } from './spelling.ts';
import { feed, join, piecesOf, type Work } from './work.ts';

interface PushPullHead {
  readonly nodes: number;
  readonly userStateBytes: number;
  readonly join: boolean;
}

/**
 * Receives the parts of a message in order. Views are valid only during the call. A message may turn out to be
 * unreadable after its first parts were delivered, so only the reader's final state shows whether it was valid.
 */
export interface StreamVisitor {
  pushPull?(head: PushPullHead): void;
  /**
   * Receives the raw msgpack of one member's entry in a push/pull, from `at` to `end` of `bytes`. Unlike `node`, this
   * is called even if the entry's fields have the wrong types.
   */
  row?(bytes: Uint8Array, at: number, end: number): void;
  node?(node: PushPullNode): void;
  /** The header of a user message: how many bytes follow. */
  userMessage?(bytes: number): void;
  /** A piece of a push/pull's user state or of a user message. */
  userData?(piece: Uint8Array): void;
  /** A ping, its ack, or an error. */
  message?(message: Message): void;
  /**
   * The start of a compress layer: its algorithm (COMPRESS_ALGORITHM, or an unknown number), and the length of the
   * compressed bytes.
   */
  compressed?(algorithm: number, bytes: number): void;
  /** A piece of the compress layer's content. */
  decompressed?(piece: Uint8Array): void;
}

/**
 * The defaults are the limits of current memberlist. Older memberlist releases have no byte limits, so a caller may
 * raise `userBytes` and `expandedBytes`.
 */
export interface StreamBounds {
  /** Defaults to PUSH_PULL_NODES_MAX. */
  readonly nodes?: number;
  /** The limit for user states and user messages. Defaults to USER_STATE_MAX_BYTES. */
  readonly userBytes?: number;
  /** The maximum decompressed size of a compress layer. Defaults to DECOMPRESSED_MAX_BYTES. */
  readonly expandedBytes?: number;
}

export interface StreamProgress {
  /**
   * The state of the reader:
   * - `reading`: the rest of the message may still turn out to be unreadable.
   * - `body`: only raw user data of an allowed length is missing. This state never occurs inside a compress layer.
   * - `done`: the message is complete. As in memberlist, any further bytes are ignored.
   * - `failed`: the message cannot be read. This is permanent.
   */
  readonly state: 'reading' | 'body' | 'done' | 'failed';
  readonly failure?: CodecFailure;
}

export interface StreamReader {
  push(chunk: Uint8Array): Work<StreamProgress>;
  /** No more bytes will come. */
  end(): StreamProgress;
}

const READING: StreamProgress = Object.freeze({ state: 'reading' });
const BODY: StreamProgress = Object.freeze({ state: 'body' });
const DONE: StreamProgress = Object.freeze({ state: 'done' });

/**
 * Failures inside a compress layer that stop the reader immediately. After any other failure, the layer is still read
 * to its end, so that a decompression bomb later in the layer is detected.
 */
const FINAL: ReadonlySet<CodecReason> = new Set([
  'length_claim',
  'disguised',
  'depth_limit',
  'entries_limit',
  'nodes_limit',
  'user_bytes_limit',
]);

export function createStreamReader(visitor: StreamVisitor, bounds: StreamBounds = {}): StreamReader {
  return new LayeredReader(visitor, bounds);
}

/** Reads a message with or without a compress layer. */
class LayeredReader implements StreamReader {
  readonly #visitor: StreamVisitor;
  readonly #expandedBytes: number;
  readonly #message: MessageReader;
  #compress: CompressReader | undefined;
  #isStarted = false;

  constructor(visitor: StreamVisitor, bounds: StreamBounds) {
    this.#visitor = visitor;
    this.#expandedBytes = bounds.expandedBytes ?? DECOMPRESSED_MAX_BYTES;
    this.#message = new MessageReader(visitor, bounds);
  }

  *push(chunk: Uint8Array): Work<StreamProgress> {
    if (chunk.length === 0) return this.#progress();
    let rest = chunk;
    if (!this.#isStarted && chunk[0] === MESSAGE_TYPE.compress) {
      this.#compress = new CompressReader(this.#visitor, this.#expandedBytes, this.#message);
      rest = chunk.subarray(1);
    }
    this.#isStarted = true;
    if (this.#compress === undefined) yield* this.#message.pushInSteps(rest);
    else if (!this.#compress.done) {
      yield* this.#compress.push(rest);
      if (this.#compress.done) this.#message.end();
    }
    return this.#progress();
  }

  end(): StreamProgress {
    (this.#compress ?? this.#message).end();
    return this.#progress();
  }

  #progress(): StreamProgress {
    const message = this.#message;
    const compress = this.#compress;
    const inner = message.failure;
    if (compress === undefined) {
      if (inner !== undefined) return { state: 'failed', failure: inner };
      return message.done ? DONE : message.verified ? BODY : READING;
    }
    // A stream can have two faults: an error in the decompressed message that stops the reader (see FINAL), and corrupt
    // compressed data further on. In that case, report the error in the message. Otherwise the result would depend on
    // whether both faults arrive in the same chunk.
    const final = inner !== undefined && FINAL.has(inner.reason) ? inner : undefined;
    const failure = final ?? compress.failure ?? (compress.done ? inner : undefined);
    if (failure !== undefined) return { state: 'failed', failure };
    return compress.done ? DONE : READING;
  }
}

type MessagePhase = 'type' | 'header' | 'rows' | 'body' | 'done';

const REASON_OF_SCAN: Readonly<Record<number, CodecReason>> = {
  [SCAN.truncated]: 'truncated',
  [SCAN.invalid]: 'field_type',
  [SCAN.claim]: 'length_claim',
  [SCAN.depth]: 'depth_limit',
  [SCAN.entries]: 'entries_limit',
  [SCAN.disguised]: 'disguised',
};

/** The schemas of the messages that streams carry, by message type. */
const SCHEMAS: Readonly<Record<number, Schema>> = {
  [MESSAGE_TYPE.pushPull]: PUSH_PULL_HEADER,
  [MESSAGE_TYPE.user]: USER_HEADER,
  [MESSAGE_TYPE.ping]: MESSAGE_SCHEMAS.ping,
  [MESSAGE_TYPE.ackResp]: MESSAGE_SCHEMAS.ackResp,
  [MESSAGE_TYPE.err]: MESSAGE_SCHEMAS.err,
};
const PLANS: Readonly<Record<number, ScanPlan>> = Object.fromEntries(
  Object.entries(SCHEMAS).map(([type, schema]) => [type, scanPlan(schema)]),
);
const NODE_PLAN = scanPlan(PUSH_PULL_NODE);

/** Reads the message itself, decompressed. */
class MessageReader {
  readonly #visitor: StreamVisitor;
  readonly #bounds: Required<Omit<StreamBounds, 'expandedBytes'>>;
  readonly #pending = new ByteQueue();
  #phase: MessagePhase = 'type';
  #type = 0;
  #rowsLeft = 0;
  #bodyLeft = 0;
  #failure: CodecFailure | undefined;
  /** The integers of the header, by their position in its schema. */
  readonly #numbers = [0, 0, 0];

  constructor(visitor: StreamVisitor, bounds: StreamBounds) {
    this.#visitor = visitor;
    this.#bounds = {
      nodes: Math.min(bounds.nodes ?? PUSH_PULL_NODES_MAX, PUSH_PULL_NODES_MAX),
      userBytes: bounds.userBytes ?? USER_STATE_MAX_BYTES,
    };
  }

  get failure(): CodecFailure | undefined {
    return this.#failure;
  }

  /** Whether the header and rows are complete, so that at most user data is missing. */
  get verified(): boolean {
    return this.#failure === undefined && (this.#phase === 'body' || this.#phase === 'done');
  }

  get done(): boolean {
    return this.#failure === undefined && this.#phase === 'done';
  }

  *pushInSteps(chunk: Uint8Array): Work {
    for (const piece of piecesOf(chunk)) {
      this.push(piece);
      const skipsRest = this.#failure !== undefined || (this.verified && this.#visitor.userData === undefined);
      if (!skipsRest) yield piece.length;
    }
  }

  /** Reads as much as possible. Bytes after the end of the message, or after a failure, are ignored. */
  push(chunk: Uint8Array): void {
    if (this.verified) this.#body(chunk);
    if (this.#failure !== undefined || this.verified) return;
    // Complete structs are parsed in place. Only the start of an incomplete struct is copied, to wait for the next
    // chunk.
    const kept = this.#pending.length > 0;
    if (kept) this.#pending.append(chunk);
    const view = kept ? this.#pending.view() : chunk;
    const taken = this.#parse(view);
    const after = view.subarray(taken);
    if (this.#failure !== undefined || this.verified) {
      this.#pending.take(this.#pending.length);
      if (this.verified) this.#body(after);
    } else if (kept) this.#pending.take(taken);
    else if (after.length > 0) this.#pending.append(after);
  }

  /** No more bytes will come. */
  end(): void {
    if (this.#phase !== 'done') this.#failure ??= failed('truncated', 0);
  }

  /** Parses the complete structs in `bytes`, and returns the number of bytes consumed. */
  #parse(bytes: Uint8Array): number {
    let at = 0;
    if (this.#phase === 'type') {
      this.#type = bytes[0] as number;
      if (PLANS[this.#type] === undefined) this.#failure = failed('type_unexpected', 0);
      this.#phase = 'header';
      at = 1;
    }
    while (this.#failure === undefined && (this.#phase === 'header' || this.#phase === 'rows')) {
      const next = this.#phase === 'header' ? this.#header(bytes, at) : this.#row(bytes, at);
      if (next === SCAN.truncated) break;
      if (next >= 0) at = next;
      else this.#failure ??= failed(REASON_OF_SCAN[next] as CodecReason, at);
    }
    return at;
  }

  /**
   * The reader rescans an incomplete struct from its start for every chunk. To limit that work, it limits the struct's
   * length and its number of entries (structHead). The same limits apply to a struct that arrives in one piece, so that
   * the result does not depend on chunking.
   */
  #scan<C>(bytes: Uint8Array, at: number, plan: ScanPlan, visit: FieldVisitor<C>, context: C): number {
    const end = Math.min(bytes.length, at + STREAM_STRUCT_MAX_BYTES);
    const head = structHead(bytes, at, end);
    const next = typeof head === 'number' ? head : scanStruct(bytes, at, end, plan, visit, context);
    return next === SCAN.truncated && end < bytes.length ? SCAN.entries : next;
  }

  #header(bytes: Uint8Array, at: number): number {
    this.#numbers.fill(0);
    const end = this.#scan(bytes, at, PLANS[this.#type] as ScanPlan, noteNumber, this.#numbers);
    if (end < 0) return end;
    const [first = 0, second = 0, third = 0] = this.#numbers;
    if (this.#type === MESSAGE_TYPE.pushPull) this.#pushPull(first, second, third !== 0);
    else if (this.#type === MESSAGE_TYPE.user) this.#user(first);
    else this.#message(bytes.subarray(at, end));
    return eludesDecoder(bytes, at, end, SCHEMAS[this.#type] as Schema) ? SCAN.disguised : end;
  }

  #pushPull(nodes: number, userStateBytes: number, join: boolean): void {
    if (nodes < 0 || nodes > this.#bounds.nodes) this.#failure = failed('nodes_limit', 1);
    else if (this.#isTooLong(userStateBytes)) this.#failure = failed('user_bytes_limit', 1);
    else {
      this.#rowsLeft = nodes;
      this.#bodyLeft = userStateBytes;
      this.#visitor.pushPull?.({ nodes, userStateBytes, join });
      this.#phase = 'rows';
      this.#afterRows();
    }
  }

  #user(bytes: number): void {
    if (this.#isTooLong(bytes)) this.#failure = failed('user_bytes_limit', 1);
    else {
      this.#bodyLeft = bytes;
      this.#visitor.userMessage?.(bytes);
      this.#afterRows();
    }
  }

  #isTooLong(bytes: number): boolean {
    return bytes < 0 || bytes > this.#bounds.userBytes;
  }

  #message(body: Uint8Array): void {
    this.#phase = 'done';
    if (this.#visitor.message === undefined) return;
    const message = decodeMessage(Buffer.concat([Uint8Array.of(this.#type), body]));
    if (message.ok) this.#visitor.message(message.value);
    else this.#failure = message;
  }

  #row(bytes: Uint8Array, at: number): number {
    const end = this.#scan(bytes, at, NODE_PLAN, noField, undefined);
    if (end < 0) return end;
    this.#visitor.row?.(bytes, at, end);
    if (this.#visitor.node !== undefined) {
      const node = decodeStruct(bytes, at, PUSH_PULL_NODE);
      if (node.ok) this.#visitor.node(node.value.fields);
      else this.#failure = node;
    }
    this.#rowsLeft--;
    this.#afterRows();
    return end;
  }

  #afterRows(): void {
    if (this.#rowsLeft > 0) return;
    this.#phase = this.#bodyLeft > 0 ? 'body' : 'done';
  }

  /** Passes the user data to the visitor, and ignores any bytes after it. */
  #body(chunk: Uint8Array): void {
    const piece = chunk.subarray(0, this.#bodyLeft);
    this.#bodyLeft -= piece.length;
    if (piece.length > 0) this.#visitor.userData?.(piece);
    if (this.#bodyLeft === 0) this.#phase = 'done';
  }
}

function noField(): number {
  return 0;
}

/** Stores the integer fields of a header. Booleans are stored as 0 and 1. */
function noteNumber(field: number, bytes: Uint8Array, at: number, _end: number, numbers: number[]): number {
  if (field < numbers.length) numbers[field] = bytes[at] === 0xc3 ? 1 : integerAt(bytes, at) || 0;
  return 0;
}

const COMPRESS_PLAN = scanPlan(COMPRESS);
/**
 * The reader uses `eludesDecoder` to check that an unknown field of a compress layer can be decoded. That function
 * accepts only whole structs, so the reader adds one of these prefixes to turn the field into a one-field struct.
 * ONE_ENTRY is the prefix for a map entry. ONE_ELEMENT is the prefix for a list element, and adds an empty field name.
 */
const ONE_ENTRY = Uint8Array.of(0x81);
const ONE_ELEMENT = Uint8Array.of(0x81, 0xa0);
/** The positions of the fields Algo and Buf in a compress layer's struct. */
const ALGO = 0;
const BUF = 1;

/**
 * Reads a compress layer, `msgpack{Algo, Buf}`, and decompresses Buf while it arrives: LZW in pieces, a Snappy block
 * once it is complete.
 */
class CompressReader {
  readonly #visitor: StreamVisitor;
  readonly #maxBytes: number;
  readonly #message: MessageReader;
  readonly #pending = new ByteQueue();
  /** Which part of the struct the reader is in. `buf` means the compressed bytes in the struct's Buf field. */
  #phase: 'head' | 'entries' | 'buf' | 'done' = 'head';
  #isMap = true;
  #entry = 0;
  #entries = 0;
  #algorithm: number = COMPRESS_ALGORITHM.lzw;
  readonly #seen = new Set<number>();
  #bufLeft = 0;
  #lzw: LzwDecoder | undefined;
  /** The bytes of a Snappy block that have arrived so far. */
  readonly #block: Uint8Array[] = [];
  #expanded = 0;
  #failure: CodecFailure | undefined;
  /**
   * The error from decompressing the Buf field, if any. The reader reports the error only once the whole struct has
   * arrived, because memberlist does not start to decompress before then.
   */
  #verdict: CodecReason | undefined = 'lzw_truncated';

  /** `message` receives the decompressed bytes. */
  constructor(visitor: StreamVisitor, maxBytes: number, message: MessageReader) {
    this.#visitor = visitor;
    this.#maxBytes = maxBytes;
    this.#message = message;
  }

  get failure(): CodecFailure | undefined {
    return this.#failure;
  }

  get done(): boolean {
    return this.#phase === 'done';
  }

  *push(chunk: Uint8Array): Work {
    let rest = chunk;
    if (this.#phase === 'buf') rest = rest.subarray(yield* this.#takeBuf(rest));
    for (const piece of piecesOf(rest)) {
      if (piece.length === 0 || this.#failure !== undefined || this.done) return;
      this.#pending.append(piece);
      yield* this.#parse();
      // Bytes after the struct are ignored, so they do not count against the limit.
      if (!this.done && this.#pending.length > STREAM_STRUCT_MAX_BYTES) this.#failure ??= failed('entries_limit', 0);
    }
  }

  end(): void {
    if (this.#phase !== 'done') this.#failure ??= failed('truncated', 0);
  }

  *#parse(): Work {
    while (this.#failure === undefined && this.#phase !== 'done' && this.#pending.length > 0) {
      const bytes = this.#pending.view();
      const next =
        this.#phase === 'head'
          ? this.#head(bytes)
          : this.#phase === 'buf'
            ? yield* this.#takeBuf(bytes)
            : this.#next(bytes);
      if (next === SCAN.truncated) return;
      if (next < 0) this.#failure ??= failed(REASON_OF_SCAN[next] as CodecReason, 0);
      else this.#pending.take(next);
    }
  }

  #head(bytes: Uint8Array): number {
    const found = structHead(bytes, 0, bytes.length);
    if (typeof found === 'number') return found;
    this.#isMap = found.isMap;
    this.#entries = found.entries;
    this.#phase = 'entries';
    this.#finish();
    return found.next;
  }

  /** Reads one field of the struct. For the Buf field, it stops before the compressed bytes. */
  #next(bytes: Uint8Array): number {
    let at = 0;
    let field = this.#isMap || this.#entry >= COMPRESS_PLAN.fields.length ? -1 : this.#entry;
    if (this.#isMap) {
      at = skipKey(bytes, 0, bytes.length);
      if (at < 0) return at;
      field = fieldByKey(COMPRESS_PLAN, bytes, 0, at);
      if (field === SCAN.disguised) return field;
    }
    // Refuse a repeated field, and an Algo that comes after Buf. The reader decompresses Buf as it arrives, so it must
    // know the algorithm by then. Members always write Algo first.
    if (field >= 0 && (this.#seen.has(field) || this.#seen.has(BUF))) return SCAN.disguised;
    const next = field === BUF ? this.#startBuf(bytes, at) : this.#value(field, bytes, at);
    if (next < 0) return next;
    this.#seen.add(field);
    this.#entry++;
    // An empty block is not valid. If more bytes follow, their verdict replaces this one.
    if (field === BUF && this.#algorithm === COMPRESS_ALGORITHM.snappy) this.#verdict = 'snappy_corrupt';
    if (field === BUF && this.#bufLeft > 0) this.#phase = 'buf';
    else this.#finish();
    return next;
  }

  #value(field: number, bytes: Uint8Array, at: number): number {
    if (field !== ALGO) return this.#unknown(bytes, at);
    const next = skipField(COMPRESS_PLAN.fields[ALGO] as ScanField, bytes, at, bytes.length);
    if (next >= 0) this.#algorithm = integerAt(bytes, at);
    return next;
  }

  /** Skips an unknown field. Its entry starts at offset 0, and its value at `at`. */
  #unknown(bytes: Uint8Array, at: number): number {
    const next = skipValue(bytes, at, bytes.length);
    if (next < 0) return next;
    const struct = Buffer.concat([this.#isMap ? ONE_ENTRY : ONE_ELEMENT, bytes.subarray(0, next)]);
    return eludesDecoder(struct, 0, struct.length, COMPRESS) ? SCAN.disguised : next;
  }

  #startBuf(bytes: Uint8Array, at: number): number {
    if (at >= bytes.length) return SCAN.truncated;
    if (isList(bytes[at])) return SCAN.disguised;
    if (bytes[at] === 0xc0) return at + 1;
    const start = rawStart(bytes, at);
    if (start < 0) return SCAN.invalid;
    if (start > bytes.length) return SCAN.truncated;
    this.#bufLeft = bytesLength(bytes, at);
    if (this.#bufLeft > COMPRESSED_MAX_BYTES * Math.max(1, this.#maxBytes / DECOMPRESSED_MAX_BYTES)) return SCAN.claim;
    this.#visitor.compressed?.(this.#algorithm, this.#bufLeft);
    if (this.#algorithm === COMPRESS_ALGORITHM.lzw) this.#lzw = new LzwDecoder(this.#maxBytes);
    else if (this.#algorithm !== COMPRESS_ALGORITHM.snappy) this.#verdict = 'compress_algorithm';
    return start;
  }

  /** Consumes the compressed bytes of the struct's Buf field, and returns how many bytes it consumed. */
  *#takeBuf(bytes: Uint8Array): Work<number> {
    const piece = bytes.subarray(0, this.#bufLeft);
    const isSnappy = this.#algorithm === COMPRESS_ALGORITHM.snappy;
    this.#bufLeft -= piece.length;
    if (this.#lzw !== undefined) yield* this.#unpackLzw(this.#lzw, piece);
    else if (isSnappy) yield* feed([piece], (part) => this.#block.push(Buffer.from(part)));
    if (this.#bufLeft > 0) return piece.length;
    this.#phase = 'entries';
    if (isSnappy) yield* this.#unpackSnappy();
    this.#finish();
    return piece.length;
  }

  *#unpackLzw(lzw: LzwDecoder, piece: Uint8Array): Work {
    const failure = yield* lzw.push(piece, (out) => {
      this.#expanded += out.length;
      this.#visitor.decompressed?.(out);
      this.#message.push(out);
    });
    if (failure?.reason === 'expanded_limit') this.#failure = failed(failure.reason, 0);
    else this.#verdict = failure?.reason ?? (lzw.ended() ? undefined : 'lzw_truncated');
  }

  *#unpackSnappy(): Work {
    const opened = yield* decodeSnappy(yield* join(this.#block.splice(0)), this.#maxBytes);
    this.#verdict = opened.ok ? undefined : opened.reason;
    if (opened.ok) {
      this.#expanded = opened.value.length;
      yield* feed([opened.value], (piece) => this.#visitor.decompressed?.(piece));
      if (this.#expanded > 0) yield* this.#message.pushInSteps(opened.value);
    } else if (opened.reason === 'expanded_limit') this.#failure = opened;
  }

  #finish(): void {
    if (this.#entry < this.#entries || this.#failure !== undefined) return;
    this.#phase = 'done';
    if (this.#verdict !== undefined) this.#failure = failed(this.#verdict, 0);
    // If the decompressed message is empty, memberlist up to v0.6.0 still reads its first byte, and crashes.
    else if (this.#expanded === 0) this.#failure = failed('empty', 0);
  }
}

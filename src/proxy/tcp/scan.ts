/**
 * Scans a stream's message for exploits (the shield) and for quarantined members, before the message is forwarded. An
 * encrypted message is decrypted first. Afterwards the scan returns the bytes to forward in place of the message. A
 * scan does no I/O: buffer.ts feeds it.
 */

import { noteBufferBytes } from '../../base/process/heap.ts';
import type { FrameSource } from '../../core/gossip/gossip.ts';
import type { QuarantineSet } from '../../core/gossip/merge/quarantine.ts';
import { quarantineDecompressed, quarantinePushPull } from '../../core/gossip/merge/quarantine-messages.ts';
import type { SealOutcome } from '../../core/policy/counters.ts';
import type { ShieldReason } from '../../core/policy/reason.ts';
import {
  createShieldedReader,
  createStreamChecks,
  type StreamChecks,
  type StreamShieldLimits,
} from '../../core/policy/shield.ts';
import { COMPRESS_ALGORITHM } from '../../core/protocol/codec/compression.ts';
import {
  type Keyring,
  type OpenedSeal,
  openSealedStreamInSteps,
  SEALED_STREAM_HEADER_BYTES,
  type SealForm,
  sealedStreamBytes,
  sealStreamInSteps,
} from '../../core/protocol/encryption.ts';
import { SEALED_STREAM_MAX_BYTES } from '../../core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import type { MalformedReason } from '../../core/protocol/reason.ts';
import { Scratch } from '../../core/protocol/scratch.ts';
import type { StreamProgress, StreamReader, StreamVisitor } from '../../core/protocol/stream-message.ts';
import { join, piecesOf, type Work } from '../../core/protocol/work.ts';
import type { SealLabels } from '../judge.ts';

const NO_BYTES = new Uint8Array(0);
/** The most that a socket delivers at once. */
const READ_BYTES = 64 * 1024;
/** By how much a kept message may exceed its compressed size. Member rows compress well, but tokens do not. */
const KEPT_EXPANSION_BYTES = 128 * 1024;

/** How a scanned message is to be labelled and encrypted when it is forwarded. */
export interface ReleaseAs {
  readonly labelled: boolean;
  /**
   * The AES-GCM associated data with which to re-encrypt a decrypted message: either the label, or none. If undefined,
   * the scan makes the same choice as the sender of the message did.
   */
  readonly form: SealForm | undefined;
  /** The position of the key with which to re-encrypt. If undefined, the scan uses the sender's key. */
  readonly key?: number | undefined;
}

export interface Released {
  /**
   * The bytes to forward in place of the received bytes. If the scan changed nothing, these are the received buffers,
   * not copies. Undefined if nothing may be forwarded.
   */
  readonly bytes: readonly Uint8Array[] | undefined;
  readonly resealed: boolean;
  /** The number of foreign members' alive entries and hash ring instances that quarantine removed. */
  readonly stripped: number;
  readonly dropped: number;
}

/** Parses one message as it arrives. Never throws, whatever the input is. */
export abstract class StreamScan {
  /**
   * Receives the next bytes after the label. Returns true once the scan needs no more bytes. The scan may retain the
   * chunk, so the caller must not modify the chunk.
   */
  abstract push(chunk: Uint8Array): Work<boolean>;

  /** Returns the bytes received so far, unmodified. */
  abstract taken(): readonly Uint8Array[];

  /** Returns the bytes to forward, and drops its references to them. Call this once, when the scan is done. */
  abstract release(as: ReleaseAs): Work<Released>;

  *end(): Work {}

  /** The exploit that would harm the receiver; undefined if none was found. */
  exploit(): ShieldReason | undefined {
    return undefined;
  }

  /** Returns the reason why the frame is invalid, or undefined if it may be valid. */
  malformed(): MalformedReason | undefined {
    return undefined;
  }

  /** Returns how many bytes of memory the message makes its receiver allocate. */
  announcedBytes(): number {
    return 0;
  }

  /** Returns the total number of bytes that the scan needs, or 0 while that is unknown. */
  needsBytes(): number {
    return 0;
  }

  /**
   * Returns the kind of associated data with which the message was decrypted, or `no_key` if no key decrypts it.
   * Undefined if the message is not encrypted or is incomplete.
   */
  sealed(): SealOutcome | undefined {
    return undefined;
  }

  /** Returns how the message was encrypted. Undefined if it is not encrypted, or no key decrypts it. */
  opened(): OpenedSeal | undefined {
    return undefined;
  }

  /** Whether the bytes received so far are a ping (SeenFrame.isProbe). */
  isProbe(): boolean {
    return false;
  }

  /** Whether the message is a packet that carries, or may carry, broadcasts (PacketPayload.hasBroadcasts). */
  hasBroadcasts(): boolean {
    return false;
  }

  /** Whether the message is a packet with a probe that should not wait (PacketPayload.isUrgent). */
  isUrgent(): boolean {
    return false;
  }

  /**
   * Strips the gossip broadcasts from the bytes to forward (PacketPayload.stripBroadcasts). Returns false if the
   * message is not a dskit packet, or if nothing would be left to forward.
   */
  stripBroadcasts(): boolean {
    return false;
  }

  /**
   * Whether the message's own content shows that the message is complete. If so, it does not matter how the connection
   * ended.
   */
  isWhole?(): Work<boolean>;

  /**
   * Returns the part of a dskit packet that follows the label. Undefined if the message is not a dskit packet, or is
   * not complete yet. Call this before `release`.
   */
  packet(): Uint8Array | undefined {
    return undefined;
  }
}

export function unchanged(bytes: readonly Uint8Array[]): Released {
  return { bytes, resealed: false, stripped: 0, dropped: 0 };
}

/** The rules to apply when scanning a stream's message. A rule that is false or undefined does not apply. */
export interface StreamRules extends SealLabels {
  readonly shield: boolean;
  /** The size limits of a message, for both the exploit scan and quarantine. */
  readonly limits: StreamShieldLimits;
  readonly quarantine: QuarantineSet | undefined;
  readonly keyring: Keyring | undefined;
  readonly source: FrameSource;
  /** If false, the scan only looks for exploits, and keeps nothing for `release`. */
  readonly releases: boolean;
}

export function needsScan({ shield, quarantine, keyring }: StreamRules, messageType: number | undefined): boolean {
  if (messageType === undefined) return false;
  if (messageType === MESSAGE_TYPE.encrypt) return keyring !== undefined;
  return shield || quarantine !== undefined;
}

export function createStreamScan(rules: StreamRules): StreamScan {
  return new MessageScan(rules);
}

/** Chooses the scan by the first byte, which shows whether the message is encrypted. */
class MessageScan extends StreamScan {
  readonly #rules: StreamRules;
  #of: StreamScan;
  #started = false;

  constructor(rules: StreamRules) {
    super();
    this.#rules = rules;
    this.#of = new PlainScan({ ...rules, shield: false, quarantine: undefined });
  }

  push(chunk: Uint8Array): Work<boolean> {
    if (!this.#started && chunk.length > 0) {
      this.#started = true;
      if (chunk[0] !== MESSAGE_TYPE.encrypt) this.#of = new PlainScan(this.#rules);
      else if (this.#rules.keyring !== undefined) this.#of = new SealedScan(this.#rules, this.#rules.keyring);
    }
    return this.#of.push(chunk);
  }

  taken(): readonly Uint8Array[] {
    return this.#of.taken();
  }

  release(as: ReleaseAs): Work<Released> {
    return this.#of.release(as);
  }

  override end(): Work {
    return this.#of.end();
  }

  override exploit(): ShieldReason | undefined {
    return this.#of.exploit();
  }

  override announcedBytes(): number {
    return this.#of.announcedBytes();
  }

  override needsBytes(): number {
    return this.#of.needsBytes();
  }

  override sealed(): SealOutcome | undefined {
    return this.#of.sealed();
  }

  override opened(): OpenedSeal | undefined {
    return this.#of.opened();
  }

  override isProbe(): boolean {
    return this.#of.isProbe();
  }
}

/** Scans a message that is not encrypted, or that was decrypted. */
class PlainScan extends StreamScan {
  readonly #rules: StreamRules;
  #chunks: Uint8Array[] = [];
  readonly #shield: StreamChecks | undefined;
  #clear: boolean;
  #exploit: ShieldReason | undefined;
  /** Undefined if no rule applies, and after the release. */
  #reader: StreamReader | undefined;
  /**
   * Whether quarantine needs more bytes, because it edits complete messages. It does not edit memberlist's user
   * messages, so the scan does not wait for the end of those.
   */
  #wanted: boolean;
  #isUser = false;
  #whole = false;
  #first: number | undefined;
  /**
   * The content of the compress layer, which quarantine would otherwise have to decompress again. Undefined if it is
   * much larger than the bytes received, because only those count towards the budget for buffered bytes.
   */
  #content: { readonly algorithm: 0 | 1; readonly pieces: Uint8Array[]; bytes: number } | undefined;
  #receivedBytes = 0;

  constructor(rules: StreamRules) {
    super();
    this.#rules = rules;
    this.#shield = rules.shield ? createStreamChecks(rules.limits) : undefined;
    this.#clear = this.#shield === undefined;
    this.#wanted = rules.quarantine !== undefined;
    this.#reader = this.#isDone() ? undefined : createShieldedReader(this.#createVisitor(), rules.limits);
  }

  *push(chunk: Uint8Array): Work<boolean> {
    this.#first ??= chunk[0];
    this.#receivedBytes += chunk.length;
    if (this.#rules.releases) this.#chunks.push(chunk);
    if (this.#reader !== undefined && !this.#isDone()) this.#follow(yield* this.#reader.push(chunk), false);
    return this.#isDone();
  }

  override *end(): Work {
    if (this.#reader !== undefined && !this.#isDone()) this.#follow(this.#reader.end(), true);
    yield 0;
  }

  taken(): readonly Uint8Array[] {
    return this.#chunks;
  }

  override exploit(): ShieldReason | undefined {
    return this.#exploit;
  }

  override announcedBytes(): number {
    return this.#shield?.announcedBytes() ?? 0;
  }

  override isProbe(): boolean {
    return this.#first === MESSAGE_TYPE.ping;
  }

  *release(): Work<Released> {
    const { quarantine, source, limits } = this.#rules;
    const chunks = this.#chunks;
    const content = this.#content;
    this.#chunks = [];
    this.#content = undefined;
    this.#reader = undefined;
    if (quarantine === undefined || this.#isUser || !this.#whole) return unchanged(chunks);
    using scratch = new Scratch();
    const whole = yield* join(content?.pieces ?? chunks, scratch);
    const result =
      content === undefined
        ? yield* quarantinePushPull(whole, quarantine, source, limits.decompressedBytes)
        : yield* quarantineDecompressed(whole, content.algorithm, quarantine, source);
    if (result === undefined || result.stripped + result.dropped === 0) return unchanged(chunks);
    // A changed message is a new buffer.
    const { message, stripped, dropped } = result;
    return { bytes: message === undefined ? undefined : [message], resealed: false, stripped, dropped };
  }

  #isDone(): boolean {
    return this.#exploit !== undefined || (this.#clear && !this.#wanted);
  }

  #createVisitor(): StreamVisitor {
    const checks = this.#shield?.visitor ?? {};
    if (!this.#wanted) return checks;
    return {
      ...checks,
      userMessage: (bytes) => {
        checks.userMessage?.(bytes);
        this.#isUser = true;
      },
      compressed: (algorithm, bytes) => {
        checks.compressed?.(algorithm, bytes);
        if (algorithm === COMPRESS_ALGORITHM.lzw || algorithm === COMPRESS_ALGORITHM.snappy)
          this.#content = { algorithm, pieces: [], bytes: 0 };
      },
      decompressed: (piece) => {
        if (this.#content === undefined) return;
        this.#content.bytes += piece.length;
        if (this.#content.bytes > this.#receivedBytes + KEPT_EXPANSION_BYTES) this.#content = undefined;
        else this.#content.pieces.push(Buffer.from(piece));
        noteBufferBytes(piece.length);
      },
    };
  }

  #follow(progress: StreamProgress, isOver: boolean): void {
    if (this.#shield !== undefined && !this.#clear) {
      const { state, reason } = this.#shield.judge(progress, isOver);
      this.#clear = state === 'clear';
      this.#exploit = reason;
    }
    if (!this.#wanted) return;
    this.#whole = progress.state === 'done';
    this.#wanted = progress.state === 'reading' || (progress.state === 'body' && !this.#isUser);
  }
}

/**
 * Scans an encrypted message (`10 len32 ciphertext`), which must be complete before it can be decrypted. A message that
 * no key decrypts is forwarded unchanged.
 */
class SealedScan extends StreamScan {
  readonly #rules: StreamRules;
  readonly #keyring: Keyring;
  #chunks: Uint8Array[] = [];
  #bytes = 0;
  #frameBytes: number | undefined;
  #inner: PlainScan | undefined;
  /** Any bytes that were received after the encrypted message. */
  #after: Uint8Array = NO_BYTES;
  #opened: OpenedSeal | undefined;
  #sealed: SealOutcome | undefined;
  #exploit: ShieldReason | undefined;

  constructor(rules: StreamRules, keyring: Keyring) {
    super();
    this.#rules = rules;
    this.#keyring = keyring;
  }

  *push(chunk: Uint8Array): Work<boolean> {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    this.#frameBytes ??= sealedStreamBytes(yield* join(this.#chunks));
    if (this.#frameBytes === undefined) return false;
    // Every member rejects a frame that announces more than the maximum size (memberlist net.go `decryptRemoteState`),
    // so stop scanning such a frame.
    if (this.#frameBytes > SEALED_STREAM_MAX_BYTES + SEALED_STREAM_HEADER_BYTES) return true;
    if (this.#bytes < this.#frameBytes) return false;
    yield* this.#open();
    return true;
  }

  taken(): readonly Uint8Array[] {
    return this.#chunks;
  }

  override exploit(): ShieldReason | undefined {
    return this.#exploit ?? this.#inner?.exploit();
  }

  override announcedBytes(): number {
    return this.#inner?.announcedBytes() ?? 0;
  }

  override needsBytes(): number {
    return this.#frameBytes ?? 0;
  }

  override sealed(): SealOutcome | undefined {
    return this.#sealed;
  }

  override opened(): OpenedSeal | undefined {
    return this.#opened;
  }

  override isProbe(): boolean {
    return this.#inner?.isProbe() ?? false;
  }

  *release({ form, key }: ReleaseAs): Work<Released> {
    const opened = this.#opened;
    const inner = this.#inner && (yield* this.#inner.release());
    const chunks = this.#chunks;
    const after = this.#after;
    this.#chunks = [];
    this.#after = NO_BYTES;
    this.#inner = undefined;
    if (opened === undefined || inner === undefined) return unchanged(chunks);
    const { bytes, stripped, dropped } = inner;
    if (bytes === undefined) return { bytes, resealed: false, stripped, dropped };
    const target = form ?? opened.form;
    const { label, releaseLabel } = this.#rules;
    const isSameSeal = target === opened.form && (target === 'empty' || label === releaseLabel);
    if (stripped + dropped === 0 && isSameSeal) return unchanged(chunks);
    const aad = target === 'label' ? releaseLabel : NO_BYTES;
    const sealed = yield* sealStreamInSteps(this.#keyring, yield* join(bytes), aad, opened.version, key ?? opened.key);
    return { bytes: after.length === 0 ? [sealed] : [sealed, after], resealed: true, stripped, dropped };
  }

  *#open(): Work {
    const { label, releaseLabel, shield } = this.#rules;
    const frame = yield* join(this.#chunks);
    // Views of the frame replace the chunks, so that the bytes are held only once.
    this.#chunks = piecesOf(frame, READ_BYTES);
    this.#after = frame.subarray(this.#frameBytes);
    const opened = yield* openSealedStreamInSteps(this.#keyring, frame, label, releaseLabel);
    if (opened.ok) {
      const { plain, ...seal } = opened.value;
      this.#opened = { keyring: this.#keyring, ...seal };
      this.#sealed = seal.form;
      this.#inner = new PlainScan(this.#rules);
      yield* this.#inner.push(plain);
      yield* this.#inner.end();
    } else if (shield && (opened.reason === 'plaintext_empty' || opened.reason === 'padding')) {
      this.#exploit = 'shield_empty_plaintext';
    } else if (opened.reason === 'no_key') this.#sealed = 'no_key';
  }
}

/** Scans the packets that dskit sends over TCP, and keeps their MD5 digests valid. */

import { createHash, hash } from 'node:crypto';
import type { ShieldReason } from '../../core/policy/reason.ts';
import { rewriteDigest } from '../../core/protocol/dskit.ts';
import { sameBytes } from '../../core/protocol/label.ts';
import { DSKIT_DIGEST_BYTES, DSKIT_PACKET_MAX_BYTES } from '../../core/protocol/limits.ts';
import { isFencePing } from '../../core/protocol/messages.ts';
import type { MalformedReason } from '../../core/protocol/reason.ts';
import { feed, join, SLICE_BYTES, type Work } from '../../core/protocol/work.ts';
import type { PacketPayload } from '../packets.ts';
import { type ReleaseAs, type Released, StreamScan, unchanged } from './scan.ts';

const NO_BYTES = new Uint8Array(0);

/** Returns the digest of `bytes` in a buffer that is not reused. */
export type Md5 = (bytes: Uint8Array) => Uint8Array;

/**
 * Computes MD5 with Node.js. It requests the digest as a string and converts it, because having `hash` return a Buffer
 * costs more than computing the digest.
 */
export const nodeMd5: Md5 = (bytes) => Buffer.from(hash('md5', bytes, 'binary'), 'binary');

export interface PacketScanOptions {
  /** The packet's label header as it was received. Empty if it had none. */
  readonly receivedLabel: Uint8Array;
  /** The ring's label, encoded by `encodeLabelHeader`. */
  readonly labelHeader: Uint8Array;
  readonly md5: Md5;
  /** Whether the methods about broadcasts may be called. They cannot yield, so a large packet is decoded beforehand. */
  readonly mayCheckBroadcasts?: boolean;
  /** Parses the packet after its label (`body`). Called once the packet is complete. */
  payload(body: Uint8Array): PacketPayload;
}

/**
 * Scans a dskit packet. dskit sends each packet on a connection of its own, and ends the packet with a FIN. The scan
 * buffers the packet up to that FIN, and then processes it like a datagram (proxy/packets.ts). If the scan modifies the
 * packet, it also updates the packet's digest.
 */
export class PacketScan extends StreamScan {
  readonly #options: PacketScanOptions;
  #chunks: Uint8Array[] = [];
  #bytes = 0;
  #payload: PacketPayload | undefined;
  #body: Uint8Array = NO_BYTES;
  #digest: Uint8Array = NO_BYTES;
  #exploit: ShieldReason | undefined;
  /** The digest that the received packet should have. */
  #expectedDigest: Uint8Array = NO_BYTES;

  constructor(options: PacketScanOptions) {
    super();
    this.#options = options;
  }

  *push(chunk: Uint8Array): Work<boolean> {
    this.#chunks.push(chunk);
    this.#bytes += chunk.length;
    yield 0;
    return this.malformed() !== undefined;
  }

  override *end(): Work {
    if (this.#digest === NO_BYTES) this.#split(yield* join(this.#chunks));
    const payload = this.#options.payload(this.#body);
    this.#payload = payload;
    this.#exploit = yield* payload.findExploitInSteps();
    if (this.#options.mayCheckBroadcasts && this.#bytes > SLICE_BYTES) yield* payload.decode();
  }

  override *isWhole(): Work<boolean> {
    if (this.#bytes < DSKIT_DIGEST_BYTES || this.malformed() !== undefined) return false;
    this.#split(yield* join(this.#chunks));
    this.#expectedDigest = yield* md5Of(this.#options, this.#options.receivedLabel, this.#body);
    return sameBytes(this.#digest, this.#expectedDigest);
  }

  override packet(): Uint8Array | undefined {
    return this.#payload === undefined || this.#digest.length < DSKIT_DIGEST_BYTES ? undefined : this.#body;
  }

  taken(): readonly Uint8Array[] {
    return this.#chunks;
  }

  override exploit(): ShieldReason | undefined {
    return this.#exploit;
  }

  override malformed(): MalformedReason | undefined {
    const packetBytes = this.#options.receivedLabel.length + this.#bytes - DSKIT_DIGEST_BYTES;
    return packetBytes > DSKIT_PACKET_MAX_BYTES ? 'dskit_oversize' : undefined;
  }

  override isProbe(): boolean {
    return this.#payload?.isProbe() ?? isFencePing(this.#chunks[0] ?? NO_BYTES);
  }

  override hasBroadcasts(): boolean {
    return this.#payload?.hasBroadcasts() ?? true;
  }

  override isUrgent(): boolean {
    return this.#payload?.isUrgent() ?? false;
  }

  override stripBroadcasts(): boolean {
    return this.#payload?.stripBroadcasts() ?? false;
  }

  *release({ labelled }: ReleaseAs): Work<Released> {
    const body = this.#payload === undefined ? this.#body : yield* this.#payload.rewrite(labelled);
    if (body === undefined) return { ...unchanged([]), bytes: undefined };
    const { receivedLabel } = this.#options;
    const chunks = this.#chunks;
    const received = this.#body;
    const receivedDigest = this.#digest;
    this.#chunks = [];
    this.#payload = undefined;
    this.#body = NO_BYTES;
    this.#digest = NO_BYTES;
    const label = labelled ? this.#options.labelHeader : NO_BYTES;
    if (body === received && sameBytes(label, receivedLabel)) return unchanged(chunks);
    const expectedDigest =
      this.#expectedDigest.length > 0 ? this.#expectedDigest : yield* md5Of(this.#options, receivedLabel, received);
    const digest = rewriteDigest(receivedDigest, expectedDigest, yield* md5Of(this.#options, label, body));
    return unchanged([body, digest]);
  }

  #split(all: Uint8Array): void {
    const digestAt = Math.max(0, all.length - DSKIT_DIGEST_BYTES);
    this.#body = all.subarray(0, digestAt);
    this.#digest = all.subarray(digestAt);
  }
}

function* md5Of({ md5 }: PacketScanOptions, label: Uint8Array, body: Uint8Array): Work<Uint8Array> {
  if (body.length > SLICE_BYTES) {
    const digest = createHash('md5');
    yield* feed([label, body], (piece) => digest.update(piece));
    return digest.digest();
  }
  // For a small packet, one call is cheaper, even if it needs a copy.
  if (label.length === 0) return md5(body);
  if (follows(label, body)) return md5(new Uint8Array(body.buffer, label.byteOffset, label.length + body.length));
  return md5(Buffer.concat([label, body]));
}

/** Whether `body` follows `label` in the same memory, as it does if both were read at once. */
function follows(label: Uint8Array, body: Uint8Array): boolean {
  return label.buffer === body.buffer && label.byteOffset + label.length === body.byteOffset;
}

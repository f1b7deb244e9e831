/**
 * dskit's additions to the protocol: rewrites the label of a packet connection as it streams through, and decodes the
 * metadata of members. A packet connection has this format:
 *
 *   1 len8 addr[len8] [244 len8 label] message … digest(16)
 *                     `------ packet --------'
 *
 * The digest is the MD5 of the packet and ends the connection. Mirrors dskit kv/memberlist/tcp_transport.go `writeTo`
 * and `handleConnection`.
 */
import { createHash } from 'node:crypto';
import { decodeText } from './codec/text.ts';
import { sameBytes } from './label.ts';
import { DSKIT_DIGEST_BYTES, DSKIT_PACKET_MAX_BYTES, NODE_META_ZONE_MAX_BYTES } from './limits.ts';
import { failed, type MalformedReason, type Parsed } from './reason.ts';
import type { StreamHeader } from './stream-header.ts';

export interface DskitRewriterOptions {
  /** The result of decodeStreamHeader. It must describe a well-formed dskit packet. */
  readonly header: Pick<StreamHeader, 'labelAt' | 'bodyAt'>;
  /** What to do with the label. `strip` removes the bytes from `labelAt` to `bodyAt`. */
  readonly rewrite: 'keep' | 'add' | 'strip';
  /** The result of encodeLabelHeader. The rewriter uses it only for `add`, and does not copy it. */
  readonly labelHeader: Uint8Array;
  /** The maximum size of a packet as received. Defaults to DSKIT_PACKET_MAX_BYTES, and tests lower it. */
  readonly maxPacketBytes?: number;
}

/**
 * The bytes to forward, in order. They may be views of the pushed chunk, so do not modify that chunk until they are
 * written.
 */
export type DskitChunks = Parsed<readonly Uint8Array[], MalformedReason>;

/** Rewrites one connection from its first byte. It buffers at most 16 bytes between calls. */
export interface DskitRewriter {
  /** Processes the next chunk. A failure is permanent: every later call returns it again. */
  push(chunk: Uint8Array): DskitChunks;
  /**
   * Call this on the sender's FIN. Returns the remaining output, which is the digest of the rewritten packet. dskit
   * delivers any packet that ends with a FIN. So if this call fails, or the sender aborts the connection, the caller
   * must reset the connection to the receiver.
   */
  end(): DskitChunks;
}

/** Creates a rewriter for one connection. The output does not depend on how the input is split into chunks. */
export function createDskitRewriter(options: DskitRewriterOptions): DskitRewriter {
  const { header, rewrite, labelHeader, maxPacketBytes = DSKIT_PACKET_MAX_BYTES } = options;
  const { labelAt, bodyAt } = header;
  const receivedHash = createHash('md5');
  const sentHash = createHash('md5');
  /** The most recent bytes. They are held back, because they are the digest if no more bytes follow. */
  let held: Uint8Array = new Uint8Array(0);
  let receivedBytes = 0;
  let releasedBytes = 0;
  let needsLabel = rewrite === 'add';
  let failure: DskitChunks | undefined;

  const fail = (reason: MalformedReason): DskitChunks => {
    failure = failed(reason, receivedBytes);
    held = new Uint8Array(0);
    return failure;
  };

  const addLabel = (out: Uint8Array[]): void => {
    needsLabel = false;
    sentHash.update(labelHeader);
    out.push(labelHeader);
  };

  /** Outputs bytes that are known to precede the digest. */
  const release = (bytes: Uint8Array, out: Uint8Array[]): void => {
    const packetStart = clamp(labelAt - releasedBytes, bytes.length);
    const bodyStart = clamp(bodyAt - releasedBytes, bytes.length);
    releasedBytes += bytes.length;
    if (packetStart > 0) out.push(bytes.subarray(0, packetStart));
    if (packetStart === bytes.length) return;
    receivedHash.update(bytes.subarray(packetStart));
    if (needsLabel) addLabel(out);
    if (bodyStart === bytes.length) return;
    const body = bytes.subarray(bodyStart);
    sentHash.update(body);
    out.push(body);
  };

  return {
    push(chunk) {
      if (failure !== undefined) return failure;
      receivedBytes += chunk.length;
      if (receivedBytes - labelAt - DSKIT_DIGEST_BYTES > maxPacketBytes) return fail('dskit_oversize');
      const out: Uint8Array[] = [];
      let last = chunk;
      if (chunk.length < DSKIT_DIGEST_BYTES) last = Uint8Array.of(...held, ...chunk);
      else release(held, out);
      const digestAt = Math.max(0, last.length - DSKIT_DIGEST_BYTES);
      release(last.subarray(0, digestAt), out);
      // Do not use `slice`: on a Buffer it returns a view, which would change with the chunk's memory.
      held = Uint8Array.from(last.subarray(digestAt));
      return { ok: true, value: out };
    },
    end() {
      if (failure !== undefined) return failure;
      // The connection ended too early. Either it was too short to hold the sender's address and a digest, or it ended
      // inside the label that must be stripped.
      if (releasedBytes < bodyAt || held.length < DSKIT_DIGEST_BYTES) return fail('dskit_truncated');
      const out: Uint8Array[] = [];
      // The label is normally inserted when the packet's first byte is forwarded. An empty packet has no first byte, so
      // add its label now.
      if (needsLabel) addLabel(out);
      out.push(rewriteDigest(held, receivedHash.digest(), sentHash.digest()));
      return { ok: true, value: out };
    },
  };
}

function clamp(value: number, max: number): number {
  return Math.min(Math.max(value, 0), max);
}

/**
 * Returns the digest to send after a rewritten packet. `received` is the digest that the sender attached. `ofReceived`
 * and `ofSent` are the MD5 sums of the packet before and after the rewrite. If the sender's digest is wrong, the packet
 * was damaged. A correct digest would hide that damage from the receiver, so this function then returns a wrong one
 * too.
 */
export function rewriteDigest(received: Uint8Array, ofReceived: Uint8Array, ofSent: Uint8Array): Uint8Array {
  if (sameBytes(received, ofReceived)) return ofSent;
  if (!sameBytes(received, ofSent)) return received;
  const wrong = Uint8Array.from(received);
  wrong[0] = (wrong[0] ?? 0) ^ 1;
  return wrong;
}

/** Version, role and length. */
const META_HEADER_BYTES = 3;
const META_VERSION = 1;

/** node_zone_aware_routing.go `NodeRole`, numbered from 1. Add new values only at the end. */
const NODE_ROLES = ['member', 'bridge'] as const;

export interface NodeMeta {
  readonly role: (typeof NODE_ROLES)[number];
  /** At most 16 bytes; may be empty. */
  readonly zone: string;
}

/**
 * Decodes the metadata of dskit's zone-aware routing, `1 role len8 zone[len8]` (kv/memberlist/node_meta.go
 * `EncodeNodeMetadata`). Other apps put arbitrary bytes there, so anything but this exact format returns undefined.
 * Never throws.
 */
export function decodeNodeMeta(meta: Uint8Array): NodeMeta | undefined {
  const [version, roleNumber = 0, zoneBytes = 0] = meta;
  const role = NODE_ROLES[roleNumber - 1];
  if (version !== META_VERSION || role === undefined || zoneBytes > NODE_META_ZONE_MAX_BYTES) return undefined;
  if (meta.length !== META_HEADER_BYTES + zoneBytes) return undefined;
  return { role, zone: decodeText(meta, META_HEADER_BYTES) };
}

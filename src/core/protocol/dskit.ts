/**
 * dskit's own parts of the protocol: the label of a packet connection rewritten as it passes, and the metadata of members.
 *
 *   1 len8 addr[len8] [244 len8 label] message … digest(16)
 *                     `------ packet --------'
 *
 * The digest is the MD5 of the packet and ends the connection. Mirrors dskit kv/memberlist/tcp_transport.go `writeTo` and
 * `handleConnection`.
 */
import { createHash } from 'node:crypto';
import { decodeText } from './codec/text.ts';
import { sameBytes } from './label.ts';
import { DSKIT_DIGEST_BYTES, DSKIT_PACKET_MAX_BYTES, NODE_META_ZONE_MAX_BYTES } from './limits.ts';
import { failed, type MalformedReason, type Parsed } from './reason.ts';
import type { StreamHeader } from './stream-header.ts';

export interface DskitRewriterOptions {
  /** From decodeStreamHeader, for a dskit packet that is not malformed. */
  readonly header: Pick<StreamHeader, 'labelAt' | 'bodyAt'>;
  /** What to do with the label. `strip` removes the bytes from `labelAt` to `bodyAt`. */
  readonly rewrite: 'keep' | 'add' | 'strip';
  /** From encodeLabelHeader; used by `add` only, and not copied. */
  readonly labelHeader: Uint8Array;
  /** The longest packet to take, as received. Smaller than DSKIT_PACKET_MAX_BYTES in tests. */
  readonly maxPacketBytes?: number;
}

/** The bytes to forward, in order: views of the pushed chunk, or new buffers. Do not change a chunk before they are written. */
type DskitChunks = Parsed<readonly Uint8Array[], MalformedReason>;

/** Rewrites one connection, from its first byte on. Holds at most 16 bytes between calls. */
interface DskitRewriter {
  /** Takes what arrived. A failure is final: every later call returns it again. */
  push(chunk: Uint8Array): DskitChunks;
  /**
   * Takes the sender's FIN, and returns what is left: the digest of the rewritten packet. If this fails, and at any abort, the caller must
   * reset the other side, because a dskit reader delivers whatever a FIN ended.
   */
  end(): DskitChunks;
}

/** Starts to rewrite one connection. The result is the same however its bytes are cut into chunks. */
export function createDskitRewriter(options: DskitRewriterOptions): DskitRewriter {
  const { header, rewrite, labelHeader, maxPacketBytes = DSKIT_PACKET_MAX_BYTES } = options;
  const { labelAt, bodyAt } = header;
  const receivedHash = createHash('md5');
  const sentHash = createHash('md5');
  /** The last bytes that arrived: they are the digest if no more follow. */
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

  /** Passes on bytes that come before the digest. */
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
      // Shorter than its prefix and a digest, or cut inside the label that is to be stripped: no valid packet can result.
      if (releasedBytes < bodyAt || held.length < DSKIT_DIGEST_BYTES) return fail('dskit_truncated');
      const out: Uint8Array[] = [];
      // The packet is empty.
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
 * The digest to send behind a changed packet that came with the digest `received`. If that was wrong, so is the new one: the receiver's
 * check is the only sign that the packet was damaged, and a correct digest would hide it.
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

/** node_zone_aware_routing.go `NodeRole`, from 1 on. Only append. */
const NODE_ROLES = ['member', 'bridge'] as const;

export interface NodeMeta {
  readonly role: (typeof NODE_ROLES)[number];
  /** At most 16 bytes; may be empty. */
  readonly zone: string;
}

/**
 * Reads the metadata of dskit's zone-aware routing, `1 role len8 zone[len8]` (kv/memberlist/node_meta.go `EncodeNodeMetadata`). Never throws;
 * undefined for all else. Other apps put bytes of any kind there, so only exactly that format is accepted, and nothing is concluded from
 * any other.
 */
export function decodeNodeMeta(meta: Uint8Array): NodeMeta | undefined {
  const [version, roleNumber = 0, zoneBytes = 0] = meta;
  const role = NODE_ROLES[roleNumber - 1];
  if (version !== META_VERSION || role === undefined || zoneBytes > NODE_META_ZONE_MAX_BYTES) return undefined;
  if (meta.length !== META_HEADER_BYTES + zoneBytes) return undefined;
  return { role, zone: decodeText(meta, META_HEADER_BYTES) };
}

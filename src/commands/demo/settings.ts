/**
 * A demo member's settings and limits, based on memberlist's config.go `DefaultLANConfig`, and helpers for the address
 * encoding in gossip.
 */

import { ADDRESS_BYTES, formatAddress, isV4Mapped, parseAddress } from '../../core/protocol/address.ts';
import type { Endpoint } from '../../proxy/contract.ts';

export interface MemberSettings {
  /** Unique in its ring. */
  readonly name: string;
  /** The endpoint that peers dial. This is the member's fence, if it has one. */
  readonly advertise: Endpoint;
  readonly timing: MemberTiming;
}

interface MemberTiming {
  readonly probeIntervalMs: number;
  readonly probeTimeoutMs: number;
  readonly gossipIntervalMs: number;
  readonly pushPullIntervalMs: number;
  /** How long a dead member still receives gossip, so that it can refute its death if it is actually alive. */
  readonly gossipToTheDeadMs: number;
  readonly streamTimeoutMs: number;
}

export const LAN_TIMING: MemberTiming = {
  probeIntervalMs: 1_000,
  probeTimeoutMs: 500,
  gossipIntervalMs: 200,
  pushPullIntervalMs: 30_000,
  gossipToTheDeadMs: 30_000,
  streamTimeoutMs: 10_000,
};

export const INDIRECT_CHECKS = 3;
export const GOSSIP_NODES = 3;
export const RETRANSMIT_MULT = 4;
export const SUSPICION_MULT = 4;
export const SUSPICION_MAX_TIMEOUT_MULT = 6;

/** The largest packet that is built (config.go `UDPBufferSize`). */
export const PACKET_MAX_BYTES = 1_400;

/**
 * The minimum, maximum and current protocol version, followed by the delegate versions. Those are 0, because this
 * member has no delegate.
 */
export const VERSIONS = Uint8Array.of(1, 5, 2, 0, 0, 0);

/**
 * The maximum number of members in a member table, including dead ones. The demo has only about a dozen members. The
 * limit stops other senders from exhausting memory.
 */
export const MEMBERS_MAX = 1_000;

/** The size limit of a stream. It is enough for a push/pull with MEMBERS_MAX members and some user state. */
export const STREAM_MAX_BYTES = 4 * 1024 * 1024;

/** The maximum number of concurrent streams (net.go `maxPushPullRequests`). */
export const STREAMS_MAX = 128;

/** Includes indirect pings for others. Each waits for at most one probe interval. */
export const PENDING_ACKS_MAX = 512;

/** A gossip message with a name of this length and the largest metadata still fits in one packet. */
export const DEMO_NAME_MAX_CHARS = 255;

/** Encodes an address for gossip: 4 bytes for IPv4, or 16 for IPv6. */
export function addressBytes(text: string): Uint8Array {
  const bytes = parseAddress(text);
  if (bytes === undefined) throw new TypeError(`${text} is not an IP address`);
  return isV4Mapped(bytes) ? bytes.slice(12) : bytes;
}

/** Decodes an endpoint from gossip. Returns undefined if `bytes` is not an address or `port` is 0. */
export function decodeEndpoint(bytes: Uint8Array, port: number): Endpoint | undefined {
  if (port === 0) return undefined;
  if (bytes.length === 4) return { address: bytes.join('.'), port };
  return bytes.length === ADDRESS_BYTES ? { address: formatAddress(bytes), port } : undefined;
}

/** The settings and limits of a demo member, as in memberlist's config.go `DefaultLANConfig`, and addresses as gossip carries them. */

import { ADDRESS_BYTES, formatAddress, isV4Mapped, parseAddress } from '../../core/protocol/address.ts';
import type { Endpoint } from '../../proxy/contract.ts';

export interface MemberSettings {
  /** Unique in its ring. */
  readonly name: string;
  /** Where others reach this member: at its fence, if it has one. */
  readonly advertise: Endpoint;
  readonly timing: MemberTiming;
}

interface MemberTiming {
  readonly probeIntervalMs: number;
  readonly probeTimeoutMs: number;
  readonly gossipIntervalMs: number;
  readonly pushPullIntervalMs: number;
  /** How long a dead member still gets gossip: it may be alive, and refute when it hears of its death. */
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

/** Minimum, maximum and current version of the protocol, then of the delegate, which this member does not have. */
export const VERSIONS = Uint8Array.of(1, 5, 2, 0, 0, 0);

/** The most members in one table, dead ones included. A demo has a dozen; the limit keeps other senders from filling the memory. */
export const MEMBERS_MAX = 1_000;

/** The longest stream that is read: MEMBERS_MAX states and some user state. */
export const STREAM_MAX_BYTES = 4 * 1024 * 1024;

/** Streams that are served at once (net.go `maxPushPullRequests`). */
export const STREAMS_MAX = 128;

/** Pings that wait for their ack, own ones and those for others. Each waits for a probe interval at most. */
export const PENDING_ACKS_MAX = 512;

/** The longest member name. Gossip with such a name and the largest metadata still fits a packet. */
export const NAME_MAX_CHARS = 255;

/** An own address as gossip carries it: 4 bytes for IPv4, 16 for IPv6. */
export function addressBytes(text: string): Uint8Array {
  const bytes = parseAddress(text);
  if (bytes === undefined) throw new TypeError(`${text} is no IP address`);
  return isV4Mapped(bytes) ? bytes.slice(12) : bytes;
}

/** The endpoint that gossip names; undefined when `bytes` is no address or `port` is 0. */
export function endpointOf(bytes: Uint8Array, port: number): Endpoint | undefined {
  if (port === 0) return undefined;
  if (bytes.length === 4) return { address: bytes.join('.'), port };
  return bytes.length === ADDRESS_BYTES ? { address: formatAddress(bytes), port } : undefined;
}

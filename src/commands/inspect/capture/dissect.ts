/**
 * Dissects captured frames, from the link layer up to UDP datagrams and TCP connections, and counts everything that it
 * skips.
 */

import { UDP_HEADER_BYTES } from '../../../core/protocol/limits.ts';
import { u16be } from './bytes.ts';
import type { CapturedFrame } from './format.ts';
import { createReassembler, decodeIp, type IpPacket, PROTOCOL } from './ip.ts';
import { findIp, LINK } from './link.ts';
import {
  type CapturedConnection,
  type CapturedEndpoint,
  type ConnectionSink,
  createTcpTable,
  decodeTcp,
  type Moment,
} from './tcp.ts';
import { type InnerFrame, isEncryptedTunnel, openTunnel } from './tunnel.ts';

export interface Datagram extends Moment {
  /**
   * Undefined if the input was a gossip packet written as hex digits. Such input has no IP header, and so no addresses.
   */
  readonly source: CapturedEndpoint | undefined;
  readonly destination: CapturedEndpoint | undefined;
  /** The UDP payload, as a view that is valid until the callback returns. */
  readonly payload: Uint8Array;
  /** The number of payload bytes lost to the snapshot length. */
  readonly missing: number;
}

interface DissectOptions {
  /** A packet is decoded if its source or destination port is a gossip port. All other packets are only counted. */
  readonly isGossipPort: (port: number) => boolean;
  datagram(datagram: Datagram): void;
  /** Called for each new connection; the returned sink receives its events. */
  connection(connection: CapturedConnection): ConnectionSink;
}

/**
 * Frame counts by outcome. Each frame is counted in the first category that applies. The exceptions are `cut`,
 * `tunnelled` and `encryptedTunnel`: a frame that is counted there may also be counted in another category.
 */
export interface DissectCounts {
  frames: number;
  bytes: number;
  /** The frame was truncated by the snapshot length. */
  cut: number;
  /** The frame was extracted from a tunnel. */
  tunnelled: number;
  /** WireGuard or IPsec. */
  encryptedTunnel: number;
  notIp: number;
  /** The link type is not supported. */
  linkUnknown: number;
  /** The headers are truncated or inconsistent. */
  malformed: number;
  fragments: number;
  /** Neither UDP nor TCP. */
  otherProtocols: number;
  otherPorts: number;
  udp: number;
  tcp: number;
}

export interface Dissector {
  frame(frame: CapturedFrame): void;
  /** Signals the end of the capture, which ends all open connections. */
  end(): void;
  counts(): Readonly<DissectCounts>;
  /**
   * Returns the `top` non-gossip ports by frame count. A frame counts towards the lower of its two ports, which is
   * usually the server's.
   */
  otherPorts(top: number): readonly { readonly port: number; readonly frames: number }[];
  /** The unsupported link types that were seen. */
  unknownLinks(): readonly number[];
  lostDatagrams(): number;
  /** The number of connections that were abandoned to limit memory use. */
  evictedConnections(): number;
}

/**
 * The maximum number of non-gossip ports for which frames are counted. If the capture has no gossip, these counts show
 * the user which ports did carry traffic.
 */
export const OTHER_PORTS_MAX = 1_024;

/** Traffic captured from a mirrored port on a cloud network with an overlay is three tunnels deep. */
export const TUNNEL_DEPTH_MAX = 4;

export function createDissector({ isGossipPort, datagram, connection }: DissectOptions): Dissector {
  const counts: DissectCounts = {
    frames: 0,
    bytes: 0,
    cut: 0,
    tunnelled: 0,
    encryptedTunnel: 0,
    notIp: 0,
    linkUnknown: 0,
    malformed: 0,
    fragments: 0,
    otherProtocols: 0,
    otherPorts: 0,
    udp: 0,
    tcp: 0,
  };
  const ports = new Map<number, number>();
  const links = new Set<number>();
  const reassembler = createReassembler();
  const tcp = createTcpTable(connection, isGossipPort);
  let moment: Moment = { number: 0, atMs: undefined };

  /**
   * `bytes` starts with a source port and a destination port. Returns whether either is a gossip port. If neither is,
   * counts the packet as traffic on other ports.
   */
  const hasGossipPort = (bytes: Uint8Array): boolean => {
    const source = u16be(bytes, 0);
    const destination = u16be(bytes, 2);
    if (isGossipPort(source) || isGossipPort(destination)) return true;
    counts.otherPorts++;
    const port = Math.min(source, destination);
    const seen = ports.get(port) ?? 0;
    if (seen > 0 || ports.size < OTHER_PORTS_MAX) ports.set(port, seen + 1);
    return false;
  };
  const takeUdp = ({ source, destination, payload: bytes, missing }: IpPacket): void => {
    if (bytes.length < UDP_HEADER_BYTES) {
      counts.malformed++;
      return;
    }
    if (!hasGossipPort(bytes)) return;
    counts.udp++;
    // The length is 0 in a jumbogram, and in a packet captured before segmentation offload.
    const size = (u16be(bytes, 4) || bytes.length + missing) - UDP_HEADER_BYTES;
    const payload = bytes.subarray(UDP_HEADER_BYTES, UDP_HEADER_BYTES + Math.max(0, size));
    datagram({
      ...moment,
      source: { address: source, port: u16be(bytes, 0) },
      destination: { address: destination, port: u16be(bytes, 2) },
      payload,
      missing: Math.max(0, size) - payload.length,
    });
  };
  const takeTcp = ({ source, destination, payload, missing }: IpPacket): void => {
    const segment = decodeTcp(payload, missing, source, destination);
    if (segment === undefined) counts.malformed++;
    else if (hasGossipPort(payload)) {
      counts.tcp++;
      tcp.segment(segment, moment);
    }
  };
  const takePacket = (packet: IpPacket, depth: number): void => {
    if (packet.fragment !== undefined) {
      counts.fragments++;
      const whole = reassembler.add(packet, packet.fragment, moment.atMs ?? 0);
      if (whole !== undefined) takePacket(whole, depth);
      return;
    }
    if (isEncryptedTunnel(packet)) counts.encryptedTunnel++;
    const inner = depth < TUNNEL_DEPTH_MAX ? openTunnel(packet, isGossipPort) : undefined;
    if (inner !== undefined) {
      if (depth === 0) counts.tunnelled++;
      takeLink(inner, depth + 1);
    } else if (packet.protocol === PROTOCOL.udp) takeUdp(packet);
    else if (packet.protocol === PROTOCOL.tcp) takeTcp(packet);
    else counts.otherProtocols++;
  };
  const takeLink = ({ linkType, bytes }: InnerFrame, depth: number): void => {
    const at = findIp(linkType, bytes);
    if (at === 'not_ip') counts.notIp++;
    else if (at === 'link_unknown') {
      counts.linkUnknown++;
      if (links.size < OTHER_PORTS_MAX) links.add(linkType);
    } else {
      const packet = at === 'cut' ? at : decodeIp(bytes, at);
      if (typeof packet === 'string') counts.malformed++;
      else takePacket(packet, depth);
    }
  };

  return {
    frame(frame) {
      const { number, atMs, bytes, wireBytes, linkType } = frame;
      moment = { number, atMs };
      counts.frames++;
      counts.bytes += wireBytes;
      if (bytes.length < wireBytes) counts.cut++;
      if (linkType !== LINK.gossip) takeLink(frame, 0);
      else datagram({ ...moment, source: undefined, destination: undefined, payload: bytes, missing: 0 });
    },
    end: () => tcp.end(moment),
    counts: () => counts,
    otherPorts: (top) =>
      [...ports]
        .map(([port, frames]) => ({ port, frames }))
        .toSorted((a, b) => b.frames - a.frames)
        .slice(0, top),
    unknownLinks: () => [...links],
    lostDatagrams: () => reassembler.lost() + reassembler.waiting(),
    evictedConnections: tcp.evicted,
  };
}

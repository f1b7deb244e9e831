/**
 * Decapsulates the tunnels that carry pod traffic on a node's interface: VXLAN, Geneve, GRE (including ERSPAN, for
 * mirrored ports) and IP in IP.
 */

import { u16be } from './bytes.ts';
import { decodeIp, type IpPacket, PROTOCOL } from './ip.ts';
import { ETHERTYPE, findIp, LINK } from './link.ts';

export interface InnerFrame {
  readonly linkType: number;
  readonly bytes: Uint8Array;
}

const TUNNEL_PROTOCOL = { ipv4: 4, ipv6: 41, gre: 47, esp: 50 } as const;

/** VXLAN's UDP ports: 4789 is assigned by IANA, and 8472 is the Linux default, which Flannel and Cilium use. */
const VXLAN_PORTS: ReadonlySet<number> = new Set([4_789, 8_472]);
const GENEVE_PORT = 6_081;

/** The ports of IPsec NAT traversal, and of WireGuard as configured by Calico, Flannel and Cilium. */
const ENCRYPTED_PORTS: ReadonlySet<number> = new Set([4_500, 51_820, 51_821, 51_871]);

/** The size of the UDP and VXLAN headers, or of the UDP and Geneve headers without options. */
const HEADERS_BYTES = 16;
const VXLAN_HAS_ID = 0x0800;

/** Each of these flags adds four bytes to GRE's header. */
const GRE_FLAG = { checksum: 0x8000, key: 0x2000, sequence: 0x1000 } as const;
const CARRIED = { ethernet: 0x6558, erspan: 0x88be, erspan3: 0x22eb } as const;
const ERSPAN_BYTES = 8;
const ERSPAN3_BYTES = 12;

/** Returns the frame inside a tunnel's packet, or undefined for any other packet. */
export function openTunnel(
  { protocol, payload }: IpPacket,
  isGossipPort: (port: number) => boolean,
): InnerFrame | undefined {
  if (protocol === TUNNEL_PROTOCOL.ipv4 || protocol === TUNNEL_PROTOCOL.ipv6)
    return { linkType: LINK.raw, bytes: payload };
  if (protocol === TUNNEL_PROTOCOL.gre) return openGre(payload);
  if (protocol !== PROTOCOL.udp) return undefined;
  // Use only the destination port. A tunnel derives its source port from a hash, so that port may equal a gossip port
  // by chance.
  const port = u16be(payload, 2);
  if (port === GENEVE_PORT) return openGeneve(payload);
  if (VXLAN_PORTS.has(port)) return openVxlan(payload);
  return isGossipPort(port) ? undefined : [openVxlan(payload), openGeneve(payload)].find(holdsIp);
}

export function isEncryptedTunnel({ protocol, payload }: IpPacket): boolean {
  return protocol === TUNNEL_PROTOCOL.esp || (protocol === PROTOCOL.udp && ENCRYPTED_PORTS.has(u16be(payload, 2)));
}

function openVxlan(udp: Uint8Array): InnerFrame | undefined {
  const isVxlan = (u16be(udp, 8) & VXLAN_HAS_ID) !== 0 && udp[HEADERS_BYTES - 1] === 0;
  return isVxlan ? carried(CARRIED.ethernet, udp, HEADERS_BYTES) : undefined;
}

function openGeneve(udp: Uint8Array): InnerFrame | undefined {
  const optionWords = (u16be(udp, 8) >> 8) & 0x3f;
  return carried(u16be(udp, 10), udp, HEADERS_BYTES + 4 * optionWords);
}

function openGre(gre: Uint8Array): InnerFrame | undefined {
  const flags = u16be(gre, 0);
  const type = u16be(gre, 2);
  const at = 4 + 4 * Object.values(GRE_FLAG).filter((flag) => flags & flag).length;
  if (type === CARRIED.erspan3) return carried(CARRIED.ethernet, gre, at + ERSPAN3_BYTES);
  // ERSPAN versions 1 and 2 use the same GRE protocol type. Version 2 has a GRE sequence number and an ERSPAN header.
  // Version 1 has neither.
  if (type === CARRIED.erspan)
    return carried(CARRIED.ethernet, gre, flags & GRE_FLAG.sequence ? at + ERSPAN_BYTES : at);
  return carried(type, gre, at);
}

function carried(type: number, bytes: Uint8Array, at: number): InnerFrame | undefined {
  if (type === CARRIED.ethernet) return { linkType: LINK.ethernet, bytes: bytes.subarray(at) };
  return type === ETHERTYPE.ipv4 || type === ETHERTYPE.ipv6
    ? { linkType: LINK.raw, bytes: bytes.subarray(at) }
    : undefined;
}

/** Whether the frame contains a valid IP packet. On a non-standard port, this is the only sign of a tunnel. */
function holdsIp(frame: InnerFrame | undefined): boolean {
  if (frame === undefined) return false;
  const at = findIp(frame.linkType, frame.bytes);
  return typeof at === 'number' && typeof decodeIp(frame.bytes, at) !== 'string';
}

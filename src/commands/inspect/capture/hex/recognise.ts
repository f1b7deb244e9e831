/**
 * Hex text does not say at which protocol layer its bytes start. This module infers whether the bytes start with a link
 * header, an IP header, gossip, or something else.
 */

import { looksEncrypted } from '../../../../core/protocol/encryption.ts';
import { peekPacketLabel } from '../../../../core/protocol/label.ts';
import { MESSAGE_TYPE } from '../../../../core/protocol/message-type.ts';
import { decodePacket } from '../../../../core/protocol/packet.ts';
import { u16be } from '../bytes.ts';
import { startsLikeGossip, withoutChecksum } from '../gossip-start.ts';
import { decodeIp, PROTOCOL } from '../ip.ts';
import { findIp, LINK } from '../link.ts';
import { isPcap, isPcapng } from '../pcap.ts';

interface Packet {
  readonly linkType: number;
  /** Whether the packet definitely ends here. This is unknown for encrypted gossip, for example. */
  readonly isWhole: boolean;
}

/**
 * The reasons why the input cannot be decoded as a packet: it is truncated or altered, is a capture file, comes from a
 * TCP stream, or is not recognised.
 */
export type NoPacket = 'hex_cut' | 'hex_of_file' | 'hex_of_stream' | 'hex_unknown';

export function recognise(bytes: Buffer): Packet | NoPacket {
  if (isPcap(bytes) || isPcapng(bytes)) return 'hex_of_file';
  return recogniseFrame(bytes) ?? recogniseGossip(bytes);
}

export function isWhole(found: Packet | NoPacket): boolean {
  return typeof found !== 'string' && found.isWhole;
}

/**
 * Whether the bytes in `next` could belong to the packet in `start`, although they look like a new packet. They could
 * be the payload of a captured frame, or one part of an incomplete compound packet.
 */
export function mayBePartOf(start: Buffer, next: Buffer): boolean {
  if (recogniseFrame(start) !== undefined) return recogniseFrame(next) === undefined;
  const label = peekPacketLabel(start);
  const [type] = withoutChecksum(start.subarray(label.ok ? label.value.bodyAt : 0));
  const isOutermost = next[0] === MESSAGE_TYPE.hasLabel || next[0] === MESSAGE_TYPE.hasCrc;
  return type === MESSAGE_TYPE.compound && !isOutermost && recognise(start) === 'hex_cut';
}

const LINKS = [LINK.ethernet, LINK.cooked2, LINK.cooked, LINK.null, LINK.raw];

/**
 * Matches the hex of two kinds of non-IP frames: ARP after any link header, and frames sent to the multicast address of
 * the bridge protocols (STP, LLDP). Both could be mistaken for encrypted gossip.
 */
const NOT_IP = /^(?:..){0,20}000108000604|^0180c20000/;

function recogniseFrame(bytes: Buffer): Packet | undefined {
  let likely: Packet | undefined;
  for (const linkType of LINKS) {
    const at = findIp(linkType, bytes);
    const packet = typeof at === 'string' ? at : decodeIp(bytes, at);
    if (typeof packet === 'string') continue;
    const { payload, missing, protocol } = packet;
    const endsHere = missing === 0 && payload.byteOffset + payload.length === bytes.byteOffset + bytes.length;
    const isTransport = protocol === PROTOCOL.udp || protocol === PROTOCOL.tcp;
    if (endsHere) return { linkType, isWhole: true };
    // Without a link header, only the four bits of the IP version suggest that this is an IP packet. That is not
    // enough, so the protocol must also be UDP or TCP.
    if (linkType !== LINK.raw || isTransport) likely ??= { linkType, isWhole: false };
  }
  return (
    likely ?? (NOT_IP.test(bytes.toString('hex', 0, 26)) ? { linkType: LINK.ethernet, isWhole: false } : undefined)
  );
}

/** The size of the shortest encrypted message: a nack, plus version, nonce and tag. */
const SEALED_MIN_BYTES = 38;

function recogniseGossip(bytes: Buffer): Packet | NoPacket {
  const open = { linkType: LINK.gossip, isWhole: false };
  if (isDskit(bytes)) return 'hex_of_stream';
  const label = peekPacketLabel(bytes);
  const body = bytes.subarray(label.ok ? label.value.bodyAt : 0);
  if (looksEncrypted(bytes) && bytes.length >= SEALED_MIN_BYTES && !startsLikeGossip(bytes)) return open;
  if (body[0] === MESSAGE_TYPE.encrypt && u16be(body, 1) === 0) return 'hex_of_stream';
  if (!startsLikeGossip(bytes)) return 'hex_unknown';
  if (body[0] === MESSAGE_TYPE.pushPull) return 'hex_of_stream';
  if (!label.ok) return label.reason === 'label_empty' ? open : 'hex_cut';
  if (looksEncrypted(body) && !startsLikeGossip(body)) return open;
  const { failures, truncatedParts } = decodePacket(body);
  const reasons = failures.map(({ reason }) => reason);
  if (body.length === 0 || truncatedParts > 0 || reasons.includes('truncated') || reasons.includes('crc_mismatch'))
    return 'hex_cut';
  if (body[0] === MESSAGE_TYPE.compress && reasons.includes('type_unexpected')) return 'hex_of_stream';
  return { ...open, isWhole: failures.length === 0 && body[0] !== MESSAGE_TYPE.user };
}

/**
 * The first byte of a dskit connection gives its type. 1 means a packet, and is followed by the sender's address. 2
 * means a stream.
 */
function isDskit(bytes: Buffer): boolean {
  if (bytes[0] === 2) return startsLikeGossip(bytes.subarray(1));
  return bytes[0] === 1 && /^[\w.:[\]-]+:\d+$/.test(bytes.toString('latin1', 2, 2 + (u16be(bytes, 0) & 0xff)));
}

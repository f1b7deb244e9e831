/** Finds the IP header in a link-layer frame. */

import { u16be, u32be } from './bytes.ts';

/**
 * The supported link types, numbered as on tcpdump.org (LINKTYPE_…). These are their headers before the IP header:
 *
 *   ethernet      to(6) from(6) [tag(4)]… type(2)
 *   cooked        kind(2) device(2) length(2) address(8) type(2)               tcpdump -i any, before libpcap 1.10.1
 *   cooked2       type(2) zero(2) interface(4) device(2) kind(1) length(1) address(8)
 *   null, loop    family(4): null in the byte order of the capturing host, loop in big-endian
 *   the others    nothing
 *
 * `gossip` is our own type, for a bare gossip packet from hex text.
 */
export const LINK = {
  null: 0,
  ethernet: 1,
  /** DLT_RAW, which some systems write instead of 101. */
  rawBsd: 12,
  rawOpenBsd: 14,
  raw: 101,
  loop: 108,
  cooked: 113,
  ipv4: 228,
  ipv6: 229,
  cooked2: 276,
  gossip: -1,
} as const;

export const ETHERTYPE = {
  ipv4: 0x0800,
  ipv6: 0x86dd,
  vlan: 0x8100,
  serviceVlan: 0x88a8,
  oldServiceVlan: 0x9100,
} as const;

/** AF_INET, which is 2 everywhere, and AF_INET6, which differs by system. */
const FAMILIES: ReadonlySet<number> = new Set([2, 10, 24, 28, 30]);

const ETHERNET_BYTES = 14;
const VLAN_BYTES = 4;
const COOKED_BYTES = 16;
const COOKED2_BYTES = 20;
const FAMILY_BYTES = 4;

/** The maximum number of VLAN tags per frame. The standard (802.1ad) has two, but labs use more. */
export const VLAN_TAGS_MAX = 4;

type LinkFault = 'not_ip' | 'cut' | 'link_unknown';

/** Returns the offset of the IP header in a frame, without validating that header. */
export function findIp(linkType: number, bytes: Uint8Array): number | LinkFault {
  switch (linkType) {
    case LINK.ethernet:
      return bytes.length < ETHERNET_BYTES ? 'cut' : afterType(bytes, ETHERNET_BYTES - 2);
    case LINK.cooked:
      return bytes.length < COOKED_BYTES ? 'cut' : afterType(bytes, COOKED_BYTES - 2);
    case LINK.cooked2:
      if (bytes.length < COOKED2_BYTES) return 'cut';
      return isIp(u16be(bytes, 0)) ? COOKED2_BYTES : 'not_ip';
    case LINK.null:
    case LINK.loop:
      if (bytes.length < FAMILY_BYTES) return 'cut';
      return isFamily(u32be(bytes, 0)) ? FAMILY_BYTES : 'not_ip';
    case LINK.raw:
    case LINK.rawBsd:
    case LINK.rawOpenBsd:
    case LINK.ipv4:
    case LINK.ipv6:
      return 0;
    default:
      return 'link_unknown';
  }
}

/** Returns the offset of the payload after the EtherType at `at`, skipping any VLAN tags. */
function afterType(bytes: Uint8Array, at: number): number | LinkFault {
  let typeAt = at;
  for (let tags = 0; tags <= VLAN_TAGS_MAX; tags++) {
    if (bytes.length < typeAt + 2) return 'cut';
    const type = u16be(bytes, typeAt);
    if (isIp(type)) return typeAt + 2;
    if (type !== ETHERTYPE.vlan && type !== ETHERTYPE.serviceVlan && type !== ETHERTYPE.oldServiceVlan) return 'not_ip';
    typeAt += VLAN_BYTES;
  }
  return 'not_ip';
}

function isIp(type: number): boolean {
  return type === ETHERTYPE.ipv4 || type === ETHERTYPE.ipv6;
}

/**
 * Accepts the address family in either byte order, because a capture does not record the byte order of the capturing
 * host.
 */
function isFamily(value: number): boolean {
  return FAMILIES.has(value) || ((value & 0xffffff) === 0 && FAMILIES.has(value >>> 24));
}

/**
 * Keeps the kernel fallback's datagrams unreadable for a process that has taken over a member's address. A TCP
 * handshake reveals such a process before any data is sent (mark-rules.ts). A datagram has no handshake, and a single
 * one can introduce our members to another ring.
 *
 * So the sender's rules scramble the datagram's first byte into a message type that memberlist discards. The receiver's
 * rules restore it if the sender is a member, or if a running fence above `observe` will apply its allowlist.
 *
 * Not all members can restore a datagram: that needs Linux 5.16 and nft 1.0.1, and 0.4.0's rules do not do it. Rules
 * that can do it say so in their packets' TTL, above `observe`. Other members get their datagrams unchanged.
 */
import { MESSAGE_TYPE } from '../../../core/protocol/message-type.ts';
import { TCP_OR_UDP } from '../kernel/ports.ts';
import { chain, FACT, FAMILIES, payloadField, type RuleFamily } from './rule-parts.ts';

/** No operating system starts at this TTL, or reaches it from its own within MAX_HOPS. */
const ANNOUNCING_TTL = 192;
const MAX_HOPS = 31;

/** Scrambling and restoring are both an XOR with this. */
const MASK = 0xeb;
/** The first bytes of memberlist's datagrams: a message type, an encryption version or a label header. */
const PLAIN = `{ 0x00-0x0f, ${MESSAGE_TYPE.hasLabel} }`;
const SCRAMBLED = `{ 0xe0-0xef, ${MESSAGE_TYPE.hasLabel ^ MASK} }`;
/** The kernel corrects the UDP checksum only for a write to `@ih`, and only for whole 16-bit words. */
const FLIP = `@ih,0,16 set @ih,0,16 ^ ${MASK << 8}`;
const FIRST_BYTE = payloadField(0, 1);

const ttlOf = ({ v }: RuleFamily) => (v === 4 ? 'ip ttl' : 'ip6 hoplimit');

/** Returns the rules that note, from a member's marked packet, whether that member restores datagrams. */
export function noteRestoringRules(family: RuleFamily, port: number): readonly string[] {
  const entry = `@restoring${family.v}_${port} { ${family.ip} saddr }`;
  const announced = `${ANNOUNCING_TTL - MAX_HOPS}-${ANNOUNCING_TTL}`;
  return [
    // The announcement holds only for its source port. Another port of that address may belong to an unfenced member.
    `${ttlOf(family)} ${announced} ${TCP_OR_UDP} th sport ${port} update ${entry}`,
    `${ttlOf(family)} != ${announced} delete ${entry}`,
  ];
}

export function restoreRule(port: number): string {
  return `udp dport ${port} ${FIRST_BYTE} ${SCRAMBLED} jump restore_${port}`;
}

/**
 * Returns the chains that scramble, restore and announce. The main table declares them empty, so that it loads on every
 * kernel. An optional second part of the nftables file adds their rules.
 */
export function scrambleChains(port: number, { isEmpty }: { readonly isEmpty: boolean }): readonly string[] {
  const scramble = [
    // With `trusting`, a member must stay reachable after its rules are removed.
    `${FACT} @trusting_${port} return`,
    ...FAMILIES.map(
      ({ ip, v }) => `udp dport ${port} ${ip} daddr @restoring${v}_${port} ${FIRST_BYTE} ${PLAIN} ${FLIP}`,
    ),
  ];
  const restore = [
    // A member may send from an address that it does not advertise. Above `observe`, a running fence checks it.
    `${FACT} @lease_${port} ${FACT} @sendingMarks_${port} ${FLIP} return`,
    ...FAMILIES.map(({ ip, v }) => `${ip} saddr @members${v}_${port} ${FLIP}`),
  ];
  const declare = (name: string, rules: readonly string[]) => chain(`${name}_${port}`, isEmpty ? [] : rules);
  return [
    declare('scramble', scramble),
    declare('restore', restore),
    ...FAMILIES.map((family) => declare(`announce${family.v}`, [`${ttlOf(family)} set ${ANNOUNCING_TTL}`])),
  ];
}

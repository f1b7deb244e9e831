/**
 * The nftables rules that write and read DSCP marks. The kernel fallback (rules.ts) uses these marks for two purposes.
 *
 * First, the marks reveal a reassigned address. The rules mark the datagrams, SYNs and SYN-ACKs that go to members. If
 * an address has sent marks and then stops, the kernel concludes that another process has taken over the address. The
 * code calls that process a "new owner". The kernel needs no lookup to detect one.
 *
 * Second, a mark can signal that the sender's fence is down and the sender's app cannot set the cluster label. That app
 * needs unlabelled gossip, but the peers' fences would add the label. So the peers bypass their own fences and talk to
 * that member directly. If a peer has not seen the signal yet, its first datagram is lost, or its first connection
 * waits for the fence.
 *
 * While the local fence is down, the rules mistake a member that has stopped sending marks for a new owner. That
 * includes two less obvious cases:
 * - The member stopped sending marks earlier, but has sent nothing to the local app since. In a quiet ring of 1,000
 *   members, such a silence can last 15 minutes.
 * - The member's stage was lowered to `observe`, and the member has received nothing from the local app for a minute.
 *
 * The marks are the same for all rings. So another fenced ring's pod at a member's old address passes, if its ring
 * lists the local app's address.
 */
import { kernelPathTagOf } from '../../../core/protocol/ring-tag.ts';
import { markText } from '../kernel/layout.ts';
import { TCP_OR_UDP } from '../kernel/ports.ts';
import {
  chain,
  FACT,
  FAMILIES,
  type HeldFence,
  type HoldOptions,
  heldMark,
  isKernelPathOpen,
  kernelPathMark,
  type RuleFamily,
} from './rule-parts.ts';
import { noteRestoringRules } from './scramble-rules.ts';

/**
 * DSCP values for local use (RFC 2474, pool 2). The rules set them only on packets to known members. Linux chooses a
 * packet's queue by the second and third lowest bits of its DSCP. These values have both bits set, which selects the
 * default queue.
 */
export const DSCP = {
  /** Neither the sender's app nor its fence puts a label on the packet. */
  plain: '0x07',
  /** The sender's fence adds the label to the packet, because the app cannot. */
  translated: '0x17',
  /** The sender's app sets the label itself. */
  labelled: '0x1f',
  /** The packet has bypassed the sender's fence, so it has no label. */
  direct: '0x27',
  /** The sender's fence is down, and its app cannot set the label. */
  away: '0x2f',
  /**
   * The sender's fence let its lease expire, for example during a stall, but still forwarded this packet. The receiver
   * must not conclude that the sender's fence has recovered.
   */
  late: '0x0f',
} as const;
export const ANY_DSCP = `{ ${Object.values(DSCP).join(', ')} }`;

export function markReadingChains({ port, failOpen }: HeldFence): readonly string[] {
  const is = (fact: string) => `${FACT} @${fact}_${port}`;
  const ofFamily = (family: RuleFamily) => {
    const { ip, v } = family;
    const note = (verb: string, name: string) => `${verb} @${name}${v}_${port} { ${ip} saddr }`;
    // This rule sees packets without a DSCP mark. If their source address sent DSCP marks earlier, the address may have
    // been reassigned. If such a packet is the handshake of a connection that bypasses the fence, the rule drops it.
    // The rule also clears the connection's conntrack mark, so that no later SYN-ACK can complete the connection.
    const newOwner = `ct mark ${heldMark(port)} ${is('holding')} ${ip} saddr @marking${v}_${port} ct mark set 0x0 drop`;
    return [
      chain(`marked${v}_${port}`, [
        // After a fence is lowered to `observe`, it still sends the mark `DSCP.plain` to the members in the set
        // `needing_marks`. If a received `DSCP.plain` added its sender to that set, two fences at `observe` would send
        // marks to each other forever. So only the other marks add the sender.
        `${ip} dscp ${DSCP.plain} ${note('delete', 'needing_marks')}`,
        `${ip} dscp != ${DSCP.plain} ${note('update', 'needing_marks')}`,
        // The sender's app sets the cluster label, and the local app cannot. The two apps cannot talk directly, so
        // their frames must wait for the local fence.
        `${is('translating')} ${ip} dscp ${DSCP.labelled} ${note('delete', 'marking')} ${note('delete', 'away_peers')} return`,
        note('update', 'marking'),
        ...noteRestoringRules(family, port),
        `${ip} dscp ${DSCP.away} ${note('update', 'away_peers')} return`,
        `${ip} dscp != ${DSCP.late} ${note('delete', 'away_peers')}`,
      ]),
      // A packet from a member's address has no DSCP mark. Either the address was reassigned, or that member has
      // stopped sending marks. The rules cannot tell these two cases apart while the local fence is down.
      chain(`unmarked${v}_${port}`, [
        note('delete', 'away_peers'),
        note('delete', 'needing_marks'),
        ...(failOpen ? [] : [`meta l4proto tcp ${newOwner}`]),
        `${is('lease')} ${note('delete', 'marking')}`,
      ]),
    ];
  };
  const fromMembers = ({ ip, v }: RuleFamily, dscp: string) =>
    `${ip} dscp ${dscp} ${ip} saddr @members${v}_${port} goto marked${v}_${port}`;
  return [
    ...FAMILIES.flatMap(ofFamily),
    chain(`read_marks_${port}`, [
      ...FAMILIES.map((family) => fromMembers(family, ANY_DSCP)),
      ...FAMILIES.map(({ ip, v }) => `${ip} saddr @members${v}_${port} goto unmarked${v}_${port}`),
    ]),
    chain(`read_icmp_${port}`, [
      `icmp type destination-unreachable icmp code admin-prohibited ${fromMembers(FAMILIES[0], DSCP.away)}`,
      `icmpv6 type destination-unreachable icmpv6 code admin-prohibited ${fromMembers(FAMILIES[1], DSCP.away)}`,
    ]),
  ];
}

/**
 * Returns the rules that write a tag (protocol/ring-tag.ts) into the TCP window field of a handshake. A SYN-ACK gets
 * the kernel path's tag while that path is open, and the ring's tag otherwise. A SYN gets the kernel path's tag if its
 * connection uses that path.
 */
function tagRules(port: number, ringTag: number): readonly string[] {
  const announce = (tag: number) => `tcp window > ${tag} tcp window set ${tag}`;
  return [
    `tcp flags ack ${announce(ringTag)}`,
    `tcp flags ack ${isKernelPathOpen(port)} ${announce(kernelPathTagOf(ringTag))}`,
    `ct mark ${kernelPathMark(port)} tcp flags ! ack ${announce(kernelPathTagOf(ringTag))}`,
  ];
}

/** Whether the rules in `ruleset`, the output of `nft list ruleset`, write this ring's tag for `port`. */
export function announcesTag(ruleset: string, port: number, ringTag: number): boolean {
  return new RegExp(`chain mark4_${port} \\{[^}]*tcp window set ${ringTag}$`, 'm').test(ruleset);
}

/** Returns the chains that set the DSCP marks of outbound packets, and the tags of handshakes. */
export function markingChains({ fences, uid, sendsDscp, marks }: HoldOptions): readonly string[] {
  if (!sendsDscp) return [];
  const ofFence = ({ port, ringTag }: HeldFence) =>
    FAMILIES.map(({ ip, v }) =>
      chain(`mark${v}_${port}`, [
        `${FACT} @answeringMarks_${port} ${ip} daddr @needing_marks${v}_${port} ${ip} dscp set ${DSCP.plain}`,
        `${FACT} != @sendingMarks_${port} return`,
        `${ip} daddr != @members${v}_${port} return`,
        `jump announce${v}_${port}`,
        ...(ringTag === undefined ? [] : tagRules(port, ringTag)),
        `${FACT} != @unlabelled_${port} ${ip} dscp set ${DSCP.labelled} return`,
        `${ip} dscp set ${DSCP.plain}`,
        `${FACT} @translating_${port} ${ip} dscp set ${DSCP.translated}`,
        `${FACT} != @lease_${port} ${ip} dscp set ${DSCP.late}`,
        `${FACT} != @lease_${port} tcp flags ack ${ip} dscp set ${DSCP.away} return`,
        `meta skuid ${uid} return`,
        `meta mark ${markText(marks.asPeer)}-${markText(marks.fence)} return`,
        // The uid rule above skips the fence's own packets. It misses the SYN-ACKs of the fence's listener, because the
        // kernel sends them without a uid. This rule skips those too, because it lets a TCP packet continue only if its
        // connection bypasses the fence.
        `meta l4proto tcp ct mark != ${heldMark(port)} return`,
        `${ip} dscp set ${DSCP.direct} ${FACT} != @lease_${port} ${ip} dscp set ${DSCP.away}`,
      ]),
    );
  const markRules = ({ port, gossipPorts }: HeldFence) => {
    const toMarks = `meta nfproto vmap { ipv4: goto mark4_${port}, ipv6: goto mark6_${port} }`;
    return [`${TCP_OR_UDP} th sport ${port} ${toMarks}`, `${TCP_OR_UDP} th dport ${gossipPorts} ${toMarks}`];
  };
  const errorRules = ({ port }: HeldFence) => {
    const isAway = `${FACT} @unlabelled_${port} ${FACT} != @lease_${port}`;
    return [
      `icmp type destination-unreachable icmp code admin-prohibited ${isAway} ip dscp set ${DSCP.away} jump announce4_${port}`,
      `icmpv6 type destination-unreachable icmpv6 code admin-prohibited ${isAway} ip6 dscp set ${DSCP.away} jump announce6_${port}`,
    ];
  };
  return [
    ...fences.flatMap(ofFence),
    chain('marks', [...fences.flatMap(errorRules), 'tcp flags ! syn return', ...fences.flatMap(markRules)]),
  ];
}

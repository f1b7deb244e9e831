/**
 * The nftables rules of the kernel path, which lets TCP connections between members bypass a running fence. The fence
 * opens and closes the path (kernel-path.ts).
 *
 * The rules verify each connection by its handshake. The peer's SYN or SYN-ACK must carry a DSCP mark and a tag. The
 * tag (protocol/ring-tag.ts) is sent as the TCP window size. The peer's rules add the mark and the tag only to packets
 * that are addressed to members of the peer's ring.
 *
 * The sender's rules add the tag to a SYN only if that SYN bypassed the sender's fence. So a connection that goes
 * through the sender's fence also goes through the receiver's fence.
 */
import { kernelPathTagOf } from '../../../core/protocol/ring-tag.ts';
import { ANY_DSCP, DSCP } from './mark-rules.ts';
import { KERNEL_PATH_MS, SAMPLE_EVERY } from './messages.ts';
import {
  chain,
  expiring,
  FACT,
  FAMILIES,
  type HeldFence,
  IS_SYN,
  isKernelPathOpen,
  kernelPathMark,
  MEMBER_TIMEOUT,
  set,
} from './rule-parts.ts';

/**
 * Returns the nftables sets of the kernel path. The rules that execute the fence's commands (order-rules.ts) refer to
 * these sets, so the sets must exist even if the path is unavailable. The set `tagged` holds the members whose last
 * SYN-ACK showed that their kernel path is open.
 */
export function kernelPathSets(port: number): readonly string[] {
  return [
    set(`kernel_path_${port}`, 'mark', expiring(`${KERNEL_PATH_MS}ms`)),
    ...FAMILIES.map(({ v }) => set(`tagged${v}_${port}`, `ipv${v}_addr`, expiring(MEMBER_TIMEOUT))),
  ];
}

export interface KernelPathRules {
  readonly chains: readonly string[];
  /** The rules for the app's outbound TCP segments, and for packets from the network. */
  readonly output: readonly string[];
  readonly input: readonly string[];
}

export function kernelPathRules({ port, gossipPorts, ringTag }: HeldFence, sendsDscp: boolean): KernelPathRules {
  if (!sendsDscp || ringTag === undefined) return { chains: [], output: [], input: [] };
  const isOpen = isKernelPathOpen(port);
  const pathTag = kernelPathTagOf(ringTag);
  const isOnPath = `ct mark ${kernelPathMark(port)}`;
  const pass = `goto kernel_pass_${port}`;
  const fromMember = (dscp: string, tag: number, action: (ip: string, v: number) => string) =>
    FAMILIES.map(
      ({ ip, v }) => `${ip} dscp ${dscp} tcp window ${tag} ${ip} saddr @members${v}_${port} ${action(ip, v)}`,
    );
  const chains = [
    chain(`kernel_out_${port}`, [
      `numgen inc mod ${SAMPLE_EVERY} 0 return`,
      ...FAMILIES.map(({ ip, v }) => `${ip} daddr @members${v}_${port} ${ip} daddr @tagged${v}_${port} ${pass}`),
    ]),
    // This chain lets an inbound connection from a member bypass the fence. No fence then adds or strips the cluster
    // label, so either both apps must set the label themselves, or neither. The DSCP mark on the SYN shows whether the
    // peer's app sets the label.
    chain(`kernel_in_${port}`, [
      ...fromMember(DSCP.plain, pathTag, () => `${FACT} @unlabelled_${port} ${pass}`),
      ...fromMember(DSCP.labelled, pathTag, () => `${FACT} != @unlabelled_${port} ${pass}`),
    ]),
    chain(`kernel_answer_${port}`, [
      `${FACT} != @kernel_path_${port} ct mark != ${kernelPathMark(port)} return`,
      ...fromMember(ANY_DSCP, pathTag, (ip, v) => `update @tagged${v}_${port} { ${ip} saddr } return`),
      ...FAMILIES.map(({ ip, v }) => `delete @tagged${v}_${port} { ${ip} saddr }`),
      // A member puts `pathTag` in the TCP window of its SYN-ACK while its kernel path is open. If the window holds
      // `ringTag` instead, the member has just closed its path. Let this last connection through. A reset would delay
      // gossip to that member by a second each time its path closes.
      ...fromMember(ANY_DSCP, ringTag, () => 'return'),
      // The SYN bypassed the fence, but the SYN-ACK does not prove that its sender is a member. The address may have
      // been reassigned, so reject the SYN-ACK. The app never sees the SYN-ACK, and retransmits its SYN. A rule above
      // has removed the address from the set `tagged`, so the new SYN goes to the fence.
      `${isOnPath} reject with tcp reset`,
    ]),
    chain(`kernel_pass_${port}`, [
      `jump in_kernel_${port}`,
      `meta mark set 0x0 ct mark set ${kernelPathMark(port)} accept`,
    ]),
  ];
  return {
    chains,
    output: [`tcp dport ${gossipPorts} ${IS_SYN} ${isOpen} jump kernel_out_${port}`],
    input: [
      `tcp sport ${gossipPorts} tcp flags & (syn | ack) == syn | ack jump kernel_answer_${port}`,
      `${isOnPath} accept`,
      `tcp dport ${port} ${IS_SYN} ${isOpen} jump kernel_in_${port}`,
    ],
  };
}

/**
 * The kernel rules of the kernel path (docs/design/kernel-path.md). While the fence keeps it open (kernel-path.ts), connections between members bypass the fence.
 *
 * Each connection is proven by its own handshake: the peer's half of it must carry a DSCP mark and a tag of the ring, which that peer's rules give only to
 * their own members. A SYN has a tag only if it has taken the sender's kernel path. So what one fence dials, or takes as a sample, the other sees too.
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

/** The order rules need these also where the path cannot be taken. `tagged` has the members whose last SYN-ACK showed an open kernel path. */
export function kernelPathSets(port: number): readonly string[] {
  return [
    set(`kernel_path_${port}`, 'mark', expiring(`${KERNEL_PATH_MS}ms`)),
    ...FAMILIES.map(({ v }) => set(`tagged${v}_${port}`, `ipv${v}_addr`, expiring(MEMBER_TIMEOUT))),
  ];
}

export interface KernelPathRules {
  readonly chains: readonly string[];
  /** For the app's segments, and for packets from the network. */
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
    // The sender's app must have our app's label mode, because nobody adds or strips the label on this path.
    chain(`kernel_in_${port}`, [
      ...fromMember(DSCP.plain, pathTag, () => `${FACT} @unlabelled_${port} ${pass}`),
      ...fromMember(DSCP.labelled, pathTag, () => `${FACT} != @unlabelled_${port} ${pass}`),
    ]),
    chain(`kernel_answer_${port}`, [
      `${FACT} != @kernel_path_${port} ct mark != ${kernelPathMark(port)} return`,
      ...fromMember(ANY_DSCP, pathTag, (ip, v) => `update @tagged${v}_${port} { ${ip} saddr } return`),
      ...FAMILIES.map(({ ip, v }) => `delete @tagged${v}_${port} { ${ip} saddr }`),
      // A member that has closed its path gets this last connection, because a reset would delay its gossip by a second at every closing.
      ...fromMember(ANY_DSCP, ringTag, () => 'return'),
      // The address may have a new owner. The app never sees this answer: it sends its SYN again, and that one goes to the fence.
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

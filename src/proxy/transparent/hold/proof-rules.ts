/**
 * The nftables rules that act on the proofs (protocol/member-proof.ts) of other members' fences while the local fence
 * is down. A running fence decides by itself who the members are.
 */
import { PROOF_BYTES, type ProofKind, proofFor } from '../../../core/protocol/member-proof.ts';
import { TCP_HEADER_BYTES } from '../kernel/syn-probe.ts';
import { ANY_DSCP } from './mark-rules.ts';
import { CLEARED_TO_ALLOW_ALL } from './messages.ts';
import { chain, FACT, FAMILIES, type HeldFence, IS_SYN, PROBED } from './rule-parts.ts';

export interface ProofRules {
  readonly chains: readonly string[];
  /** The rules for TCP segments from the network. */
  readonly input: readonly string[];
  /** The rules for segments that tproxy could not deliver to the fence. */
  readonly noSocket: readonly string[];
}

export function proofRules({ port, receiver }: HeldFence): ProofRules {
  if (receiver === undefined) return { chains: [], input: [], noSocket: [] };
  const payload = `@th,${8 * TCP_HEADER_BYTES},${8 * PROOF_BYTES}`;
  const carries = (kind: ProofKind) =>
    `tcp dport ${port} ${IS_SYN} ${payload} 0x${proofFor(kind, receiver).toString('hex')}`;
  const isRunning = `${FACT} @lease_${port}`;
  const chains = [
    chain(`member_proof_${port}`, [
      // A running fence's listener responds as to any SYN.
      `${isRunning} return`,
      ...FAMILIES.flatMap(({ ip, v }) => [
        `update @members${v}_${port} { ${ip} saddr }`,
        // Any earlier DSCP marks may have come from the address's previous owner.
        `${ip} dscp != ${ANY_DSCP} delete @marking${v}_${port} { ${ip} saddr }`,
      ]),
      `jump read_marks_${port}`,
      // Let the app's kernel respond. The DSCP mark on its SYN-ACK tells the sender whether to omit the cluster label,
      // so that the sender's first join is not lost.
      `${FACT} @sendingMarks_${port} ct mark set ${PROBED} accept`,
      'drop',
    ]),
    chain(`release_proof_${port}`, [
      `${isRunning} drop`,
      `update @observing_${port} { ${FACT} }`,
      ...CLEARED_TO_ALLOW_ALL.map((fact) => `delete @${fact}_${port} { ${FACT} }`),
      'drop',
    ]),
  ];
  return {
    chains,
    input: [`${carries('member')} jump member_proof_${port}`, `${carries('release')} goto release_proof_${port}`],
    // The sender resets the handshake. Without that reset, the app's kernel would repeat its SYN-ACK for a minute.
    noSocket: [`iif != "lo" ct mark ${PROBED} tcp flags rst accept`],
  };
}

/**
 * Sends a proof (protocol/member-proof.ts) as the payload of a TCP SYN to a pod's gossip port.
 *
 * A datagram would not do: dskit gossips only over TCP, so its NetworkPolicies may drop UDP, and an unfenced app or an
 * earlier release's fence would log it as malformed. A listener ignores the payload of a SYN, and our kernel resets the
 * handshake. So no app or fence ever sees a proof.
 */
import { randomInt } from 'node:crypto';
import { isV4Mapped, parseAddress } from '../../../core/protocol/address.ts';
import { type ProofKind, proofFor } from '../../../core/protocol/member-proof.ts';
import type { PeerPod } from '../../contract.ts';
import { IPPROTO_TCP, synOf } from '../kernel/syn-probe.ts';
import { boundAddress, sockaddr } from '../sockaddr.ts';
import { SOCK_RAW, type Syscalls, SystemError } from '../syscalls.ts';

/** Source ports start above Linux's default ephemeral range, so that they do not collide with a real connection. */
const SOURCE_PORT_MIN = 61_000;

/** A proof that cannot be sent counts as lost, because proofs are repeated anyway. */
export function sendProof(calls: Syscalls, kind: ProofKind, pod: PeerPod): void {
  const to = parseAddress(pod.address);
  if (to === undefined) return;
  const family = isV4Mapped(to) ? 4 : 6;
  let fd: number | undefined;
  try {
    // The socket is not kept, because it would receive a copy of the pod's TCP segments.
    fd = calls.socket(family, SOCK_RAW, IPPROTO_TCP);
    // Connecting makes the kernel choose the source address, which the checksum covers.
    if (calls.connect(fd, sockaddr(to, 0)) < 0) return;
    const from = boundAddress(calls, fd).address;
    const sourcePort = randomInt(SOURCE_PORT_MIN, 2 ** 16);
    const syn = { family, from, to, sourcePort, port: pod.port, sequence: randomInt(2 ** 32) } as const;
    calls.send(fd, synOf(syn, proofFor(kind, pod)));
  } catch (error) {
    if (!(error instanceof SystemError)) throw error;
  } finally {
    if (fd !== undefined) calls.close(fd);
  }
}

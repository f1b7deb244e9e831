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
import { SOCK_RAW, SOCK_STREAM, SocketGroup, type Syscalls, SystemError } from '../syscalls.ts';

/** A proof that cannot be sent counts as lost, because proofs are repeated anyway. */
export function sendProof(calls: Syscalls, kind: ProofKind, pod: PeerPod): void {
  const to = parseAddress(pod.address);
  if (to === undefined) return;
  const family = isV4Mapped(to) ? 4 : 6;
  using sockets = new SocketGroup(calls);
  try {
    // The socket is not kept, because it would receive a copy of the pod's TCP segments.
    const raw = sockets.open(family, SOCK_RAW, IPPROTO_TCP);
    // Connecting makes the kernel choose the source address, which the checksum covers.
    if (calls.connect(raw, sockaddr(to, 0)) < 0) return;
    const from = boundAddress(calls, raw).address;
    // Let the kernel choose a free source port, so that the SYN cannot disturb a real connection.
    const reserved = sockets.open(family, SOCK_STREAM, IPPROTO_TCP);
    calls.bind(reserved, sockaddr(from, 0));
    const sourcePort = boundAddress(calls, reserved).port;
    const syn = { family, from, to, sourcePort, port: pod.port, sequence: randomInt(2 ** 32) } as const;
    calls.send(raw, synOf(syn, proofFor(kind, pod)));
  } catch (error) {
    if (!(error instanceof SystemError)) throw error;
  }
}

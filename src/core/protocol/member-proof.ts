/**
 * A proof is a value that a gateway's fence sends to the nftables rules of another pod of its ring. The rules compare
 * it with a constant, so they need no running fence to verify it.
 *
 * It is derived from the ring's name and the UID of the receiving pod. So it shows that the sender's gateway lists this
 * very pod in the sender's own ring. A ring in another cluster has other UIDs, even if it has the same name, cluster
 * label, write token and addresses. A pod that reuses an address receives only the proof for a pod that is gone. A UID
 * never changes, so nothing has to be rotated while a gateway is down.
 */
import { hash } from 'node:crypto';

/** `member`: the sender is a member. `release`: Ringfence is being turned off or removed. */
export type ProofKind = 'member' | 'release';

export interface ProofReceiver {
  readonly ring: string;
  readonly podUid: string;
}

export const PROOF_BYTES = 16;

export function proofFor(kind: ProofKind, { ring, podUid }: ProofReceiver): Buffer {
  return hash('sha256', `ringfence ${kind} ${podUid} ${ring}`, 'buffer').subarray(0, PROOF_BYTES);
}

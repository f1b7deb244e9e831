/**
 * A ring's tag: a number that follows from its name. The kernel rules of a member announce it as the window of their SYN-ACKs to other members, so the
 * dialling fence knows from the handshake itself that a member of its ring has answered.
 *
 * A tag is a prime, because a kernel announces 65,535 or a multiple of its segment size. It is below the window that kernels announce, and above the ten
 * segments that a sender begins with, so it slows nothing down.
 */
import { createHash } from 'node:crypto';

const TAG_LEAST = 16_384;
const TAG_MOST = 61_440;

/** One of some 4,300, each as likely as the others. */
export function ringTagOf(ring: string): number {
  let tag = 0;
  for (let turn = 0; tag < TAG_LEAST || tag > TAG_MOST || !isPrime(tag); turn++)
    tag = createHash('sha256').update(`${turn} ${ring}`).digest().readUInt16BE();
  return tag;
}

/** What a member announces in place of the ring's tag while its kernel path is open. It is even, and so no ring's tag. */
export function kernelPathTagOf(ringTag: number): number {
  return ringTag - 1;
}

function isPrime(number: number): boolean {
  for (let factor = 2; factor * factor <= number; factor++) if (number % factor === 0) return false;
  return true;
}

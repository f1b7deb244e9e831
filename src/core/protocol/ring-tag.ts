/**
 * A ring's tag is a number derived from its name. A member's nftables rules put it in the TCP window field of SYN-ACKs
 * to other members. The dialling fence then knows from the handshake alone that a member of its ring has responded.
 *
 * A tag is a prime, because a kernel advertises either 65,535 or a multiple of its segment size. It is smaller than the
 * window that kernels advertise, but larger than a sender's initial ten segments, so it slows nothing down.
 */
import { createHash } from 'node:crypto';

const TAG_LEAST = 16_384;
const TAG_MOST = 61_440;

/** Returns the ring's tag, which is one of about 4,300 equally likely values. */
export function ringTagOf(ring: string): number {
  let tag = 0;
  for (let turn = 0; tag < TAG_LEAST || tag > TAG_MOST || !isPrime(tag); turn++)
    tag = createHash('sha256').update(`${turn} ${ring}`).digest().readUInt16BE();
  return tag;
}

/**
 * Returns the tag that a member advertises instead of the ring's while its kernel path is open. It is even, so it is
 * never another ring's tag.
 */
export function kernelPathTagOf(ringTag: number): number {
  return ringTag - 1;
}

function isPrime(number: number): boolean {
  for (let factor = 2; factor * factor <= number; factor++) if (number % factor === 0) return false;
  return true;
}

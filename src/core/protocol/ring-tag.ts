/**
 * A ring's tag is a number derived from the ring's name. When a member accepts a connection from another member,
 * nftables rules put the tag in the TCP window field of the SYN-ACK. The dialling fence then knows from the handshake
 * alone that a member of its ring has responded.
 *
 * A tag is a prime, so that it cannot be confused with a normal window: a kernel advertises either 65,535 or a multiple
 * of its segment size. A tag is smaller than the windows that kernels advertise. However, it is larger than the ten
 * segments that a sender starts with, so it slows nothing down.
 *
 * Tags need Linux 5.4 and DSCP marks, and do not work if the fence terminates TLS. Another fenced ring with the same
 * tag is mistaken for ours if it lists our app's address as a member.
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
 * Returns the tag that a member advertises instead of its ring's tag while its kernel path is open. The result is even
 * and every ring's tag is a prime, so it never equals another ring's tag.
 */
export function kernelPathTagOf(ringTag: number): number {
  return ringTag - 1;
}

function isPrime(number: number): boolean {
  for (let factor = 2; factor * factor <= number; factor++) if (number % factor === 0) return false;
  return true;
}

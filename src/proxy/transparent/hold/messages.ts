/**
 * The protocol between a fence and the kernel fallback (rules.ts), the nftables rules that forward gossip while the
 * fence is down. The fence lacks CAP_NET_ADMIN, so it cannot read or change the rules. Instead it sends commands
 * ("orders" in the code) as datagrams on lo, and the rules act on them. The rules accept a command only if it has both
 * the fence's uid and a packet mark, so neither the app nor a peer can send one.
 *
 * The rules can reply with one bit: they acknowledge a command by dropping its datagram, which the sender sees as
 * EPERM. The code calls an acknowledged command "taken".
 *
 * A datagram contains MAGIC, the fence's gossip port, the command, a spare byte, and a 32-bit number. Versions of nft
 * disagree on the byte order when they copy a field between a packet and its mark. So each bit of the number is encoded
 * as a whole byte, lowest bit first.
 */

/** "hold" in ASCII. */
export const MAGIC = 0x686f6c64;
export const PORT_AT = 4;
export const ORDER_AT = 6;
export const NUMBER_AT = 8;
export const NUMBER_BITS = 32;
export const MESSAGE_BYTES = NUMBER_AT + NUMBER_BITS;

/**
 * A self-test datagram (kernel/self-test.ts) starts with "selftest" in ASCII, followed by MAGIC. A self-test without
 * MAGIC comes from an earlier Ringfence release, which does not renew a lease (lease.ts).
 */
export const SELF_TEST_START = '0x73656c6674657374';
export const SELF_TEST_MAGIC_AT = 8;

/**
 * How long the kernel treats the fence as running after each renewal of its lease (lease.ts). Serf retries a failed
 * ping indirectly and over TCP after 500 ms, and the lease is shorter than that.
 */
export const LEASE_MS = 450;

/**
 * The kernel path lets connections between members bypass a running fence. It must not outlive the process, so it
 * closes automatically this long after the fence last opened it.
 */
export const KERNEL_PATH_MS = 2_000;
/** While the kernel path is open, one in this many of the app's connections still goes through the fence. */
export const SAMPLE_EVERY = 16;

export const ORDER = {
  /**
   * Renews the lease. The rules acknowledge this command only if the `greeted` flag is set. That flag is missing after
   * the rules were reinstalled or used by an earlier Ringfence release, so an unacknowledged renewal tells the fence to
   * resend its flags and members.
   */
  renew: 1,
  /**
   * Adds a member. The fence sends this command and the next two to the member's address. The rules always add the
   * member, but acknowledge the command only if DSCP marks have arrived from that address.
   */
  addMember: 2,
  removeMember: 3,
  /**
   * Reports that a member no longer replies to pings for its name. The rules keep the member only if it has sent DSCP
   * marks, because they can then detect a reassigned address by the missing marks. They acknowledge this command like
   * `addMember`.
   */
  doubtMember: 4,
  /**
   * These two commands copy a kernel counter into the stored number `count` (NOTES), where the fence can read it. The
   * counters are the frames that the rules passed, and dropped, while the fence was down.
   */
  countPassed: 5,
  countDropped: 6,
  /** Like `renew`, but also stores the command's number as `lastRenewal` (NOTES), which saves a datagram. */
  renewAndNote: 7,
  /** Acknowledged like `renew`, but does not renew the lease. */
  testGreeted: 8,
  /** Opens the kernel path for KERNEL_PATH_MS. */
  openKernelPath: 9,
  closeKernelPath: 10,
  /** Stores how many connections have taken the kernel path as `count` (NOTES). */
  countInKernel: 11,
} as const;

/**
 * Flags that a fence sets in the kernel to describe its state. In newly installed rules all are off, except `observing`
 * if the fence starts at `observe`.
 */
export const FACTS = [
  /** A fence has contacted these rules, and it is from a Ringfence release that renews a lease. */
  'greeted',
  /** The stage is `observe`, so all traffic passes while the fence is down. */
  'observing',
  /** The kernel forwards the members' gossip while the fence is down. */
  'holding',
  /** The kernel also forwards the gossip of members that have never sent DSCP marks. */
  'trusting',
  /**
   * The rules put a DSCP mark on packets to members. The mark signals that this fence knows the receiver as a member
   * (mark-rules.ts).
   */
  'sendingMarks',
  /** `sendingMarks` is set, and the app does not put a cluster label on its traffic. */
  'unlabelled',
  /** `unlabelled` is set, and the fence adds the cluster label to the app's outbound traffic. */
  'translating',
  /**
   * The local fence's stage was lowered to `observe`, where it normally sends no DSCP marks. But a member at a higher
   * stage still expects them, and its kernel fallback would conclude from missing marks that this address was
   * reassigned. So the rules keep marking packets to each member whose own marks have shown a higher stage within the
   * last minute.
   */
  'answeringMarks',
] as const;
export type Fact = (typeof FACTS)[number];

export const factOrder = (fact: Fact, holds: boolean): number => (holds ? 40 : 60) + FACTS.indexOf(fact);

/** Notes are numbers that a fence stores in the kernel, for itself and for the next process. */
export const NOTES = ['lastRenewal', 'count', 'passedBefore', 'droppedBefore'] as const;
export type Note = (typeof NOTES)[number];

export const writeOrder = (note: Note): number => 20 + NOTES.indexOf(note);
/**
 * Returns the command with which a fence reads a note, one bit at a time. The rules acknowledge it only if the note and
 * the command's number have a bit in common.
 */
export const testOrder = (note: Note): number => 30 + NOTES.indexOf(note);

export function encodeOrder(port: number, order: number, number = 0): Buffer {
  const message = Buffer.alloc(MESSAGE_BYTES);
  message.writeUInt32BE(MAGIC);
  message.writeUInt16BE(port, PORT_AT);
  message[ORDER_AT] = order;
  for (let bit = 0; bit < NUMBER_BITS; bit++) message[NUMBER_AT + bit] = (number >>> bit) & 1;
  return message;
}

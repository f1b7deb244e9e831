/**
 * The protocol between a fence and the kernel fallback (rules.ts). The fence lacks CAP_NET_ADMIN, so it cannot read or
 * change the rules. Instead it sends commands ("orders" in the code) as datagrams on lo, and the rules act on them. The
 * rules accept a command only if it has both the fence's uid and a packet mark, so neither the app nor a peer can send
 * one.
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

/** How long a renewal lasts. It is below 500 ms, after which Serf retries a failed ping indirectly and over TCP. */
export const LEASE_MS = 450;

/** The kernel path must not outlive the fence's process, so it closes this long after it was last opened. */
export const KERNEL_PATH_MS = 2_000;
/** While the kernel path is open, one in this many of the app's connections still goes through the fence. */
export const SAMPLE_EVERY = 16;

export const ORDER = {
  /**
   * Renews the lease. The rules acknowledge this only if the flag `greeted` is set. That flag is off after the rules
   * have been reinstalled. So if a renewal is not acknowledged, the fence sends all of its flags and members again.
   */
  renew: 1,
  /**
   * Adds a member to the set of members in the nftables rules. To identify the member, the fence sends the command's
   * datagram to the member's address. It does the same for `removeMember` and `doubtMember`. The rules always add the
   * member, but acknowledge the command only if packets with DSCP marks have arrived from that address.
   */
  addMember: 2,
  removeMember: 3,
  /**
   * Reports that a member no longer replies to pings for its name. The rules then remove the member, unless its packets
   * have carried DSCP marks. A member that sends marks is safe to keep: if another pod takes over its address, the
   * rules notice that the marks are missing. The rules acknowledge this command in the same way as `addMember`.
   */
  doubtMember: 4,
  /** These copy to the note `count` how many frames the rules passed, or dropped, while the fence was down. */
  countPassed: 5,
  countDropped: 6,
  /** Like `renew`, but also stores the datagram's number in the note `lastRenewal`, which saves a datagram. */
  renewAndNote: 7,
  /** Acknowledged if the flag `greeted` is set. Unlike `renew`, it does not renew the lease. */
  testGreeted: 8,
  /** Opens the kernel path for KERNEL_PATH_MS. */
  openKernelPath: 9,
  closeKernelPath: 10,
  /** Copies the number of connections that took the kernel path to the note `count`. */
  countInKernel: 11,
  /** Whether the app listens on its gossip port (closed-port.ts). */
  reportPortClosed: 12,
  reportPortOpen: 13,
} as const;

/**
 * Flags that a fence sets in the kernel to describe its state. When the nftables rules are installed, all flags are
 * off. The exception is `observing`, which is on if the fence starts at `observe`.
 */
export const FACTS = [
  /** A fence has contacted these rules. */
  'greeted',
  /** The fence's stage is `observe`. If the fence goes down, the kernel lets all traffic pass. */
  'observing',
  /** If the fence goes down, the kernel forwards the members' gossip in its place. */
  'holding',
  /**
   * The kernel fallback normally forwards gossip only for members that have sent DSCP marks (see `sendingMarks`). With
   * this flag, it also forwards gossip for members that have never sent any.
   */
  'trusting',
  /** The rules put a DSCP mark on packets to the peers that this fence knows as members (mark-rules.ts). */
  'sendingMarks',
  /** The app sends its traffic without a cluster label. Set only together with `sendingMarks`. */
  'unlabelled',
  /** The fence adds the cluster label to the app's outbound traffic. Set only together with the `unlabelled` flag. */
  'translating',
  /**
   * Someone has lowered the local fence's stage to `observe`. At that stage, the rules normally put no DSCP marks on
   * packets. But a member at a higher stage still expects marks. Without them, that member's kernel fallback would
   * conclude that another pod has taken over our address. So the rules keep marking the packets to a member if its own
   * marks have indicated a higher stage within the last minute.
   */
  'answeringMarks',
] as const;
export type Fact = (typeof FACTS)[number];

/**
 * To pass all gossip for a fence that is down, set `observing` and clear these flags. With `holding`, the rules would
 * still drop the handshakes of a member that has stopped sending DSCP marks. Without `greeted`, a fence that is
 * running, or that returns, restores all of its flags at its next renewal.
 */
export const CLEARED_TO_ALLOW_ALL: readonly Fact[] = ['holding', 'greeted'];

export const factOrder = (fact: Fact, holds: boolean): number => (holds ? 40 : 60) + FACTS.indexOf(fact);

/**
 * A note is a number that a fence stores in the kernel. The fence can read it back, and so can its successor after a
 * process restart.
 */
export const NOTES = ['lastRenewal', 'count', 'passedBefore', 'droppedBefore'] as const;
export type KernelNote = (typeof NOTES)[number];

export const writeOrder = (note: KernelNote): number => 20 + NOTES.indexOf(note);
/**
 * Returns the command that tests a note. Its datagram carries a 32-bit mask. The rules acknowledge the command only if
 * the bitwise AND of the note and the mask is not zero. A fence can thus read the note one bit at a time.
 */
export const testOrder = (note: KernelNote): number => 30 + NOTES.indexOf(note);

export function encodeOrder(port: number, order: number, number = 0): Buffer {
  const message = Buffer.alloc(MESSAGE_BYTES);
  message.writeUInt32BE(MAGIC);
  message.writeUInt16BE(port, PORT_AT);
  message[ORDER_AT] = order;
  for (let bit = 0; bit < NUMBER_BITS; bit++) message[NUMBER_AT + bit] = (number >>> bit) & 1;
  return message;
}

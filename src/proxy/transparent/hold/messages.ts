/**
 * The protocol between a fence and the kernel fallback's rules (rules.ts). The fence lacks CAP_NET_ADMIN, so it cannot
 * read or change the rules. Instead it sends commands ("orders" in the code) as datagrams on lo, and the rules act on
 * them. A command is accepted only with the fence's uid and a packet mark, so neither the app nor a peer can send one.
 *
 * The rules can reply with one bit: they acknowledge a command by dropping its datagram, which the sender sees as
 * EPERM. The code calls an acknowledged command "taken".
 *
 * A datagram contains MAGIC, the fence's gossip port, the command, a spare byte, and a number. The number is encoded as
 * one byte for each of its 32 bits, lowest first, because nft versions disagree on the byte order when they copy a
 * field between a packet and its mark.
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
 * MAGIC comes from an older fence, which does not renew a lease.
 */
export const SELF_TEST_START = '0x73656c6674657374';
export const SELF_TEST_MAGIC_AT = 8;

/**
 * The duration of the lease. It is shorter than the 500 ms after which serf retries a failed ping indirectly and over
 * TCP.
 */
export const LEASE_MS = 450;

/**
 * The kernel path closes automatically this long after the fence last opened it, so that it cannot outlive the process.
 */
export const KERNEL_PATH_MS = 2_000;
/** While the kernel path is open, one in this many of the app's connections still goes through the fence. */
export const SAMPLE_EVERY = 16;

export const ORDER = {
  /**
   * Renews the lease. It is acknowledged only if the `greeted` flag is set, so the fence notices when the rules were
   * reinstalled or were used by an older fence.
   */
  renew: 1,
  /**
   * This command and the next two are sent to the member's address. The rules always add the member, but acknowledge
   * the command only if DSCP marks have arrived from that address.
   */
  addMember: 2,
  removeMember: 3,
  /**
   * Reports a member that no longer replies to pings with its name. The rules keep it only if it has sent DSCP marks,
   * because missing marks then reveal a reassigned address. Acknowledged like `addMember`.
   */
  doubtMember: 4,
  /**
   * These two commands store how many frames the rules have passed or dropped while the fence was down. The fence then
   * reads the number from `count` (NOTES).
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
  /** A fence that renews a lease has contacted these rules. */
  'greeted',
  /** The stage is `observe`, so all traffic passes while the fence is down. */
  'observing',
  /** Members pass while the fence is down. */
  'holding',
  /** Members that have never sent DSCP marks pass too. */
  'trusting',
  /** DSCP marks are sent. */
  'sendingMarks',
  /** DSCP marks are sent, and the app sends no label. */
  'unlabelled',
  /** DSCP marks are sent, the app sends no label, and the fence adds the label on the network. */
  'translating',
  /**
   * The fence was lowered to `observe`. It sends DSCP marks only to members whose own marks showed a higher stage
   * within the last minute. Without marks, their kernel fallback would assume that this member's address was
   * reassigned.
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

/**
 * Builds the socket filter that drops foreign packets in the kernel during a flood. It only drops packets that the
 * fence would reject, and packets that it passes may still be rejected. The kernel runs it on each datagram, starting
 * at the UDP header, before the datagram uses space in the receive buffer (net/ipv4/udp.c udp_queue_rcv_one_skb, and
 * the same for IPv6).
 *
 * The filter drops:
 * - At `accept` and `label`: packets with a foreign or malformed label. Unlabelled packets are dropped if they come
 *   from a flooding address that is not allowlisted. In a flood from many addresses, a new member's unlabelled packets
 *   are dropped until DNS lists it.
 * - At `enforce`: everything without the ring's label.
 */
import { isV4Mapped } from '../../core/protocol/address.ts';
import { encodeLabelHeader } from '../../core/protocol/label.ts';
import { UDP_HEADER_BYTES } from '../../core/protocol/limits.ts';
import { MESSAGE_TYPE } from '../../core/protocol/message-type.ts';
import { BPF, BpfProgram, INTERFACE_INDEX, NETWORK_AT, RANDOM } from './bpf.ts';
import { IPV4_SOURCE, IPV6_SOURCE } from './interpreter.ts';

/**
 * The maximum number of individual addresses in a filter, for IPv4 and for IPv6. The kernel also limits a filter's
 * size, through net.core.optmem_max. If that limit is 20 KiB, this many IPv4 addresses fit even with the longest
 * cluster label, but this many IPv6 addresses do not. If the addresses do not fit, the fence attaches a filter without
 * addresses.
 */
export const BLOCKED_MAX = { 4: 256, 6: 64 } as const;
export const NETWORKS_MAX = 64;
/** The highest value of `samplePerThousand`. At this value the filter drops nothing. */
export const SAMPLE_MAX = 1_000;

/** A filter's return value is the number of bytes of the packet to keep. */
const LET_IN = 0xffff_ffff;
const DROP = 0;
/** The index of the loopback interface (LOOPBACK_IFINDEX), which is the same in every network namespace. */
const LOOPBACK = 1;
/** A binary search ends with a linear comparison once only this many addresses are left. */
const LEAF = 4;

/**
 * An IP network. `address` has 16 bytes and `prefix` is out of 128 bits, so an IPv4 network has a prefix of at least
 * 96.
 */
export interface IpNetwork {
  readonly address: Uint8Array;
  readonly prefix: number;
}

/** Which unlabelled packets may be dropped. */
export type UnlabelledFilter =
  | { readonly kind: 'none' }
  /** All unlabelled packets may be dropped, because the stage accepts none. */
  | { readonly kind: 'all' }
  /**
   * Unlabelled packets may be dropped if they come from one of `sources` (16 bytes each). Addresses beyond BLOCKED_MAX
   * are ignored.
   */
  | { readonly kind: 'from'; readonly sources: readonly Uint8Array[] }
  /**
   * Unlabelled packets may be dropped unless their source is in `networks` or `addresses`. There may be at most
   * NETWORKS_MAX networks, and the addresses must satisfy `fitsFilter`.
   */
  | { readonly kind: 'outside'; readonly networks: readonly IpNetwork[]; readonly addresses: readonly Uint8Array[] };

/** Whether a filter can list all of these addresses. */
export function fitsFilter(addresses: readonly Uint8Array[]): boolean {
  const ipv4 = addresses.filter((address) => isV4Mapped(address)).length;
  return ipv4 <= BLOCKED_MAX[4] && addresses.length - ipv4 <= BLOCKED_MAX[6];
}

export interface FloodFilter {
  /** The ring's label, 1 to 255 bytes. A packet passes if it has this label and no second label header after it. */
  readonly label: Uint8Array;
  readonly unlabelled: UnlabelledFilter;
  /**
   * How many of every 1,000 droppable packets pass anyway, so that the fence can still count the rejection reasons.
   * From 0 to SAMPLE_MAX.
   */
  readonly samplePerThousand: number;
  /** Whether to pass everything that arrives on lo. In transparent mode that is the app's own traffic. */
  readonly loopbackPasses: boolean;
}

/** Returns the program for `attachFilter`. Throws a RangeError if a limit is exceeded. */
export function buildFloodFilter(filter: FloodFilter): Buffer {
  const { label, unlabelled, samplePerThousand, loopbackPasses } = filter;
  if (!(samplePerThousand >= 0 && samplePerThousand <= SAMPLE_MAX)) throw new RangeError(`sample ${samplePerThousand}`);
  const program = new BpfProgram();
  if (loopbackPasses) {
    const next = program.newLabel();
    program.add(BPF.loadWord, INTERFACE_INDEX);
    program.branch(BPF.jumpEqual, LOOPBACK, undefined, next);
    program.add(BPF.ret, LET_IN);
    program.place(next);
  }
  addLabelled(program, encodeLabelHeader(label));
  program.place('unlabelled');
  addUnlabelled(program, unlabelled);
  program.place('drop');
  addSampledDrop(program, samplePerThousand);
  return program.encode();
}

/**
 * Adds instructions that pass packets with the ring's cluster label. They jump to `unlabelled` if the packet has no
 * label header, and to `drop` if the header is foreign or malformed.
 */
function addLabelled(program: BpfProgram, header: Uint8Array): void {
  const bodyAt = UDP_HEADER_BYTES + header.length;
  program.add(BPF.loadLength);
  program.branch(BPF.jumpGreater, UDP_HEADER_BYTES, undefined, 'bare');
  program.add(BPF.loadByte, UDP_HEADER_BYTES);
  program.branch(BPF.jumpEqual, MESSAGE_TYPE.hasLabel, 'labelled', undefined);
  program.place('bare');
  program.goto('unlabelled');
  program.place('labelled');
  // A packet that is shorter than the ring's label header has another label, or is truncated.
  program.add(BPF.loadLength);
  program.branch(BPF.jumpGreaterOrEqual, bodyAt, undefined, 'bad');
  const bytes = Buffer.from(header);
  let at = 0;
  const compare = (load: number, value: number, size: number): void => {
    program.add(load, UDP_HEADER_BYTES + at);
    program.branch(BPF.jumpEqual, value, undefined, 'bad');
    at += size;
  };
  while (bytes.length - at >= 4) compare(BPF.loadWord, bytes.readUInt32BE(at), 4);
  if (bytes.length - at >= 2) compare(BPF.loadHalf, bytes.readUInt16BE(at), 2);
  if (bytes.length - at >= 1) compare(BPF.loadByte, bytes.readUInt8(at), 1);
  program.add(BPF.loadLength);
  program.branch(BPF.jumpGreater, bodyAt, undefined, 'own');
  program.add(BPF.loadByte, bodyAt);
  program.branch(BPF.jumpEqual, MESSAGE_TYPE.hasLabel, 'bad', 'own');
  program.place('own');
  program.add(BPF.ret, LET_IN);
  program.place('bad');
  program.goto('drop');
}

/** Adds instructions that either pass an unlabelled packet, or jump to `drop`. */
function addUnlabelled(program: BpfProgram, unlabelled: UnlabelledFilter): void {
  if (unlabelled.kind === 'none') program.add(BPF.ret, LET_IN);
  else if (unlabelled.kind === 'all') program.goto('drop');
  else {
    addFamilies(program);
    if (unlabelled.kind === 'from') addSources(program, unlabelled.sources);
    else addAdmitted(program, unlabelled.networks, unlabelled.addresses);
  }
}

/** Jumps to `ipv4` or `ipv6` depending on the version in the IP header, because an IPv6 socket may receive both. */
function addFamilies(program: BpfProgram): void {
  program.add(BPF.loadByte, NETWORK_AT);
  program.add(BPF.shiftRight, 4);
  program.branch(BPF.jumpEqual, 4, undefined, 'not4');
  program.goto('ipv4');
  program.place('not4');
  program.branch(BPF.jumpEqual, 6, undefined, 'neither');
  program.goto('ipv6');
  program.place('neither');
  program.add(BPF.ret, LET_IN);
}

/**
 * An address, split into 32-bit words. The filter finds a packet's source address by a binary search on the last word,
 * because addresses differ most in that word. For an IPv6 address, `words` holds the first three words.
 */
interface Key {
  readonly last: number;
  readonly words: readonly number[];
}

function keysOf(sources: readonly Uint8Array[], family: 4 | 6): Key[] {
  const keys = sources
    .filter((source) => isV4Mapped(source) === (family === 4))
    .slice(0, BLOCKED_MAX[family])
    .map((source) => {
      const bytes = Buffer.from(source);
      const words = [0, 4, 8, 12].map((at) => bytes.readUInt32BE(at));
      return { last: words[3] as number, words: family === 4 ? [] : words.slice(0, 3) };
    });
  return keys.sort((a, b) => a.last - b.last);
}

/** The offset of the last word of the source address. */
const LAST_WORD = { 4: IPV4_SOURCE, 6: IPV6_SOURCE + 12 } as const;

/** What happens to a packet whose source address the search finds. All others get the opposite verdict. */
type Verdict = 'drop' | 'let in';

function addVerdict(program: BpfProgram, verdict: Verdict): void {
  if (verdict === 'drop') program.goto('drop');
  else program.add(BPF.ret, LET_IN);
}

function addSources(program: BpfProgram, sources: readonly Uint8Array[]): void {
  for (const family of [4, 6] as const) {
    program.place(`ipv${family}`);
    program.add(BPF.loadWord, LAST_WORD[family]);
    addSearch(program, keysOf(sources, family), 'drop');
  }
}

/** Adds a binary search of the sorted `keys`. The last word of the source address must already be loaded. */
function addSearch(program: BpfProgram, keys: readonly Key[], found: Verdict): void {
  let half = keys.length >> 1;
  // The search compares only the last word of an address, so move the split point until keys with the same last word
  // are in the same half.
  while (half > 0 && keys[half - 1]?.last === keys[half]?.last) half--;
  if (keys.length <= LEAF || half === 0) {
    addLeaf(program, keys, found);
    return;
  }
  const left = program.newLabel();
  const right = program.newLabel();
  program.branch(BPF.jumpGreaterOrEqual, keys[half]?.last ?? 0, undefined, left);
  program.goto(right);
  program.place(left);
  addSearch(program, keys.slice(0, half), found);
  program.place(right);
  addSearch(program, keys.slice(half), found);
}

function addLeaf(program: BpfProgram, keys: readonly Key[], found: Verdict): void {
  for (const { last, words } of keys) {
    const next = program.newLabel();
    program.branch(BPF.jumpEqual, last, undefined, next);
    words.forEach((word, i) => {
      const other = program.newLabel();
      program.add(BPF.loadWord, IPV6_SOURCE + i * 4);
      program.branch(BPF.jumpEqual, word, other, undefined);
      // The source address has the same last word as this key, but differs in another word. Reload the last word for
      // the next comparison.
      program.add(BPF.loadWord, IPV6_SOURCE + 12);
      program.goto(next);
      program.place(other);
    });
    addVerdict(program, found);
    program.place(next);
  }
  addVerdict(program, found === 'drop' ? 'let in' : 'drop');
}

/** Passes packets from any of `networks` or `addresses`, and jumps to `drop` for all others. */
function addAdmitted(program: BpfProgram, networks: readonly IpNetwork[], addresses: readonly Uint8Array[]): void {
  if (!fitsFilter(addresses)) throw new RangeError(`${addresses.length} addresses`);
  if (networks.length > NETWORKS_MAX) throw new RangeError(`${networks.length} networks`);
  const isV4 = ({ address, prefix }: IpNetwork) => prefix >= 96 && isV4Mapped(address);
  for (const family of [4, 6] as const) {
    program.place(`ipv${family}`);
    const ofFamily = networks.filter((network) => isV4(network) === (family === 4));
    for (const network of ofFamily) addNetwork(program, network, family === 4 ? 3 : 0);
    program.add(BPF.loadWord, LAST_WORD[family]);
    addSearch(program, keysOf(addresses, family), 'let in');
  }
}

/** Compares the source address with the network: the words that the prefix covers, starting at word `first`. */
function addNetwork(program: BpfProgram, { address, prefix }: IpNetwork, first: number): void {
  const bytes = Buffer.from(address);
  const source = first === 0 ? IPV6_SOURCE : IPV4_SOURCE - 12;
  const next = program.newLabel();
  for (let word = first; word * 32 < prefix; word++) {
    const bits = Math.min(32, prefix - word * 32);
    const mask = bits === 32 ? 0xffff_ffff : ~(0xffff_ffff >>> bits) >>> 0;
    program.add(BPF.loadWord, source + word * 4);
    if (bits < 32) program.add(BPF.and, mask);
    program.branch(BPF.jumpEqual, (bytes.readUInt32BE(word * 4) & mask) >>> 0, undefined, next);
  }
  program.add(BPF.ret, LET_IN);
  program.place(next);
}

function addSampledDrop(program: BpfProgram, samplePerThousand: number): void {
  if (samplePerThousand > 0) {
    const beyond = program.newLabel();
    program.add(BPF.loadWord, RANDOM);
    program.branch(BPF.jumpGreater, Math.ceil((samplePerThousand / SAMPLE_MAX) * 0xffff_ffff), beyond, undefined);
    program.add(BPF.ret, LET_IN);
    program.place(beyond);
  }
  program.add(BPF.ret, DROP);
}

/**
 * The kernel rules of the hold, as text for the table of kernel/rules.ts. While a fence renews its lease (lease.ts), all gossip goes through it. Once the
 * lease has lapsed, the kernel passes the gossip of the members that the fence told it of, as far as the fence's facts (messages.ts) allow.
 *
 * Datagrams, SYNs and SYN-ACKs for members carry a DSCP mark. An address that has sent marks must go on sending them, which shows a new owner without
 * anybody being asked. The marks also tell the peers' kernels that the fence of an app without the label is away. Where their own fences would add
 * the label, they then let their apps talk to that member directly.
 */
import {
  FACTS,
  factOrder,
  LEASE_MS,
  MAGIC,
  MARK_TO_RULES,
  NOTES,
  type Note,
  NUMBER_AT,
  NUMBER_BITS,
  ORDER,
  ORDER_AT,
  PORT_AT,
  SELF_TEST_MAGIC_AT,
  SELF_TEST_START,
  testOrder,
  writeOrder,
} from './messages.ts';

/**
 * DSCP values for local use (RFC 2474, pool 2). All say that the sender knows the receiver as a member. Linux takes a packet's queue from the second and third
 * lowest bits of its DSCP, and with both set that is the ordinary queue.
 */
const DSCP = {
  /** Neither the sender's app nor its fence puts a label on the packet. */
  plain: '0x07',
  /** The sender's fence puts the label on it, which the app cannot speak. */
  translated: '0x17',
  /** The sender's app speaks the label itself. */
  labelled: '0x1f',
  /** The packet has passed no fence, so it has no label. */
  direct: '0x27',
  /** The sender's fence is away, and its app cannot speak the label. */
  away: '0x2f',
  /** The packet comes from a fence that runs without its lease. It must not make the receiver think that the fence is back. */
  late: '0x0f',
} as const;
const ANY_DSCP = `{ ${Object.values(DSCP).join(', ')} }`;

/** The mark of a connection that began past the fence of `port`, and stays on that path for a while. No pod is likely to use such a value itself. */
const heldMark = (port: number): string => `0x7266${port.toString(16).padStart(4, '0')}`;
/** The mark of a stranger's connection, which gets no further than the app's SYN-ACK. */
const PROBED = heldMark(0);

/** A member that the fence has not confirmed and that has sent nothing for this long is forgotten. */
const MEMBER_TIMEOUT = '15m';
/** The same for a member whose fence is away. Meanwhile the app's frames to it pass no fence, even if it has died. */
const AWAY_TIMEOUT = '1m';
/**
 * How long connections that began past the fence go on once it is back. memberlist ends its own within 10 s. Alertmanager's TLS connections never end, so
 * they are reset then, and the app dials again through the fence.
 */
const DRAIN_TIMEOUT = '30s';
/** Six times what an answer of DNS may list. Expired entries count until they are collected. */
const MEMBERS_MAX = 65_535;

/** The key of a set that holds a single fact: the same for every packet. */
const FACT = 'meta mark & 0';
/** How the kernel shows a uid that the pod's user namespace does not have. */
const OVERFLOW_UID = 65_534;

const FAMILIES = [
  { ip: 'ip', v: 4 },
  { ip: 'ip6', v: 6 },
] as const;
type Family = (typeof FAMILIES)[number];

interface HeldFence {
  readonly port: number;
  /** Its own port and those of its peers, as nft writes them. */
  readonly gossipPorts: string;
  /** Whether everybody passes while it is away. */
  readonly failOpen: boolean;
}

export interface HoldOptions {
  readonly fences: readonly HeldFence[];
  readonly uid: number;
  /** As in InterceptOptions. */
  readonly marksSockets: boolean;
  readonly sendsDscp: boolean;
}

/** The hold's own sets and chains, and the rules that lead to them, by the place of each in the main table. */
export interface HoldRules {
  readonly definitions: string;
  readonly firstOutput: string;
  /** These two come before the app's segments and datagrams are marked for the fence. */
  readonly outputTcp: string;
  readonly outputUdp: string;
  /** Comes before packets from the network are handed to the fence. */
  readonly input: string;
  /** Comes after tproxy has found no socket. */
  noSocket(port: number): string;
  /** A condition that fails while the fence is at `observe`, where no rule may cut a connection or drop a packet. */
  unlessObserving(port: number): string;
}

export const NO_HOLD_RULES: HoldRules = {
  definitions: '',
  firstOutput: '',
  outputTcp: '',
  outputUdp: '',
  input: '',
  noSocket: () => '',
  unlessObserving: () => '',
};

const IS_SYN = 'tcp flags & (syn | ack) == syn';

export function holdRules(options: HoldOptions): HoldRules {
  const { fences, uid, marksSockets } = options;
  const each = (rule: (fence: HeldFence) => string): readonly string[] => fences.map(rule);
  const uids = marksSockets && uid !== OVERFLOW_UID ? `{ ${uid}, ${OVERFLOW_UID} }` : uid;
  const connectionMarks = `ct mark { ${[PROBED, ...each(({ port }) => heldMark(port))].join(', ')} }`;
  const drain = each(({ port }) => `ct mark ${heldMark(port)} jump drain_${port}`);
  const ofFence = `meta l4proto udp meta skuid ${uids}`;
  const isOlderTest = `${field(0, 8)} ${SELF_TEST_START} ${field(SELF_TEST_MAGIC_AT, 4)} != ${MAGIC}`;
  return {
    definitions: [
      ...fences.flatMap((fence) => fenceDefinitions(fence, options)),
      ...sharedChains(options),
      ...markingChains(options),
    ].join(''),
    firstOutput: lines([
      `meta mark { 0x1, ${MARK_TO_RULES} } ${ofFence} ${field(0, 4)} ${MAGIC} goto orders`,
      ...each(({ port }) => `meta mark 0x1 ${ofFence} udp dport ${port} ${isOlderTest} jump older_fence_${port}`),
    ]),
    outputTcp: lines([
      // A new connection may get the ports, and so the mark, of one that has ended.
      `${IS_SYN} ${connectionMarks} ct mark set 0x0`,
      ...drain,
      `${connectionMarks} return`,
      ...each(({ port, gossipPorts }) => `tcp dport ${gossipPorts} ${IS_SYN} jump hold_out_${port}`),
    ]),
    outputUdp: lines([
      // A gateway's self-test, whose uid the rules cannot see in a user namespace.
      'meta mark 0x1 return',
      ...each(({ port }) => `udp sport ${port} jump hold_out_${port}`),
      ...each(({ port, gossipPorts }) => `udp sport != ${port} udp dport ${gossipPorts} jump hold_out_${port}`),
    ]),
    input: lines([
      `${IS_SYN} ${connectionMarks} ct mark set 0x0`,
      ...each(({ port }) => `meta l4proto { tcp, udp } th dport ${port} jump read_marks_${port}`),
      ...each(({ port, gossipPorts }) => `tcp sport ${gossipPorts} jump read_marks_${port}`),
      ...each(({ port }) => `meta l4proto { icmp, ipv6-icmp } jump read_icmp_${port}`),
      ...drain,
      ...each(({ port }) => `ct mark ${heldMark(port)} accept`),
      ...each(({ port }) => `tcp dport ${port} ${IS_SYN} jump hold_in_${port}`),
      ...each(({ port }) => `udp dport ${port} jump hold_in_${port}`),
    ]),
    noSocket: (port) => lines([`jump no_socket_${port}`]),
    unlessObserving: (port) => `${FACT} != @observing_${port} `,
  };
}

/**
 * What new rules know before a fence has told them anything, as lines of an nftables file. A fence that runs already has its lease from the start, so that
 * nothing goes past it.
 */
export function firstFacts(table: string, port: number, isObserving: boolean): readonly string[] {
  return ['lease', ...(isObserving ? ['observing'] : [])].map((name) => `add element ${table} ${name}_${port} { 0 }`);
}

export function endObserving(table: string, port: number): string {
  return `flush set ${table} observing_${port}`;
}

function fenceDefinitions(fence: HeldFence, { sendsDscp }: HoldOptions): readonly string[] {
  const { port } = fence;
  const addresses = (name: string, timeout: string) =>
    FAMILIES.map(({ v }) => set(`${name}${v}_${port}`, `ipv${v}_addr`, expiring(timeout)));
  return [
    set(`lease_${port}`, 'mark', expiring(`${LEASE_MS}ms`)),
    ...FACTS.map((fact) => set(`${fact}_${port}`, 'mark', expiring(LASTING))),
    ...NOTES.map(
      (note) => `\n  map ${note}_${port} { type mark : mark; flags dynamic, timeout; timeout 365d; size 1024; }`,
    ),
    ...addresses('members', MEMBER_TIMEOUT),
    ...addresses('marking', MEMBER_TIMEOUT),
    ...addresses('away_peers', AWAY_TIMEOUT),
    ...counterChains(port),
    ...orderChains(port),
    ...passingChains(fence, sendsDscp),
    ...directChains(port),
    ...noSocketChains(port),
    ...markReadingChains(fence),
  ];
}

function expiring(timeout: string): string {
  return `timeout ${timeout}; gc-interval 1m; size ${MEMBERS_MAX};`;
}

/** For a fact without an end. It has a time-out because the kernel collects deleted entries only in sets that have one. */
const LASTING = '3650d';

/** A fence may not read nft's counters. A number generator counts too, and hands its value to the packet that passes it. */
function counterChains(port: number): readonly string[] {
  return ['passed', 'dropped'].map((name) => chain(`${name}_${port}`, ['meta mark set numgen inc mod 4294967295']));
}

function orderChains(port: number): readonly string[] {
  const on = (order: number, action: string) => `${field(ORDER_AT, 1)} ${order} ${action}`;
  const fact = (verb: string, name: string) => `${verb} @${name}_${port} { ${FACT} }`;
  const aboutMembers = ({ ip, v }: Family) => {
    const change = (verb: string, name: string) => `${verb} @${name}${v}_${port} { ${ip} daddr }`;
    return [
      on(ORDER.testMarks, `${ip} daddr != @marking${v}_${port} meta mark set 0x0 accept`),
      on(ORDER.addMember, change('update', 'members')),
      ...['members', 'marking', 'away_peers'].map((name) => on(ORDER.removeMember, change('delete', name))),
      on(ORDER.doubtMember, `${ip} daddr != @marking${v}_${port} ${change('delete', 'members')}`),
    ];
  };
  const write = (note: Note) => ['delete', 'add'].map((verb) => `${verb} @${note}_${port} { ${FACT} : meta mark }`);
  const notes = NOTES.flatMap((note) => [
    ...['jump number_to_mark', ...write(note)].map((action) => on(writeOrder(note), action)),
    on(testOrder(note), `meta mark set ${FACT} map @${note}_${port} goto test_bits`),
    on(testOrder(note), 'accept'),
  ]);
  return [
    chain(`orders_${port}`, [
      on(ORDER.renew, `${FACT} @greeted_${port} ${fact('update', 'lease')} drop`),
      on(ORDER.renew, 'accept'),
      on(ORDER.testGreeted, `${FACT} != @greeted_${port} accept`),
      ...FACTS.map((name) => on(factOrder(name, true), fact('update', name))),
      ...FACTS.map((name) => on(factOrder(name, false), fact('delete', name))),
      ...FAMILIES.flatMap(aboutMembers),
      ...[`jump passed_${port}`, ...write('count')].map((action) => on(ORDER.countPassed, action)),
      ...[`jump dropped_${port}`, ...write('count')].map((action) => on(ORDER.countDropped, action)),
      ...notes,
      'drop',
    ]),
    // A fence of an earlier release gets all gossip until it dies, and what a newer one has told does not hold for it.
    chain(`older_fence_${port}`, [
      `update @lease_${port} { ${FACT} timeout ${LASTING} }`,
      ...FACTS.map((name) => fact('delete', name)),
    ]),
  ];
}

/** Each of these chains accepts a packet that is to go past the fence, and returns the others. */
function passingChains({ port, failOpen }: HeldFence, sendsDscp: boolean): readonly string[] {
  const is = (fact: string) => `${FACT} @${fact}_${port}`;
  const both = (rules: (family: Family) => readonly string[]) => FAMILIES.flatMap(rules);
  // Without marks the peers would not learn that the app's frames come without the label.
  const unlessCutOff = sendsDscp ? [] : [`${is('translating')} return`];
  const everybody = `${failOpen ? '' : `${is('observing')} `}goto held_${port}`;
  return [
    chain(`hold_out_${port}`, [
      `${is('lease')} goto to_away_${port}`,
      everybody,
      `${FACT} != @holding_${port} return`,
      ...unlessCutOff,
      ...both(({ ip, v }) => [
        `${ip} daddr @members${v}_${port} ${is('trusting')} goto held_${port}`,
        `${ip} daddr @members${v}_${port} ${ip} daddr @marking${v}_${port} goto held_${port}`,
      ]),
    ]),
    chain(
      `to_away_${port}`,
      both(({ ip, v }) => [`${is('translating')} ${ip} daddr @away_peers${v}_${port} goto direct_${port}`]),
    ),
    chain(`hold_in_${port}`, [
      `${is('lease')} goto from_away_${port}`,
      // The app would close a labelled connection, so it waits for the fence. The mark on its SYN-ACK makes the peer's next ones come directly.
      ...both(({ ip, v }) => [
        `${is('unlabelled')} meta l4proto tcp ${ip} dscp { ${DSCP.translated}, ${DSCP.late} } ${ip} saddr @members${v}_${port} return`,
      ]),
      `${is('holding')} jump from_member_${port}`,
      everybody,
    ]),
    chain(`from_member_${port}`, [
      ...unlessCutOff,
      ...both(({ ip, v }) => [
        `${ip} saddr != @members${v}_${port} return`,
        `${is('translating')} ${ip} dscp ${DSCP.labelled} return`,
        `${ip} dscp != ${ANY_DSCP} ${ip} saddr @marking${v}_${port} return`,
        `${ip} dscp != ${ANY_DSCP} ${FACT} != @trusting_${port} return`,
        `update @members${v}_${port} { ${ip} saddr }`,
      ]),
      // The app would drop a labelled datagram. The error carries the mark that tells the sender's kernel to leave the label out.
      `${is('unlabelled')} meta l4proto udp ${field(0, 1)} ${LABEL_TYPE} reject with icmpx admin-prohibited`,
      `goto held_${port}`,
    ]),
    chain(
      `from_away_${port}`,
      both(({ ip, v }) => [
        `${is('translating')} ${ip} dscp { ${DSCP.direct}, ${DSCP.away} } ${ip} saddr @members${v}_${port} goto direct_${port}`,
      ]),
    ),
    chain(`held_${port}`, [`jump passed_${port}`, `meta mark set 0x0 goto direct_${port}`]),
  ];
}

function directChains(port: number): readonly string[] {
  const goOn = `update @draining_${port} { ${FACT} }`;
  return [
    set(`draining_${port}`, 'mark', expiring(DRAIN_TIMEOUT)),
    chain(`direct_${port}`, [`meta l4proto tcp ct mark set ${heldMark(port)} ${goOn}`, 'accept']),
    chain(`drain_${port}`, [
      `${FACT} != @lease_${port} ${goOn}`,
      `${FACT} @observing_${port} ${goOn}`,
      `${FACT} != @draining_${port} ct mark set 0x0`,
    ]),
  ];
}

/** For a packet that tproxy could not hand to the fence: the fence is dead, the header is cut short, or the connection is the app's own. */
function noSocketChains(port: number): readonly string[] {
  return [
    chain(`no_socket_${port}`, [
      // These rules read the last field of each header, so that no broken packet makes a running fence look dead.
      `${IS_SYN} tcp urgptr 0-65535 ct state new goto dead_${port}`,
      `udp checksum 0-65535 iif "lo" goto dead_${port}`,
      `udp checksum 0-65535 udp dport ${port} goto dead_${port}`,
      // A connection that is older than the rules goes on at `observe`. Later its peer must learn that it has ended, and dial again.
      `iif != "lo" meta l4proto tcp ${FACT} @observing_${port} goto direct_${port}`,
      `iif != "lo" ct mark != ${PROBED} meta l4proto tcp ${FACT} @greeted_${port} reject with tcp reset`,
    ]),
    chain(`dead_${port}`, [
      // A fence that has died need not be waited for until its lease lapses.
      `delete @lease_${port} { ${FACT} }`,
      `iif != "lo" jump hold_in_${port}`,
      `jump dropped_${port}`,
      'meta mark set 0x0',
      // A kubelet's probe of the gossip port succeeds with the SYN-ACK. The ACK is dropped, so the app never gets the connection.
      `iif != "lo" meta l4proto tcp ${FACT} @holding_${port} ct mark set ${PROBED} accept`,
    ]),
  ];
}

/** The first byte of a labelled packet. */
const LABEL_TYPE = 244;

function markReadingChains({ port, failOpen }: HeldFence): readonly string[] {
  const is = (fact: string) => `${FACT} @${fact}_${port}`;
  const ofFamily = ({ ip, v }: Family) => {
    const note = (verb: string, name: string) => `${verb} @${name}${v}_${port} { ${ip} saddr }`;
    const newOwner = `ct mark ${heldMark(port)} ${is('holding')} ${ip} saddr @marking${v}_${port} drop`;
    return [
      chain(`marked${v}_${port}`, [
        // An app without the label cannot talk to this member directly, so their frames had better wait for the fence.
        `${is('translating')} ${ip} dscp ${DSCP.labelled} ${note('delete', 'marking')} ${note('delete', 'away_peers')} return`,
        note('update', 'marking'),
        `${ip} dscp ${DSCP.away} ${note('update', 'away_peers')} return`,
        `${ip} dscp != ${DSCP.late} ${note('delete', 'away_peers')}`,
      ]),
      // The address has a new owner, or a fence that sends no marks any more. Only a fence that runs can tell which.
      chain(`unmarked${v}_${port}`, [
        note('delete', 'away_peers'),
        ...(failOpen ? [] : [`meta l4proto tcp ${newOwner}`]),
        `${is('lease')} ${note('delete', 'marking')}`,
      ]),
    ];
  };
  const fromMembers = ({ ip, v }: Family, dscp: string) =>
    `${ip} dscp ${dscp} ${ip} saddr @members${v}_${port} goto marked${v}_${port}`;
  return [
    ...FAMILIES.flatMap(ofFamily),
    chain(`read_marks_${port}`, [
      'tcp flags ! syn return',
      ...FAMILIES.map((family) => fromMembers(family, ANY_DSCP)),
      ...FAMILIES.map(({ ip, v }) => `${ip} saddr @members${v}_${port} goto unmarked${v}_${port}`),
    ]),
    chain(`read_icmp_${port}`, [
      `icmp type destination-unreachable icmp code admin-prohibited ${fromMembers(FAMILIES[0], DSCP.away)}`,
      `icmpv6 type destination-unreachable icmpv6 code admin-prohibited ${fromMembers(FAMILIES[1], DSCP.away)}`,
    ]),
  ];
}

function sharedChains({ fences }: HoldOptions): readonly string[] {
  const bits = Array.from({ length: NUMBER_BITS }, (_, bit) => ({ byte: field(NUMBER_AT + bit, 1), value: 2 ** bit }));
  return [
    chain('orders', [...fences.map(({ port }) => `${field(PORT_AT, 2)} ${port} goto orders_${port}`), 'accept']),
    chain('number_to_mark', [
      'meta mark set 0x0',
      ...bits.map(({ byte, value }) => `${byte} 1 meta mark set meta mark | ${value}`),
    ]),
    chain('test_bits', [
      ...bits.map(({ byte, value }) => `${byte} 1 meta mark & ${value} != 0 drop`),
      'meta mark set 0x0 accept',
    ]),
  ];
}

/** Puts the DSCP marks on what leaves. */
function markingChains({ fences, uid, sendsDscp }: HoldOptions): readonly string[] {
  if (!sendsDscp) return [];
  const ofFence = ({ port }: HeldFence) => {
    return FAMILIES.map(({ ip, v }) =>
      chain(`mark${v}_${port}`, [
        `${FACT} != @sendingMarks_${port} return`,
        `${ip} daddr != @members${v}_${port} return`,
        `${FACT} != @unlabelled_${port} ${ip} dscp set ${DSCP.labelled} return`,
        `${ip} dscp set ${DSCP.plain}`,
        `${FACT} @translating_${port} ${ip} dscp set ${DSCP.translated}`,
        `${FACT} != @lease_${port} ${ip} dscp set ${DSCP.late}`,
        `${FACT} != @lease_${port} tcp flags ack ${ip} dscp set ${DSCP.away} return`,
        `meta skuid ${uid} return`,
        'meta mark 0x3-0x4 return',
        // The kernel's SYN-ACK for the fence's own listener has no owner.
        `meta l4proto tcp ct mark != ${heldMark(port)} return`,
        `${ip} dscp set ${DSCP.direct} ${FACT} != @lease_${port} ${ip} dscp set ${DSCP.away}`,
      ]),
    );
  };
  const markRules = ({ port, gossipPorts }: HeldFence) => {
    const toMarks = `meta nfproto vmap { ipv4: goto mark4_${port}, ipv6: goto mark6_${port} }`;
    return [
      `meta l4proto { tcp, udp } th sport ${port} ${toMarks}`,
      `meta l4proto { tcp, udp } th dport ${gossipPorts} ${toMarks}`,
    ];
  };
  const errorRules = ({ port }: HeldFence) => {
    const isAway = `${FACT} @unlabelled_${port} ${FACT} != @lease_${port}`;
    return [
      `icmp type destination-unreachable icmp code admin-prohibited ${isAway} ip dscp set ${DSCP.away}`,
      `icmpv6 type destination-unreachable icmpv6 code admin-prohibited ${isAway} ip6 dscp set ${DSCP.away}`,
    ];
  };
  return [
    ...fences.flatMap(ofFence),
    chain('marks', [
      'type filter hook postrouting priority mangle + 1; policy accept;',
      'oif "lo" return',
      ...fences.flatMap(errorRules),
      'tcp flags ! syn return',
      ...fences.flatMap(markRules),
    ]),
  ];
}

const UDP_HEADER_BYTES = 8;

/** Bytes of a datagram's payload, as nft names them. */
function field(at: number, bytes: number): string {
  return `@th,${8 * (UDP_HEADER_BYTES + at)},${8 * bytes}`;
}

function set(name: string, type: string, options: string): string {
  return `\n  set ${name} { type ${type}; flags dynamic, timeout; ${options} }`;
}

function chain(name: string, rules: readonly string[]): string {
  return `\n\n  chain ${name} {${lines(rules)}\n  }`;
}

function lines(rules: readonly string[]): string {
  return rules.map((rule) => `\n    ${rule}`).join('');
}

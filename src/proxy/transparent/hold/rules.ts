/**
 * The kernel rules of the hold, as text for the table of kernel/rules.ts. While a fence renews its lease (lease.ts), all gossip goes through it. Once the
 * lease has lapsed, the kernel passes the gossip of the members that the fence told it of, and of nobody else.
 *
 * Datagrams, SYNs and SYN-ACKs for members carry a DSCP mark. An address that has sent marks must go on sending them, which shows a new owner without
 * anybody being asked. The marks also tell the peers' kernels that the fence of an app without the label is away. Where their own fences would add
 * the label, they then let their apps talk to that member directly.
 */
import {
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
  testOrder,
  writeOrder,
} from './messages.ts';

/** DSCP values for local use (RFC 2474, pool 2). All say that the sender knows the receiver as a member. */
const DSCP = {
  /** Nothing more. */
  member: '0x03',
  /** The packet has passed no fence, so it has no label. */
  direct: '0x07',
  /** The packet has passed no fence, because the sender's is away. */
  away: '0x0b',
  /** The packet comes from a fence that runs without its lease. It must not make the receiver think that the fence is back. */
  late: '0x0f',
} as const;
const ANY_DSCP = `{ ${Object.values(DSCP).join(', ')} }`;

/** Marks of connections: one that began past the fence stays so, and a stranger's gets no further than the app's SYN-ACK. */
const HELD = '0x6';
const PROBED = '0x7';

/** A member that the fence has not confirmed and that has sent nothing for this long is forgotten. */
const MEMBER_TIMEOUT = '15m';
/** The same for a member whose fence is away. Meanwhile the app's frames to it pass no fence, even if it has died. */
const AWAY_TIMEOUT = '1m';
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
}

export interface HoldOptions {
  readonly fences: readonly HeldFence[];
  readonly uid: number;
  /** As in InterceptOptions. */
  readonly marksSockets: boolean;
  readonly sendsMarks: boolean;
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
}

export const NO_HOLD_RULES: HoldRules = {
  definitions: '',
  firstOutput: '',
  outputTcp: '',
  outputUdp: '',
  input: '',
  noSocket: () => '',
};

const IS_SYN = 'tcp flags & (syn | ack) == syn';

export function holdRules(options: HoldOptions): HoldRules {
  const { fences, uid, marksSockets } = options;
  const each = (rule: (fence: HeldFence) => string): readonly string[] => fences.map(rule);
  const uids = marksSockets && uid !== OVERFLOW_UID ? `{ ${uid}, ${OVERFLOW_UID} }` : uid;
  return {
    definitions: [...fences.flatMap(fenceDefinitions), ...sharedChains(options), ...markingChains(options)].join(''),
    firstOutput: lines([
      `meta mark { 0x1, ${MARK_TO_RULES} } meta l4proto udp meta skuid ${uids} ${field(0, 4)} ${MAGIC} goto orders`,
    ]),
    outputTcp: lines([
      // A new connection may get the ports, and so the mark, of one that has ended.
      `${IS_SYN} ct mark { ${HELD}, ${PROBED} } ct mark set 0x0`,
      `ct mark { ${HELD}, ${PROBED} } return`,
      ...each(({ port, gossipPorts }) => `tcp dport ${gossipPorts} ${IS_SYN} jump hold_out_${port}`),
    ]),
    outputUdp: lines([
      ...each(({ port }) => `udp sport ${port} jump hold_out_${port}`),
      ...each(({ port, gossipPorts }) => `udp sport != ${port} udp dport ${gossipPorts} jump hold_out_${port}`),
    ]),
    input: lines([
      `${IS_SYN} ct mark { ${HELD}, ${PROBED} } ct mark set 0x0`,
      ...each(({ port }) => `meta l4proto { tcp, udp } th dport ${port} jump read_marks_${port}`),
      ...each(({ port, gossipPorts }) => `tcp sport ${gossipPorts} jump read_marks_${port}`),
      ...each(({ port }) => `meta l4proto { icmp, ipv6-icmp } jump read_icmp_${port}`),
      `ct mark ${HELD} accept`,
      ...each(({ port }) => `tcp dport ${port} ${IS_SYN} jump hold_in_${port}`),
      ...each(({ port }) => `udp dport ${port} jump hold_in_${port}`),
    ]),
    noSocket: (port) => lines([`jump no_socket_${port}`]),
  };
}

function fenceDefinitions({ port }: HeldFence): readonly string[] {
  const addresses = (name: string, timeout: string) =>
    FAMILIES.map(({ v }) =>
      set(`${name}${v}_${port}`, `ipv${v}_addr`, `timeout ${timeout}; gc-interval 1m; size ${MEMBERS_MAX};`),
    );
  return [
    set(`lease_${port}`, 'mark', `timeout ${LEASE_MS}ms; gc-interval 1m; size ${MEMBERS_MAX};`),
    ...['greeted', 'observing', 'unlabelled', 'translating'].map((fact) => set(`${fact}_${port}`, 'mark', LASTING)),
    ...NOTES.map(
      (note) => `\n  map ${note}_${port} { type mark : mark; flags dynamic, timeout; timeout 365d; size 1024; }`,
    ),
    ...addresses('members', MEMBER_TIMEOUT),
    ...addresses('marking', MEMBER_TIMEOUT),
    ...addresses('away', AWAY_TIMEOUT),
    ...counterChains(port),
    ...orderChains(port),
    ...passingChains(port),
    ...markReadingChains(port),
  ];
}

/** For a fact without an end. The time-out is there because the kernel collects deleted entries only in sets that have one. */
const LASTING = 'timeout 3650d; gc-interval 1m; size 1024;';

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
      ...['members', 'marking', 'away'].map((name) => on(ORDER.removeMember, change('delete', name))),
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
      on(ORDER.greet, fact('update', 'greeted')),
      on(ORDER.observing, fact('update', 'observing')),
      on(ORDER.guarding, fact('delete', 'observing')),
      on(ORDER.appLacksLabel, fact('update', 'unlabelled')),
      on(ORDER.appSpeaksLabel, fact('delete', 'unlabelled')),
      on(ORDER.translating, fact('update', 'translating')),
      on(ORDER.notTranslating, fact('delete', 'translating')),
      ...FAMILIES.flatMap(aboutMembers),
      ...[`jump passed_${port}`, ...write('count')].map((action) => on(ORDER.countPassed, action)),
      ...[`jump dropped_${port}`, ...write('count')].map((action) => on(ORDER.countDropped, action)),
      ...notes,
      'drop',
    ]),
  ];
}

/** Each of these chains accepts a packet that is to go past the fence, and returns the others. */
function passingChains(port: number): readonly string[] {
  const is = (fact: string) => `${FACT} @${fact}_${port}`;
  const both = (rules: (family: Family) => readonly string[]) => FAMILIES.flatMap(rules);
  return [
    chain(`hold_out_${port}`, [
      `${is('lease')} goto to_away_${port}`,
      `${is('observing')} goto held_${port}`,
      ...both(({ ip, v }) => [`${ip} daddr @members${v}_${port} goto held_${port}`]),
    ]),
    chain(
      `to_away_${port}`,
      both(({ ip, v }) => [`${is('translating')} ${ip} daddr @away${v}_${port} goto direct`]),
    ),
    chain(`hold_in_${port}`, [
      `${is('lease')} goto from_away_${port}`,
      `${is('observing')} goto held_${port}`,
      ...both(({ ip, v }) => [
        `${ip} saddr != @members${v}_${port} return`,
        `${ip} saddr @marking${v}_${port} ${ip} dscp != ${ANY_DSCP} return`,
        `update @members${v}_${port} { ${ip} saddr }`,
      ]),
      // The app would drop a labelled datagram. The error carries the mark that tells the sender's kernel to leave the label out.
      `${is('unlabelled')} meta l4proto udp ${field(0, 1)} ${LABEL_TYPE} reject with icmpx admin-prohibited`,
      `goto held_${port}`,
    ]),
    chain(
      `from_away_${port}`,
      both(({ ip, v }) => [
        `${is('translating')} ${ip} dscp { ${DSCP.direct}, ${DSCP.away} } ${ip} saddr @members${v}_${port} goto direct`,
      ]),
    ),
    chain(`held_${port}`, [`jump passed_${port}`, 'meta mark set 0x0 goto direct']),
    chain(`no_socket_${port}`, [
      'tcp flags & (syn | ack) != syn return',
      // A fence that has died need not be waited for until its lease lapses.
      `delete @lease_${port} { ${FACT} }`,
      `iif != "lo" jump hold_in_${port}`,
      `jump dropped_${port}`,
      'meta mark set 0x0',
      // A kubelet's probe of the gossip port succeeds with the SYN-ACK. The ACK is dropped, so the app never gets the connection.
      `iif != "lo" meta l4proto tcp ct mark set ${PROBED} accept`,
    ]),
  ];
}

/** The first byte of a labelled packet. */
const LABEL_TYPE = 244;

function markReadingChains(port: number): readonly string[] {
  const ofFamily = ({ ip, v }: Family) => {
    const note = (verb: string, name: string) => `${verb} @${name}${v}_${port} { ${ip} saddr }`;
    return [
      chain(`marked${v}_${port}`, [
        note('update', 'marking'),
        `${ip} dscp ${DSCP.away} ${note('update', 'away')} return`,
        `${ip} dscp != ${DSCP.late} ${note('delete', 'away')}`,
      ]),
    ];
  };
  const fromMembers = ({ ip, v }: Family, dscp: string) =>
    `${ip} dscp ${dscp} ${ip} saddr @members${v}_${port} goto marked${v}_${port}`;
  const newOwner = ({ ip, v }: Family) =>
    `ct mark ${HELD} tcp flags syn ${FACT} != @observing_${port} ${ip} saddr @marking${v}_${port} drop`;
  return [
    ...FAMILIES.flatMap(ofFamily),
    chain(
      `read_marks_${port}`,
      FAMILIES.flatMap((family) => [fromMembers(family, ANY_DSCP), newOwner(family)]),
    ),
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
    chain('direct', [`meta l4proto tcp ct mark set ${HELD}`, 'accept']),
  ];
}

/** Puts the DSCP marks on what leaves. */
function markingChains({ fences, uid, sendsMarks }: HoldOptions): readonly string[] {
  if (!sendsMarks) return [];
  const ofFence = ({ port }: HeldFence) => {
    const is = (fact: string) => `${FACT} @${fact}_${port}`;
    return FAMILIES.map(({ ip, v }) =>
      chain(`mark${v}_${port}`, [
        `${is('observing')} return`,
        `${ip} daddr != @members${v}_${port} return`,
        `${ip} dscp set ${DSCP.member}`,
        `${FACT} != @lease_${port} ${ip} dscp set ${DSCP.late}`,
        `meta skuid ${uid} return`,
        'meta mark 0x3-0x4 return',
        // The kernel's SYN-ACK for the fence's own listener has no owner.
        `meta l4proto tcp ct mark != ${HELD} return`,
        `${is('unlabelled')} ${ip} dscp set ${DSCP.direct} ${FACT} != @lease_${port} ${ip} dscp set ${DSCP.away}`,
      ]),
    );
  };
  const markRules = ({ port, gossipPorts }: HeldFence) => {
    const toMarks = `meta nfproto vmap { ipv4: goto mark4_${port}, ipv6: goto mark6_${port} }`;
    return [`meta l4proto { tcp, udp } th sport ${port} ${toMarks}`, `tcp dport ${gossipPorts} ${toMarks}`];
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

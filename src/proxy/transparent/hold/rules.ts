/**
 * The kernel rules of the hold, as text for the table of kernel/rules.ts. While a fence renews its lease (lease.ts), all gossip goes through it. Once the
 * lease has lapsed, the kernel passes the gossip of the members that the fence has listed, as far as the fence's facts (messages.ts) allow.
 * The fence's orders are carried out in order-rules.ts, and the DSCP marks are written and read in mark-rules.ts.
 */
import { markText } from '../kernel/layout.ts';
import { kernelPathRules, kernelPathSets } from './kernel-path-rules.ts';
import { ANY_DSCP, DSCP, markingChains, markReadingChains } from './mark-rules.ts';
import { FACTS, LEASE_MS, MAGIC, NOTES, SELF_TEST_MAGIC_AT, SELF_TEST_START } from './messages.ts';
import { counterChains, orderChains, sharedOrderChains } from './order-rules.ts';
import {
  chain,
  expiring,
  FACT,
  FAMILIES,
  type Family,
  field,
  type HeldFence,
  type HoldOptions,
  heldMark,
  IS_SYN,
  kernelPathMark,
  LASTING,
  MEMBER_TIMEOUT,
  section,
  set,
} from './rule-parts.ts';

/** The conntrack mark of a connection from an unknown peer to a dead fence. The connection gets no further than the app's SYN-ACK. */
const PROBED = heldMark(0);

/** As MEMBER_TIMEOUT, for a member whose fence is away. Meanwhile the app's frames to it pass no fence, even if it has died. */
const AWAY_TIMEOUT = '1m';
/**
 * How long connections that bypass the fence may go on once it is back. memberlist ends its own within 10 s. Alertmanager's TLS connections never end, so
 * they are reset then, and the app dials again through the fence.
 */
const DRAIN_TIMEOUT = '30s';
/** How the kernel shows a uid that the pod's user namespace does not have. */
const OVERFLOW_UID = 65_534;

/** The hold's own sets and chains, and the rules that jump to them. Each field goes to a different place in the main table. */
export interface HoldRules {
  readonly sets: string;
  readonly chains: string;
  /** Comes before connections are tracked. */
  readonly untrackedOutput: readonly string[];
  /** Comes before the fence's other datagrams are allowed out. */
  readonly orders: readonly string[];
  /** These two come before the app's segments and datagrams are marked for the fence. */
  readonly outputTcp: readonly string[];
  readonly outputUdp: readonly string[];
  /** These two come before packets from the network are handed to the fence. */
  readonly inputTcp: readonly string[];
  readonly inputUdp: readonly string[];
  readonly inputIcmp: readonly string[];
  /** The conntrack marks of connections that bypass the fence. */
  readonly connectionMarks: readonly string[];
  /** The rules for gossip that is about to leave. */
  readonly leaving: readonly string[];
  /** Comes after tproxy has found no socket. */
  noSocket(port: number): readonly string[];
  /** A condition that fails while the fence is at `observe`, where no rule may cut a connection or drop a packet. */
  unlessObserving(port: number): string;
}

export const NO_HOLD_RULES: HoldRules = {
  sets: '',
  chains: '',
  untrackedOutput: [],
  connectionMarks: [],
  leaving: [],
  orders: [],
  outputTcp: [],
  outputUdp: [],
  inputTcp: [],
  inputUdp: [],
  inputIcmp: [],
  noSocket: () => [],
  unlessObserving: () => '',
};

export function holdRules(options: HoldOptions): HoldRules {
  const { fences, uid, marksSockets } = options;
  const toFence = markText(options.marks.toFence);
  const each = (rule: (fence: HeldFence) => string): readonly string[] => fences.map(rule);
  const uids = marksSockets && uid !== OVERFLOW_UID ? `{ ${uid}, ${OVERFLOW_UID} }` : uid;
  const bypassing = [PROBED, ...fences.flatMap(({ port }) => [heldMark(port), kernelPathMark(port)])];
  const connectionMarks = `ct mark { ${bypassing.join(', ')} }`;
  const kernelPaths = fences.map((fence) => kernelPathRules(fence, options.sendsDscp));
  const drain = each(({ port }) => `ct mark ${heldMark(port)} jump drain_${port}`);
  const ofFence = `meta l4proto udp meta skuid ${uids}`;
  const isOrder = `meta mark { ${toFence}, ${markText(options.marks.toRules)} } ${ofFence} ${field(0, 4)} ${MAGIC}`;
  const isOlderTest = `${field(0, 8)} ${SELF_TEST_START} ${field(SELF_TEST_MAGIC_AT, 4)} != ${MAGIC}`;
  return {
    sets: fences.flatMap(({ port }) => setsOf(port)).join(''),
    chains: [
      section(
        'Kernel fallback: forward gossip of members while the fence is down',
        fences.flatMap((fence) => fallbackChains(fence, options.sendsDscp)).join(''),
      ),
      section('Read and write DSCP marks', [...fences.flatMap(markReadingChains), ...markingChains(options)].join('')),
      section(
        'Kernel path: forward connections between members beside a running fence',
        kernelPaths.flatMap(({ chains }) => chains).join(''),
      ),
      section(
        "The fence's commands to these rules. Gossip never gets here",
        [...fences.flatMap(({ port }) => orderChains(port)), ...sharedOrderChains(options)].join(''),
      ),
    ].join(''),
    untrackedOutput: [`${isOrder} notrack`],
    connectionMarks: bypassing,
    leaving: options.sendsDscp ? ['jump marks'] : [],
    orders: [
      `${isOrder} goto orders`,
      ...each(
        ({ port }) => `meta mark ${toFence} ${ofFence} udp dport ${port} ${isOlderTest} jump older_fence_${port}`,
      ),
    ],
    outputTcp: [
      // A new connection may get the ports, and so the mark, of one that has ended.
      `${IS_SYN} ${connectionMarks} ct mark set 0x0`,
      ...drain,
      `${connectionMarks} return`,
      ...kernelPaths.flatMap(({ output }) => output),
      ...each(({ port, gossipPorts }) => `tcp dport ${gossipPorts} ${IS_SYN} jump hold_out_${port}`),
    ],
    outputUdp: [
      // A gateway's self-test, whose uid the rules cannot see in a user namespace.
      `meta mark ${toFence} return`,
      ...each(({ port }) => `udp sport ${port} jump hold_out_${port}`),
      ...each(({ port, gossipPorts }) => `udp sport != ${port} udp dport ${gossipPorts} jump hold_out_${port}`),
    ],
    inputTcp: [
      `${IS_SYN} ${connectionMarks} ct mark set 0x0`,
      ...each(({ port }) => `tcp dport ${port} tcp flags syn jump read_marks_${port}`),
      ...each(({ port, gossipPorts }) => `tcp sport ${gossipPorts} tcp flags syn jump read_marks_${port}`),
      ...kernelPaths.flatMap(({ input }) => input),
      ...drain,
      ...each(({ port }) => `ct mark ${heldMark(port)} accept`),
      ...each(({ port }) => `tcp dport ${port} ${IS_SYN} jump hold_in_${port}`),
    ],
    inputUdp: [
      ...each(({ port }) => `udp dport ${port} jump read_marks_${port}`),
      ...each(({ port }) => `udp dport ${port} jump hold_in_${port}`),
    ],
    inputIcmp: each(({ port }) => `jump read_icmp_${port}`),
    noSocket: (port) => [`jump no_socket_${port}`],
    unlessObserving: (port) => `${FACT} != @observing_${port} `,
  };
}

/**
 * The initial facts of new rules, as lines of an nftables file. They include a lease, so that no gossip bypasses a fence that is already
 * running.
 */
export function firstFacts(table: string, port: number, isObserving: boolean): readonly string[] {
  return ['lease', ...(isObserving ? ['observing'] : [])].map((name) => `add element ${table} ${name}_${port} { 0 }`);
}

export function endObserving(table: string, port: number): string {
  return `flush set ${table} observing_${port}`;
}

function setsOf(port: number): readonly string[] {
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
    // These entries expire soon, so that a step down to `observe` also helps where the network has begun to drop marked packets.
    ...addresses('needing_marks', AWAY_TIMEOUT),
    set(`draining_${port}`, 'mark', expiring(DRAIN_TIMEOUT)),
    ...kernelPathSets(port),
  ];
}

function fallbackChains(fence: HeldFence, sendsDscp: boolean): readonly string[] {
  const { port } = fence;
  return [...passingChains(fence, sendsDscp), ...directChains(port), ...noSocketChains(port), ...counterChains(port)];
}

/** Each of these chains accepts the packets that are to bypass the fence, and returns for the others. */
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
      // The app would close a labelled connection, so it waits for the fence. The mark on its SYN-ACK makes the peer's next connections bypass the peer's fence.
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
      // The fence has died, so its lease ends at once.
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

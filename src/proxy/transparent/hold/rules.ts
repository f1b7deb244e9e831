/**
 * Generates the kernel fallback (called "hold" in the code): the nftables rules that forward gossip while the fence is
 * down. kernel/rules.ts inserts them into its table.
 *
 * A running fence keeps renewing a lease in the kernel (lease.ts). While the lease is valid, all gossip goes through
 * the fence. The fence also stores a list of members and some flags (FACTS in messages.ts) in the kernel. Once the
 * lease has expired, the kernel forwards the gossip of those members, if the flags allow it.
 *
 * order-rules.ts executes the fence's commands, mark-rules.ts writes and reads the DSCP marks, scramble-rules.ts hides
 * datagrams from reused addresses, and proof-rules.ts learns new members while the fence is down.
 *
 * The fallback cannot take over the connections that the fence has accepted. They close if the fence dies, and stall if
 * it freezes. Alertmanager never closes its TLS connections, so a frozen fence can cost that ring a member.
 */
import { MESSAGE_TYPE } from '../../../core/protocol/message-type.ts';
import { markText } from '../kernel/layout.ts';
import { closedPortRules, closedPortSet, LEFT_TO_KERNEL } from './closed-port.ts';
import { kernelPathRules, kernelPathSets } from './kernel-path-rules.ts';
import { ANY_DSCP, DSCP, markingChains, markReadingChains } from './mark-rules.ts';
import { CLEARED_TO_ALLOW_ALL, FACTS, LEASE_MS, MAGIC, NOTES } from './messages.ts';
import { counterChains, orderChains, sharedOrderChains } from './order-rules.ts';
import { proofRules } from './proof-rules.ts';
import {
  chain,
  expiring,
  FACT,
  FAMILIES,
  type HeldFence,
  type HoldOptions,
  heldMark,
  IS_SYN,
  kernelPathMark,
  LASTING,
  MEMBER_TIMEOUT,
  PROBED,
  payloadField,
  type RuleFamily,
  section,
  set,
} from './rule-parts.ts';
import { restoreRule, scrambleChains } from './scramble-rules.ts';

/**
 * How long the kernel remembers that a peer's fence is down. During that time, the app's frames to that peer bypass
 * both the local fence and the peer's fence. This continues even if the peer's app dies in the meantime.
 */
const AWAY_TIMEOUT = '1m';
/**
 * How long a connection may keep bypassing the fence after the fence has recovered. Each new bypassing connection
 * restarts this timer. memberlist closes its connections within 10 s. Alertmanager's TLS connections never close, so
 * the rules reset them after this time, and the app reconnects through the fence.
 */
const DRAIN_TIMEOUT = '30s';
/** The uid that the kernel reports for a user that is not mapped in the pod's user namespace. */
const OVERFLOW_UID = 65_534;

/**
 * The kernel fallback's sets and chains, and the rules that jump to them. Each field is inserted at a different place
 * in the main table.
 */
export interface HoldRules {
  readonly sets: string;
  readonly chains: string;
  /** Rules for outgoing packets that must run before connection tracking. */
  readonly untrackedOutput: readonly string[];
  /** The rules for the fence's commands. They precede the rule that accepts its other datagrams. */
  readonly orders: readonly string[];
  /** `outputTcp` and `outputUdp` are inserted before the rules that mark the app's outgoing packets for the fence. */
  readonly outputTcp: readonly string[];
  readonly outputUdp: readonly string[];
  /** These three are inserted before packets from the network are redirected to the fence. */
  readonly inputTcp: readonly string[];
  readonly inputUdp: readonly string[];
  readonly inputIcmp: readonly string[];
  /** The conntrack marks of connections that bypass the fence. */
  readonly connectionMarks: readonly string[];
  /** The rules that set DSCP marks on outgoing gossip. */
  readonly leaving: readonly string[];
  /** Returns the rules that follow the tproxy rule. They handle a packet if tproxy found no socket for it. */
  noSocket(port: number): readonly string[];
  /**
   * Returns an nftables condition that matches only above `observe`. Rules that reset a connection or drop a packet
   * need it, because they must not apply at `observe`.
   */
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
  const bypassing = [PROBED, LEFT_TO_KERNEL, ...fences.flatMap(({ port }) => [heldMark(port), kernelPathMark(port)])];
  const connectionMarks = `ct mark { ${bypassing.join(', ')} }`;
  const kernelPaths = fences.map((fence) => kernelPathRules(fence, options.sendsDscp));
  const proofs = fences.map(proofRules);
  const closedPorts = fences.map(closedPortRules);
  const drain = each(({ port }) => `ct mark ${heldMark(port)} jump drain_${port}`);
  const ofFence = `meta l4proto udp meta skuid ${uids}`;
  const isOrder = `meta mark { ${toFence}, ${markText(options.marks.toRules)} } ${ofFence} ${payloadField(0, 4)} ${MAGIC}`;
  return {
    sets: fences.flatMap(({ port }) => setsOf(port)).join(''),
    chains: [
      section(
        'Kernel fallback: forward gossip of members while the fence is down',
        fences.flatMap((fence) => fallbackChains(fence, options.sendsDscp)).join(''),
      ),
      section("Act on other fences' proofs while the fence is down", proofs.flatMap(({ chains }) => chains).join('')),
      section('Read and write DSCP marks', [...fences.flatMap(markReadingChains), ...markingChains(options)].join('')),
      section(
        'Hide datagrams from reused addresses. Empty if the kernel or nft is too old',
        fences.flatMap(({ port }) => scrambleChains(port, { isEmpty: true })).join(''),
      ),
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
    orders: [`${isOrder} goto orders`],
    outputTcp: [
      // A new connection may reuse the ports of a closed one, and would inherit the old conntrack mark. So clear the
      // mark at the SYN.
      `${IS_SYN} ${connectionMarks} ct mark set 0x0`,
      ...drain,
      ...closedPorts.flatMap(({ output }) => output),
      `${connectionMarks} return`,
      ...kernelPaths.flatMap(({ output }) => output),
      ...each(({ port, gossipPorts }) => `tcp dport ${gossipPorts} ${IS_SYN} jump hold_out_${port}`),
    ],
    outputUdp: [
      // Skip the kernel fallback for a gateway's self-test datagrams. The rules recognise these by their `toFence`
      // mark, because the gateway's uid cannot be matched in a pod that has its own user namespace.
      `meta mark ${toFence} return`,
      ...each(({ port }) => `udp sport ${port} jump hold_out_${port}`),
      ...each(({ port, gossipPorts }) => `udp sport != ${port} udp dport ${gossipPorts} jump hold_out_${port}`),
    ],
    inputTcp: [
      `${IS_SYN} ${connectionMarks} ct mark set 0x0`,
      ...proofs.flatMap(({ input }) => input),
      ...each(({ port }) => `tcp dport ${port} tcp flags syn jump read_marks_${port}`),
      ...each(({ port, gossipPorts }) => `tcp sport ${gossipPorts} tcp flags syn jump read_marks_${port}`),
      ...kernelPaths.flatMap(({ input }) => input),
      ...drain,
      ...each(({ port }) => `ct mark ${heldMark(port)} accept`),
      ...each(({ port }) => `tcp dport ${port} ${IS_SYN} jump hold_in_${port}`),
      ...closedPorts.flatMap(({ input }) => input),
    ],
    inputUdp: [
      ...each(({ port }) => restoreRule(port)),
      ...each(({ port }) => `udp dport ${port} jump read_marks_${port}`),
      ...each(({ port }) => `udp dport ${port} jump hold_in_${port}`),
    ],
    inputIcmp: each(({ port }) => `jump read_icmp_${port}`),
    noSocket: (port) => [...new Set(proofs.flatMap(({ noSocket }) => noSocket)), `jump no_socket_${port}`],
    unlessObserving: (port) => `${FACT} != @observing_${port} `,
  };
}

/**
 * Returns the nftables commands that initialise newly installed rules. They start the lease, without which gossip would
 * bypass a fence that is already running. If the stage is `observe`, the commands also set the `observing` flag.
 */
export function firstFacts(table: string, port: number, isObserving: boolean): readonly string[] {
  return ['lease', ...(isObserving ? ['observing'] : [])].map((name) => `add element ${table} ${name}_${port} { 0 }`);
}

/**
 * Returns the nftables commands that make the installed rules pass all gossip while their fences are down. `ruleset` is
 * the output of `nft list ruleset`. The rules keep sending DSCP marks, which the peers' rules may still require.
 */
export function allowAllFacts(table: string, ruleset: string): readonly string[] {
  const ports = [...ruleset.matchAll(/^\s*set observing_(\d+) \{/gm)].map(([, port]) => port);
  return ports.flatMap((port) => [
    `add element ${table} observing_${port} { 0 }`,
    ...CLEARED_TO_ALLOW_ALL.map((fact) => `flush set ${table} ${fact}_${port}`),
  ]);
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
    ...addresses('restoring', MEMBER_TIMEOUT),
    ...addresses('away_peers', AWAY_TIMEOUT),
    // After the stage is lowered to `observe`, the kernel keeps setting DSCP marks on packets to the members in this
    // set. The entries expire quickly, because someone may have lowered the stage to stop the marks: some networks drop
    // marked packets.
    ...addresses('needing_marks', AWAY_TIMEOUT),
    set(`draining_${port}`, 'mark', expiring(DRAIN_TIMEOUT)),
    ...kernelPathSets(port),
    closedPortSet(port),
  ];
}

function fallbackChains(fence: HeldFence, sendsDscp: boolean): readonly string[] {
  const { port } = fence;
  return [...passingChains(fence, sendsDscp), ...directChains(port), ...noSocketChains(port), ...counterChains(port)];
}

/** Builds the chains that accept the packets that should bypass the fence. All others return to the caller. */
function passingChains({ port, failOpen }: HeldFence, sendsDscp: boolean): readonly string[] {
  const is = (fact: string) => `${FACT} @${fact}_${port}`;
  const both = (rules: (family: RuleFamily) => readonly string[]) => FAMILIES.flatMap(rules);
  // `translating` means that the fence adds the cluster label for the app. Frames that bypass the fence are then
  // unlabelled, and only a DSCP mark can tell the peers to expect that. So if DSCP marks are unavailable, no frame may
  // bypass a translating fence.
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
        `${ip} daddr @members${v}_${port} ${ip} daddr @marking${v}_${port} goto held_out_${port}`,
      ]),
    ]),
    chain(`held_out_${port}`, [`jump scramble_${port}`, `goto held_${port}`]),
    chain(
      `to_away_${port}`,
      both(({ ip, v }) => [`${is('translating')} ${ip} daddr @away_peers${v}_${port} goto direct_out_${port}`]),
    ),
    chain(`direct_out_${port}`, [`jump scramble_${port}`, `goto direct_${port}`]),
    chain(`hold_in_${port}`, [
      `${is('lease')} goto from_away_${port}`,
      // The local fence is down, and the local app uses no cluster label. The peer's fence has labelled this
      // connection, so the app would close it. Let the connection wait for the local fence instead. The SYN-ACK carries
      // the DSCP mark `away`, which tells the peer that the local fence is down. The peer's kernel then sends later
      // connections past the peer's fence, so they arrive unlabelled.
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
      // The local app uses no cluster label and would drop a labelled datagram, so reject the datagram. The ICMP error
      // carries the DSCP mark `away`, which tells the sender that the local fence is down. The sender's later datagrams
      // then bypass its own fence, and arrive unlabelled.
      `${is('unlabelled')} meta l4proto udp ${payloadField(0, 1)} ${MESSAGE_TYPE.hasLabel} reject with icmpx admin-prohibited`,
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

/**
 * Handles a packet that tproxy could not deliver to the fence. There are three possible causes: the fence is dead, the
 * packet's header is truncated, or the peer is connected directly to the app.
 */
function noSocketChains(port: number): readonly string[] {
  return [
    chain(`no_socket_${port}`, [
      // If tproxy finds no socket for a new connection or a datagram, the fence is normally dead. But tproxy also fails
      // if the packet's header is truncated. To exclude that case, each rule reads the last field of the TCP or UDP
      // header.
      `${IS_SYN} tcp urgptr 0-65535 ct state new goto dead_${port}`,
      `udp checksum 0-65535 iif "lo" goto dead_${port}`,
      `udp checksum 0-65535 udp dport ${port} goto dead_${port}`,
      // A TCP connection that is older than the nftables rules goes directly to the app. At `observe`, the first rule
      // lets it continue. At higher stages, the second rule resets it, so that the peer reconnects through the fence.
      `iif != "lo" meta l4proto tcp ${FACT} @observing_${port} goto direct_${port}`,
      `iif != "lo" ct mark != ${PROBED} meta l4proto tcp ${FACT} @greeted_${port} reject with tcp reset`,
    ]),
    chain(`dead_${port}`, [
      // The fence has died, so end its lease immediately.
      `delete @lease_${port} { ${FACT} }`,
      `iif != "lo" jump hold_in_${port}`,
      `jump dropped_${port}`,
      'meta mark set 0x0',
      // The kubelet may probe the gossip port while the fence is dead. The app's SYN-ACK is enough for that probe, so
      // let the SYN through. The rules drop the final ACK, so the app never receives the connection.
      `iif != "lo" meta l4proto tcp ${FACT} @holding_${port} ct mark set ${PROBED} accept`,
    ]),
  ];
}

/**
 * The chains that redirect gossip to the fence, in a pod and on a host. They have no hooks: pod-hooks.ts and
 * host-hooks.ts select the packets for them. rules.ts has a diagram.
 *
 * The chains need the `tproxy` statement of nftables, which continues with the next rule if it finds no transparent
 * socket. The rules rely on that behaviour to detect a dead fence immediately, to answer the kubelet's probes while the
 * fence is dead, and to leave existing connections intact at `observe`.
 *
 * The TPROXY target of iptables drops the packet in that case. Using it would also take one more table per IP family,
 * so the rules could not be replaced in one transaction.
 */
import { chain } from '../hold/rule-parts.ts';
import type { HoldRules } from '../hold/rules.ts';
import { HOST_LAYOUT, markTexts, POD_LAYOUT } from './layout.ts';
import { IS_PROBE, IS_TAKEN } from './port-watch-rules.ts';
import { allGossipPorts, countAndDrop, type Ports, TCP_OR_UDP } from './ports.ts';

/** The prefix of the nftables comment that records which fence a rule belongs to. The fence's name follows. */
export const COMMENT_PREFIX = 'ringfence fence=';

export interface InterceptedFence extends Ports {
  readonly fence: string;
  readonly failOpen: boolean;
}

export interface Interception {
  readonly fences: readonly InterceptedFence[];
  /** The user id of the fences' process. */
  readonly uid: number;
  /** Whether the rules recognise the fences' process by the marks of its sockets, in addition to its uid. */
  readonly marksSockets: boolean;
  readonly isHost: boolean;
  readonly hold: HoldRules;
}

export function interceptionChains(options: Interception): string {
  return [
    ...fromPeerChains(options),
    outboundUdpChain(options),
    outboundTcpChain(options),
    chain(
      'from_app',
      byFence(options.fences, ({ port }) => `goto fence_${port}`, ['drop']),
    ),
    ...options.fences.map((fence) => fenceChain(options, fence)),
    leakedChain(options),
  ].join('');
}

/** Returns the chains for packets from the network to a local address. */
function fromPeerChains(options: Interception): readonly string[] {
  const { fences, hold } = options;
  const each = (rule: (fence: Ports, drop: string) => string) =>
    fences.map((fence) => rule(fence, countAndDrop(fences, fence, 'in')));
  return [
    chain('from_peer', ['meta l4proto udp goto in_udp', 'meta l4proto tcp goto in_tcp', ...hold.inputIcmp]),
    chain('in_udp', [
      ...each(({ proxyPort }, drop) => `udp dport ${proxyPort} ${drop}`),
      ...hold.inputUdp,
      ...each(({ port }) => `udp dport ${port} goto fence_${port}`),
      ...each(({ port }) => `udp sport ${port} goto fence_${port}`),
    ]),
    chain('in_tcp', [
      ...each(({ proxyPort }, drop) => `tcp dport ${proxyPort} ${drop}`),
      ...returnIfPortTaken(options),
      ...hold.inputTcp,
      ...each(({ port }) => `tcp dport ${port} goto fence_${port}`),
    ]),
    // The app's sockets also receive broadcast and multicast. No member gossips that way, so such packets are dropped
    // at every stage.
    chain('not_unicast', [
      ...each(({ port }, drop) => `${TCP_OR_UDP} th dport ${port} ${drop}`),
      ...each(({ port }, drop) => `udp sport ${port} ${drop}`),
    ]),
  ];
}

function marksOf({ isHost }: Interception): ReturnType<typeof markTexts> {
  return markTexts((isHost ? HOST_LAYOUT : POD_LAYOUT).marks);
}

/**
 * Returns a rule that skips packets for a local address. In a pod, the rule checks whether the packet is routed to lo.
 * On a host that does not work: the chains run after NAT, but `oif` is still the interface for the original
 * destination. So a host's rule looks up the new destination instead.
 */
function returnIfLocal({ isHost }: Interception): string {
  return isHost ? 'fib daddr type local return' : 'oif "lo" return';
}

/** In a pod, TCP is not redirected while another program intercepts the gossip port. */
function returnIfPortTaken({ isHost }: Interception): readonly string[] {
  return isHost ? [] : IS_TAKEN.map((isTaken) => `${isTaken} return`);
}

function outboundUdpChain(options: Interception): string {
  const { fences, uid, hold } = options;
  const marks = marksOf(options);
  return chain('out_udp', [
    // On kernels before 6.9, a reassembled datagram from the fence's raw socket has no uid, so it is recognised by its
    // mark.
    `meta mark ${marks.fence} return`,
    ...hold.orders,
    `meta skuid ${uid} return`,
    returnIfLocal(options),
    ...hold.outputUdp,
    ...fences.map(({ port }) => `udp sport ${port} meta mark set ${marks.toFence} return`),
    `udp dport ${allGossipPorts(fences)} meta mark set ${marks.toFence}`,
  ]);
}

/**
 * Returns the chain for outbound TCP. Segments in TIME_WAIT and LAST-ACK have no uid, so it also recognises the fence's
 * connections by their conntrack marks.
 */
function outboundTcpChain(options: Interception): string {
  const { fences, uid, marksSockets, hold } = options;
  const { toFence, asPeer, fence } = marksOf(options);
  const ports = allGossipPorts(fences);
  const ofFence = (isFence: string) => [
    `${isFence} meta mark ${asPeer} ct mark set ${asPeer} return`,
    // Set this conntrack mark only on connections that the fence dials. A connection that the fence accepts from the
    // app must not get it.
    `${isFence} ct direction original tcp dport ${ports} ct mark set ${fence} return`,
    `${isFence} return`,
  ];
  return chain('out_tcp', [
    ...ofFence(`meta skuid ${uid}`),
    ...(marksSockets ? ofFence(`meta mark ${asPeer}-${fence}`) : []),
    // The fence connects to the app from a peer's address. The app's replies on such a connection must go back to the
    // fence.
    `ct mark ${asPeer} ct direction reply meta mark set ${toFence} return`,
    `tcp flags & (syn | ack) == syn ct mark { ${asPeer}, ${fence} } ct mark set 0x0`,
    `ct mark ${fence} ct direction original return`,
    returnIfLocal(options),
    `${IS_PROBE} return`,
    ...returnIfPortTaken(options),
    ...hold.outputTcp,
    `tcp dport ${ports} meta mark set ${toFence}`,
    // If a segment from the app's gossip port gets this far, its connection bypasses the fence. The connection either
    // predates the rules or has lost its conntrack mark. Unless the stage is `observe`, redirect the segment to the
    // fence instead of letting it out.
    ...fences.map(
      ({ port }) => `tcp sport ${port} meta skuid != ${uid} ${hold.unlessObserving(port)}meta mark set ${toFence}`,
    ),
  ]);
}

/**
 * Returns the chain that delivers packets to one fence. tproxy looks for the fence's socket for an established
 * connection, and falls back to the fence's listening socket. The rules after tproxy apply if neither socket exists.
 */
function fenceChain({ fences, hold }: Interception, fence: InterceptedFence): string {
  const { port, proxyPort } = fence;
  return chain(`fence_${port}`, [
    `meta nfproto ipv4 ${TCP_OR_UDP} tproxy ip to 127.0.0.1:${proxyPort} accept comment "${COMMENT_PREFIX}${fence.fence}"`,
    `meta nfproto ipv6 ${TCP_OR_UDP} tproxy ip6 to [::1]:${proxyPort} accept`,
    ...hold.noSocket(port),
    `iif "lo" ${countAndDrop(fences, fence, 'out')}`,
    countAndDrop(fences, fence, 'in'),
  ]);
}

/**
 * A routing rule sends packets that are marked for the fence to lo. If that rule is missing, the packets are about to
 * leave the namespace, and this chain handles them.
 */
function leakedChain({ fences, hold }: Interception): string {
  const drop = (fence: Ports) => `${hold.unlessObserving(fence.port)}${countAndDrop(fences, fence, 'out')}`;
  return chain(
    'leaked',
    byFence(fences, (fence) => (fence.failOpen ? 'return' : drop(fence))),
  );
}

/**
 * Returns rules that match an outbound packet to one of the namespace's fences, first by source port and then by
 * destination port. Each rule ends with the action that `actionOf` returns for its fence.
 */
function byFence(
  fences: readonly InterceptedFence[],
  actionOf: (fence: InterceptedFence) => string,
  otherwise: readonly string[] = [],
): readonly string[] {
  if (fences.length === 1) return fences.map(actionOf);
  return [
    ...fences.map((fence) => `${TCP_OR_UDP} th sport ${fence.port} ${actionOf(fence)}`),
    ...fences.map((fence) => `${TCP_OR_UDP} th dport ${allGossipPorts([fence])} ${actionOf(fence)}`),
    ...otherwise,
  ];
}

/**
 * The nftables base chains for a fence that runs on a host instead of in a pod. They pass two kinds of traffic to the
 * chains in interception-rules.ts: traffic to or from a gossip port on one of the host's own addresses, and traffic
 * from the app or the fence to a remote gossip port. Unlike a pod's chains, they need the kernel modules nft_fib_inet
 * and nft_socket.
 *
 * A pod's chains exempt UDP gossip from connection tracking, but these do not. On a host, NAT must distinguish a
 * container's datagrams from the host's, and a stateful firewall must recognise replies.
 */
import { chain, hookChain, IS_SYN, portSet } from '../hold/rule-parts.ts';
import type { HoldRules } from '../hold/rules.ts';
import { HOST_LAYOUT, markTexts } from './layout.ts';
import { allGossipPorts, listeningPorts, ownPorts, type Ports, TCP_OR_UDP } from './ports.ts';

export interface HostFence extends Ports {
  readonly appUid?: number | undefined;
}

/**
 * An ICMP error quotes the packet that caused it. This is the bit offset of the quoted destination port, which follows
 * the ICMP header, an IP header and the source port.
 */
const QUOTED_PORT_AT = { icmp: 8 * (8 + 20 + 2), icmpv6: 8 * (8 + 40 + 2) } as const;

/** Returns the base chains for a host. `uid` is the fence's uid. */
export function hostHooks(fences: readonly HostFence[], uid: number, hold: HoldRules): string {
  const { toFence, asPeer, fence } = markTexts(HOST_LAYOUT.marks);
  const own = ownPorts(fences);
  const all = allGossipPorts(fences);
  const hasOurMark = `ct mark { ${[toFence, asPeer, fence, ...hold.connectionMarks].join(', ')} }`;
  const fromApps = fences.map(
    ({ port, peerPorts, appUid }) => `th dport ${portSet([port, ...peerPorts])} meta skuid ${appUid}`,
  );
  const outbound = [
    `${TCP_OR_UDP} th sport ${own}`,
    `meta skuid ${uid}`,
    ...fromApps.map((fromApp) => `${TCP_OR_UDP} ${fromApp}`),
    `tcp dport ${all} ${hasOurMark}`,
  ];
  // Matches the app's outbound packets after they have been routed to lo. The packets leave with the `toFence` mark.
  // However, wg-quick and other programs replace an arriving packet's mark with its connection's mark. So this
  // expression accepts several marks. That is safe, because a packet with a remote destination reaches lo only if it
  // was marked for the fence.
  const isFromApp = `iif "lo" meta mark { 0x0, ${toFence}, ${asPeer} } fib daddr type != local`;
  const errors = fences.flatMap(({ port }) =>
    Object.entries(QUOTED_PORT_AT).map(([icmp, at]) => `${icmp} type destination-unreachable @th,${at},16 ${port}`),
  );
  return [
    hookChain('host_untracked', 'filter hook output priority raw', hold.untrackedOutput),
    // This chain runs after the host's NAT and firewall chains. Those chains therefore see the app's packets as they
    // would without a fence, and cannot overwrite the packet mark.
    hookChain('host_out', 'route hook output priority filter + 20', [
      // A new connection may reuse the ports of a closed one, and would inherit the old conntrack mark. So clear the
      // mark at the SYN.
      `tcp dport ${all} ${IS_SYN} ${hasOurMark} ct mark set 0x0`,
      // The app's connections are recognised by its uid, but their last segments have no uid. So set a conntrack mark
      // at the SYN, by which those segments can be recognised.
      ...fromApps.map((fromApp) => `${IS_SYN} ${fromApp} ct mark set ${toFence}`),
      // Another program's rule may copy connection marks to packet marks, which clears the mark that the fence's socket
      // set. So set the mark again.
      `tcp dport ${own} meta skuid ${uid} fib saddr type != local meta mark set ${asPeer}`,
      ...outbound.map((match) => `${match} goto host_outbound`),
    ]),
    chain('host_outbound', ['meta l4proto udp goto out_udp', 'meta l4proto tcp goto out_tcp']),
    // This chain runs after DNAT. So packets for a container's published port, and replies to a masqueraded container,
    // already have the container's address. The chain also runs after firewalld's reverse-path filter. On newer
    // kernels, that filter drops a packet on lo if tproxy has already assigned a socket to the packet.
    hookChain('host_in', 'filter hook prerouting priority filter + 20', [
      ...[`sport ${own}`, `dport ${all}`].map(
        (port) => `${TCP_OR_UDP} th ${port} ${isFromApp} meta mark set ${toFence} goto from_app`,
      ),
      'iif "lo" return',
      `${TCP_OR_UDP} th dport ${listeningPorts(fences)} goto host_inbound`,
      `tcp sport ${all} ${hasOurMark} goto host_inbound`,
      'icmp type destination-unreachable goto host_inbound',
      'icmpv6 type destination-unreachable goto host_inbound',
    ]),
    chain('host_inbound', [
      'fib daddr type local goto from_peer',
      'fib daddr type { broadcast, anycast, multicast } goto not_unicast',
    ]),
    // With br_netfilter, a packet that arrives from a bridge loses the socket that tproxy assigned to it. The packet
    // would then reach the app unfiltered. For UDP, the next two chains drop the packet. For TCP, the handshake never
    // completes, because the app's SYN-ACK goes to the fence.
    hookChain('host_bridged', 'filter hook prerouting priority filter + 21', [
      `udp dport ${own} meta iifkind "bridge" socket transparent 1 meta mark set ${fence}`,
    ]),
    hookChain(
      'host_delivered',
      'filter hook input priority filter + 20',
      fences.map(
        ({ port }) =>
          `udp dport ${port} iif != "lo" meta mark ${fence} ${hold.unlessObserving(port)}socket transparent 0 drop`,
      ),
    ),
    hookChain('host_post', 'filter hook postrouting priority mangle', [
      'oif "lo" return',
      ...[...outbound, ...errors].map((match) => `${match} fib saddr type local goto host_leaving`),
    ]),
    chain('host_leaving', [`meta mark ${toFence} jump leaked`, ...hold.leaving]),
  ].join('');
}

/**
 * The base chains in a pod. They select gossip by port, and pass it to the chains in interception-rules.ts.
 *
 * Many node images lack the FIB modules, so these rules cannot ask the kernel whether a destination is local. They use
 * a set of the pod's addresses instead, and that set may be stale. Only packets for a local address reach the input
 * hook. So if gossip arrives there for an address that is not in the set, the hook drops the packet and adds the
 * address.
 *
 * Cilium and Calico verify the source address of packets that leave a pod, and netkit clears the marks of such packets.
 * So the rules must use peers' addresses only on the pod's loopback interface, and marks only inside the pod.
 *
 * In a pod, the kernel evaluates 37 nftables rules for an inbound gossip packet, 50 for an outbound one, and 15 for a
 * packet to another port (`npm run test:system -- rule-cost`).
 */
import { chain, FAMILIES, hookChain, portSet } from '../hold/rule-parts.ts';
import type { HoldRules } from '../hold/rules.ts';
import { markText, POD_LAYOUT, UNKNOWN_ADDRESS_MARK } from './layout.ts';
import { IS_TAKEN } from './port-watch-rules.ts';
import { allGossipPorts, countAndDrop, listeningPorts, ownPorts, type Ports, TCP_OR_UDP } from './ports.ts';

export interface PodHookOptions {
  readonly fences: readonly Ports[];
  /**
   * Whether the process sets a packet mark (SO_MARK) on all of its sockets. Only a gateway does so. A gateway is also
   * the only process that tests these nftables rules (proof.ts).
   */
  readonly marksSockets?: boolean;
  /** Whether the rules are installed only for a test. They then apply only to the pod's loopback interface. */
  readonly isTrial?: boolean;
}

export function podHooks(options: PodHookOptions, hold: HoldRules): string {
  const { fences, isTrial } = options;
  return [
    ...inboundHooks(options),
    ...outboundHooks(options, hold),
    ...(isTrial ? [] : [leavingHook(hold), ...unknownAddressGuard(fences, hold)]),
  ].join('');
}

/** Returns the nft conditions that match inbound gossip. */
function isInboundGossip(fences: readonly Ports[]): readonly string[] {
  return [
    `udp dport ${listeningPorts(fences)}`,
    `tcp dport ${listeningPorts(fences)}`,
    `udp sport ${ownPorts(fences)}`,
    `tcp sport ${allGossipPorts(fences)}`,
  ];
}

/**
 * Returns rules that exempt UDP gossip from connection tracking. Only TCP needs tracking. Tracking UDP would cost a
 * tenth of each datagram's processing time, and a conntrack entry for each peer.
 */
function untracked(sourcePorts: string, destinationPorts: string): readonly string[] {
  return [`udp dport ${destinationPorts} notrack accept`, `udp sport ${sourcePorts} notrack accept`];
}

function inboundHooks({ fences, marksSockets, isTrial }: PodHookOptions): readonly string[] {
  const own = ownPorts(fences);
  const toFence = markText(POD_LAYOUT.marks.toFence);
  const trialLimit = isTrial ? ['iif != "lo" return'] : [];
  // A gateway tests the nftables rules by dialling the app from the proxy port (proof.ts). If the rules work, they mark
  // the app's reply and send it to the fence. The rule below sees only a reply that was not marked, and drops it so
  // that the test fails. It matches no other traffic.
  const proxyPorts = portSet(fences.map(({ proxyPort }) => proxyPort));
  const unmarkedAnswers = marksSockets ? [`tcp sport ${own} tcp dport ${proxyPorts} drop`] : [];
  return [
    hookChain('untracked_in', 'filter hook prerouting priority raw', [...trialLimit, ...untracked(own, own)]),
    hookChain('pod_in', 'filter hook prerouting priority mangle', [
      ...trialLimit,
      'iif "lo" goto from_lo',
      ...isInboundGossip(fences).map((isGossip) => `${isGossip} goto from_network`),
      'icmp type destination-unreachable goto from_peer',
      'icmpv6 type destination-unreachable goto from_peer',
    ]),
    chain('from_lo', [`meta mark ${toFence} goto from_app`, ...unmarkedAnswers]),
    chain('from_network', [
      ...FAMILIES.map(({ ip, v }) => `${ip} daddr @own${v} goto from_peer`),
      // The destination is not a known address of the pod. The kernel may forward the packet, or deliver it locally.
      // Mark the packet, so that the `pod_delivered` chain can drop it if it is delivered locally. Do not overwrite
      // another program's mark.
      `meta mark 0x0 meta mark set ${markText(UNKNOWN_ADDRESS_MARK)}`,
    ]),
  ];
}

function outboundHooks({ fences, isTrial }: PodHookOptions, hold: HoldRules): readonly string[] {
  const trialLimit = isTrial ? ['oif != "lo" return'] : [];
  return [
    hookChain('untracked_out', 'filter hook output priority raw', [
      ...trialLimit,
      ...untracked(ownPorts(fences), allGossipPorts(fences)),
      ...hold.untrackedOutput,
    ]),
    hookChain('pod_out', 'route hook output priority mangle', [
      ...trialLimit,
      'meta l4proto udp goto out_udp',
      `tcp sport ${ownPorts(fences)} goto out_tcp`,
      `tcp dport ${allGossipPorts(fences)} goto out_tcp`,
    ]),
  ];
}

/** This chain runs after the mangle chains of other programs, so that they cannot overwrite the DSCP marks. */
function leavingHook(hold: HoldRules): string {
  return hookChain('pod_post', 'filter hook postrouting priority mangle + 1', [
    'oif "lo" return',
    `meta mark ${markText(POD_LAYOUT.marks.toFence)} jump leaked`,
    ...hold.leaving,
  ]);
}

/**
 * Returns the chains that handle gossip whose destination address the `from_network` chain did not recognise. This
 * includes broadcast and multicast. Such gossip is about to reach the app unfiltered, so the chains drop it.
 *
 * When the pod gets a new unicast address, the first packet to that address passes only at `observe`. At other stages
 * the chains drop the packet, even while the fence is down with `whenDown: open`. If the packet is a SYN, the
 * connection takes a second longer.
 *
 * Two other destinations look like a new address: an IPv6 anycast address, and a subnet's broadcast address in a
 * unicast frame. After one packet to such a destination, the rules treat it as the pod's own address, and the fence
 * filters traffic to it.
 */
function unknownAddressGuard(fences: readonly Ports[], hold: HoldRules): readonly string[] {
  const dropUnlessObserving = fences.flatMap((fence) => {
    const drop = countAndDrop(fences, fence, 'in');
    const matches = [
      `${TCP_OR_UDP} th dport ${fence.port}`,
      `udp sport ${fence.port}`,
      `tcp sport ${allGossipPorts([fence])}`,
    ];
    return [
      `${TCP_OR_UDP} th dport ${fence.proxyPort} ${drop}`,
      ...matches.map((match) => `${match} ${hold.unlessObserving(fence.port)}${drop}`),
    ];
  });
  return [
    hookChain('pod_delivered', 'filter hook input priority filter', [
      'iif "lo" return',
      ...isInboundGossip(fences).map((isGossip) => `${isGossip} goto check_address`),
    ]),
    chain('check_address', [
      // If the `from_network` chain does not recognise a packet's destination address, the packet bypasses the fence.
      // To detect such a packet, check both its mark and the set of the pod's addresses. Neither check is enough alone.
      // Another program may have cleared the mark, and another CPU may have added the address to the set in the
      // meantime.
      `meta mark ${markText(UNKNOWN_ADDRESS_MARK)} goto unknown_address`,
      ...FAMILIES.map(({ ip, v }) => `${ip} daddr @own${v} return`),
      'goto unknown_address',
    ]),
    chain('unknown_address', [
      ...IS_TAKEN.map((isTaken) => `meta l4proto tcp ${isTaken} return`),
      'meta pkttype != host goto not_unicast',
      // This prefix includes 255.255.255.255.
      'ip daddr 224.0.0.0/3 goto not_unicast',
      'ip6 daddr ff00::/8 goto not_unicast',
      ...FAMILIES.map(({ ip, v }) => `add @own${v} { ${ip} daddr }`),
      ...dropUnlessObserving,
    ]),
  ];
}

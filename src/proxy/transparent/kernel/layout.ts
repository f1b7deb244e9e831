/** The packet marks and the routing table that the kernel rules use. A pod has its namespace to itself. On a host they must avoid those of other programs. */

/**
 * Packet marks (fwmark). TCP connections get `asPeer` and `fence` as conntrack marks too, because segments of TIME_WAIT and LAST-ACK have no socket whose
 * uid could be tested. UDP never gets a connection mark: the app's datagrams and the fence's copies of them have the same addresses and ports, so the
 * kernel keeps them as one connection, and a mark set by the fence would let the app's next datagram out unfenced.
 */
export interface Marks {
  /** The packet must go to the fence: it is routed to lo, where tproxy takes it. */
  readonly toFence: number;
  /** The fence's own connection to the app, from the peer's address. */
  readonly asPeer: number;
  /** The fence's own datagrams, and everything else that a gateway sends. It is `asPeer` + 1, because the rules match both as a range. */
  readonly fence: number;
  /** The hold's orders that are not about a member (hold/messages.ts). Rules without a hold do not redirect such datagrams to the fence. */
  readonly toRules: number;
}

export interface Layout {
  readonly marks: Marks;
  /** The routing table that leads to lo. */
  readonly table: number;
  /** The `protocol` of the routing rule and the route. In a pod it tells them from those of others. */
  readonly protocol: number;
}

export const POD_LAYOUT: Layout = {
  marks: { toFence: 0x1, asPeer: 0x3, fence: 0x4, toRules: 0x7 },
  table: 100,
  protocol: 146,
};

/**
 * In a pod, the mark of gossip from the network whose destination is not a known address of the pod (pod-hooks.ts).
 * Forwarded packets keep it, so it has a value that other programs are unlikely to set or test.
 */
export const UNKNOWN_ADDRESS_MARK = 0x7275_0000;

/**
 * Hand-written rules often have mark 0x1 and table 100, and the bits from 0x80 upwards belong to Cilium, kube-proxy, Calico and Tailscale.
 * Protocol 2 is the kernel's, because systemd-networkd deletes the routing rules and routes of any other when it restarts.
 */
export const HOST_LAYOUT: Layout = {
  marks: { toFence: 0x70, asPeer: 0x73, fence: 0x74, toRules: 0x77 },
  table: 7946,
  protocol: 2,
};

/** A mark as nft and ip write it. */
export const markText = (mark: number): string => `0x${mark.toString(16)}`;

export function markTexts({ toFence, asPeer, fence, toRules }: Marks): Readonly<Record<keyof Marks, string>> {
  return { toFence: markText(toFence), asPeer: markText(asPeer), fence: markText(fence), toRules: markText(toRules) };
}

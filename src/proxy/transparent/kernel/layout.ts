/**
 * The packet marks and the routing table that the kernel rules use. A pod has its network namespace to itself. On a
 * host, the marks and the table must not collide with those of other programs.
 */

/**
 * Packet marks (fwmark). TCP connections also get `asPeer` and `fence` as conntrack marks, because segments in
 * TIME_WAIT and LAST-ACK have no socket whose uid could be tested.
 *
 * UDP never gets a conntrack mark. The app's datagrams and the fence's copies of them have the same addresses and
 * ports, so the kernel tracks them as one connection. A mark set by the fence would then let the app's next datagram
 * out unfiltered.
 */
export interface Marks {
  /** The mark of a packet that must go to the fence. Such a packet is routed to lo, where tproxy picks it up. */
  readonly toFence: number;
  /** The mark of the connections that the fence opens to the app from a peer's address. */
  readonly asPeer: number;
  /**
   * The mark of the fence's own datagrams, and of everything else that a gateway sends. It must be `asPeer` + 1,
   * because the rules match both as a range.
   */
  readonly fence: number;
  /**
   * The mark of the command packets that the fence sends to the kernel fallback (hold/messages.ts). If the fallback is
   * not installed, the nftables rules would treat a command marked `toFence` as gossip, and redirect it to the fence.
   * So commands have their own mark.
   *
   * A command about one member is an exception. It is sent to that member's address, so it needs `toFence` to be routed
   * to lo.
   */
  readonly toRules: number;
}

export interface Layout {
  readonly marks: Marks;
  /** The number of the routing table that routes packets to lo. */
  readonly table: number;
  /**
   * The `protocol` attribute of Ringfence's routing rule and route. In a pod, it distinguishes them from the rules and
   * routes of other programs.
   */
  readonly protocol: number;
}

export const POD_LAYOUT: Layout = {
  marks: { toFence: 0x1, asPeer: 0x3, fence: 0x4, toRules: 0x7 },
  table: 100,
  protocol: 146,
};

/**
 * In a pod, the rules put this mark on inbound gossip if its destination is not a known address of the pod
 * (pod-hooks.ts). Packets that the pod forwards keep the mark, so the value is one that other programs are unlikely to
 * set or test.
 */
export const UNKNOWN_ADDRESS_MARK = 0x7275_0000;

/**
 * The layout on a host. It avoids mark 0x1 and table 100, which hand-written rules often use. The marks also avoid the
 * bits of Cilium (0xf00, 0x80), kube-proxy (0xc000), Tailscale (0xff0000) and Calico (0xffff0000), and wg-quick's mark
 * 51820.
 *
 * Protocol 2 means "kernel". When systemd-networkd restarts, it deletes the routing rules and routes of any other
 * protocol.
 */
export const HOST_LAYOUT: Layout = {
  marks: { toFence: 0x70, asPeer: 0x73, fence: 0x74, toRules: 0x77 },
  table: 7946,
  protocol: 2,
};

/** Formats a mark as nft and ip print it. */
export const markText = (mark: number): string => `0x${mark.toString(16)}`;

export function markTexts({ toFence, asPeer, fence, toRules }: Marks): Readonly<Record<keyof Marks, string>> {
  return { toFence: markText(toFence), asPeer: markText(asPeer), fence: markText(fence), toRules: markText(toRules) };
}

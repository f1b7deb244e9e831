/** Kubernetes nodes in a lab, with pods behind them as network plugins connect them. Every pod has an address of both families. */
import type { Host, Lab } from './lab.ts';
import { ipBatch } from './netns.ts';

/**
 * `routed`, as Calico: the node has a route for each of its pods, and one for each other node.
 * `overlay`, as flannel: pods are ports of a bridge, VXLAN joins the nodes, and what enters or leaves the pod network gets the node's address (SNAT).
 */
export type Layout = 'routed' | 'overlay';

export interface LabNode {
  readonly host: Host;
  /** The node's own addresses in the network of its pods. */
  readonly router: Addresses;
  /** `slot`, 2 to 254, is the last part of its addresses; it is free again once the pod is removed. */
  addPod(name: string, slot: number): Host;
  /** Lets another host of the lab reach this node's pods. */
  routeFrom(other: Host): void;
}

type Addresses = Pick<Host, 'ipv4' | 'ipv6'>;

/** VXLAN's headers take 50 bytes. */
const MTU = { routed: 1500, overlay: 1450 } as const;
const ROUTER_SLOT = 1;
const SNAT = `table inet snat-of-pods {
  chain post {
    type nat hook postrouting priority srcnat;
    ip saddr 10.78.0.0/16 ip daddr != { 10.78.0.0/16, 224.0.0.0/4 } masquerade
    ip saddr != 10.78.0.0/16 ip daddr 10.78.0.0/16 masquerade
    ip6 saddr fd78::/16 ip6 daddr != { fd78::/16, fe80::/10, ff00::/8 } masquerade
    ip6 saddr != { fd78::/16, fe80::/10 } ip6 daddr fd78::/16 masquerade
  }
}`;
const FORWARD = 'cd /proc/sys/net; echo 1 > ipv4/ip_forward; echo 1 > ipv6/conf/all/forwarding';

/** Adds the hosts `node1` and so on. */
export function addNodes(lab: Lab, layout: Layout, count: number): readonly LabNode[] {
  const nodes = Array.from({ length: count }, (_, i) => ({ number: i + 1, host: lab.addHost(`node${i + 1}`) }));
  for (const node of nodes) {
    const others = nodes.filter((other) => other !== node);
    node.host.exec('sh', ['-ec', FORWARD]);
    if (layout === 'overlay') joinOverlay(node, others);
    else ipBatch(node.host.namespace, others.flatMap(routesTo));
  }
  let links = 0;
  return nodes.map((node) => ({
    host: node.host,
    router: addressesOf(node, ROUTER_SLOT),
    addPod: (name, slot) =>
      lab.addHost(name, {
        ...addressesOf(node, slot),
        connect(namespace) {
          const [link, mtu] = [`pod${++links}`, MTU[layout]];
          const { onNode, inPod } = (layout === 'overlay' ? bridgePort : routedLink)(node, slot, link);
          const add = `link add ${link} up mtu ${mtu} type veth peer name eth0 mtu ${mtu} netns ${namespace}`;
          ipBatch(node.host.namespace, [add, ...onNode]);
          ipBatch(namespace, ['link set eth0 up', ...inPod]);
        },
      }),
    routeFrom: (other) => ipBatch(other.namespace, routesTo(node)),
  }));
}

interface NumberedNode {
  readonly number: number;
  readonly host: Host;
}

/** Slot 0 is the network of the node's pods. */
function addressesOf({ number }: NumberedNode, slot: number): Addresses {
  return { ipv4: `10.78.${number}.${slot}`, ipv6: `fd78:${number}::${slot}` };
}

function routesTo(node: NumberedNode): readonly string[] {
  const { ipv4, ipv6 } = addressesOf(node, 0);
  return [`route add ${ipv4}/24 via ${node.host.ipv4}`, `route add ${ipv6}/64 via ${node.host.ipv6}`];
}

function joinOverlay(node: NumberedNode, others: readonly NumberedNode[]): void {
  const { host, number } = node;
  const router = addressesOf(node, ROUTER_SLOT);
  ipBatch(host.namespace, [
    // Without an address of its own a bridge takes that of a port, and changes it as pods come and go.
    'link add cni0 up address 02:78:00:00:00:01 type bridge mcast_snooping 0 forward_delay 0',
    `addr add ${router.ipv4}/24 dev cni0`,
    `addr add ${router.ipv6}/64 dev cni0 nodad`,
    `link add tunnel up type vxlan id 78 dstport 4789 local ${host.ipv4} dev eth0`,
    `addr add 10.78.0.${number}/24 dev tunnel`,
    `addr add fd78::${number}/64 dev tunnel nodad`,
    ...others.flatMap((other) => {
      const { ipv4, ipv6 } = addressesOf(other, 0);
      return [`route add ${ipv4}/24 via 10.78.0.${other.number}`, `route add ${ipv6}/64 via fd78::${other.number}`];
    }),
  ]);
  for (const other of others)
    host.exec('bridge', ['fdb', 'append', '00:00:00:00:00:00', 'dev', 'tunnel', 'dst', other.host.ipv4]);
  host.exec('nft', [SNAT]);
}

/** Commands of `ip` for the two ends of a pod's link. */
interface PodLink {
  readonly onNode: readonly string[];
  readonly inPod: readonly string[];
}

function bridgePort(node: NumberedNode, slot: number, link: string): PodLink {
  const [pod, router] = [addressesOf(node, slot), addressesOf(node, ROUTER_SLOT)];
  return {
    onNode: [`link set ${link} master cni0`, `link set ${link} type bridge_slave hairpin on`],
    inPod: [
      `addr add ${pod.ipv4}/24 dev eth0`,
      `addr add ${pod.ipv6}/64 dev eth0 nodad`,
      `route add 0.0.0.0/0 via ${router.ipv4}`,
      `route add ::/0 via ${router.ipv6}`,
    ],
  };
}

function routedLink(node: NumberedNode, slot: number, link: string): PodLink {
  const [pod, router] = [addressesOf(node, slot), addressesOf(node, ROUTER_SLOT)];
  return {
    onNode: [
      `addr add ${router.ipv4}/32 dev ${link}`,
      `addr add ${router.ipv6}/128 dev ${link} nodad`,
      `route add ${pod.ipv4}/32 dev ${link}`,
      `route add ${pod.ipv6}/128 dev ${link}`,
    ],
    inPod: [
      `addr add ${pod.ipv4}/32 dev eth0`,
      `addr add ${pod.ipv6}/128 dev eth0 nodad`,
      `route add 0.0.0.0/0 via ${router.ipv4} dev eth0 onlink`,
      `route add ::/0 via ${router.ipv6} dev eth0 onlink`,
    ],
  };
}

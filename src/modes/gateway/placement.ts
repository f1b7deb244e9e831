/**
 * Matches this node's pods to network namespaces by IP address. It takes into account that a pod's reported addresses
 * may be out of date.
 */
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { NetworkNamespaces } from './node/network-namespaces.ts';
import type { NodeAddresses } from './node/node-addresses.ts';

/** The network namespace in which the gateway set up a pod's fences and nftables rules. */
export interface Placement {
  /** The path of the file that refers to the network namespace. */
  readonly file: string;
  /** The addresses that the pod had when the gateway set up its fences, joined into one string for comparison. */
  readonly addresses: string;
}

/**
 * Returns the path of a pod's network namespace. Normally this is the namespace that the gateway found earlier
 * (`current`). The result changes if that namespace has disappeared, or if the pod has new addresses that are in a
 * different namespace.
 */
export function netnsPathOf(
  { addresses, finished, leaving }: Pod,
  current: Placement | undefined,
  namespaces: Pick<NetworkNamespaces, 'find' | 'has'>,
): string | undefined {
  if (finished) return undefined;
  const existing = current !== undefined && namespaces.has(current.file) ? current.file : undefined;
  // The address of a terminating pod may already belong to a newer pod.
  const isUnchanged = existing !== undefined && (leaving || addresses.join() === current?.addresses);
  return isUnchanged ? existing : (namespaces.find(addresses) ?? existing);
}

/**
 * Whether the node has assigned one of this pod's addresses to another pod. After a power cut, the API server reports a
 * pod's old addresses for a while. The network namespace with such an address may now belong to a pod of another ring.
 * `listedPod` looks up a local pod by its UID.
 */
export async function hasStaleAddress(
  pod: Pod,
  nodeAddresses: Pick<NodeAddresses, 'ownersOf'>,
  listedPod: (uid: string) => Pod | undefined,
): Promise<boolean> {
  const { uid, addresses } = pod;
  const owners = await nodeAddresses.ownersOf(pod);
  // The node's CNI results may show the same address for this pod and for another one, because the plugin can leave
  // stale results behind. In that case, the other pod counts as the owner only while the API server also lists it at
  // that address.
  const isListedThere = (owner: string) => {
    const other = listedPod(owner);
    return other?.finished === false && other.addresses.some((address) => addresses.includes(address));
  };
  return owners.some((owner) => owner !== uid && (!owners.includes(uid) || isListedThere(owner)));
}

/** Whether this node has assigned the address only to this pod, and a network namespace has it now. */
export async function isPlacedHere(
  { namespace, name, address }: Readonly<Record<'namespace' | 'name' | 'address', string>>,
  nodeAddresses: Pick<NodeAddresses, 'ownersOf'>,
  namespaces: Pick<NetworkNamespaces, 'find'>,
): Promise<boolean> {
  if (namespaces.find([address]) === undefined) return false;
  // `ownersOf` also matches CNI results by namespace and name, so a placeholder UID is enough. The real UID may be
  // unknown, because some pods are known only from an EndpointSlice.
  const uid = `${namespace}/${name}`;
  return (await nodeAddresses.ownersOf({ uid, namespace, name, addresses: [address] })).join() === uid;
}

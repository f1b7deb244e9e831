/** Matches this node's pods to network namespaces by their addresses, allowing for addresses that are out of date. */
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { NetworkNamespaces } from './node/network-namespaces.ts';
import type { NodeAddresses } from './node/node-addresses.ts';

/** The network namespace in which a pod's guard was opened. */
export interface Placement {
  /** The path of the network namespace. */
  readonly file: string;
  /** The pod's addresses when the guard was opened, serialised for comparison. */
  readonly addresses: string;
}

/**
 * Returns the path of a pod's network namespace. The pod keeps its `current` namespace until that disappears, or until
 * the pod gets new addresses that are found in another namespace.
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
 * Whether the node has assigned one of the pod's addresses to another pod. After a power cut, the API server reports a
 * pod's old addresses for a while, and the namespace with such an address may now belong to another ring. `listedPod`
 * looks up a local pod by its UID.
 */
export async function hasStaleAddress(
  pod: Pod,
  nodeAddresses: Pick<NodeAddresses, 'ownersOf'>,
  listedPod: (uid: string) => Pod | undefined,
): Promise<boolean> {
  const { uid, addresses } = pod;
  const owners = await nodeAddresses.ownersOf(pod);
  // The CNI plugin may have left a stale result for another pod. If this pod has a result too, the other one counts
  // only while the API server also lists the other pod at that address.
  const isListedThere = (owner: string) => {
    const other = listedPod(owner);
    return other?.finished === false && other.addresses.some((address) => addresses.includes(address));
  };
  return owners.some((owner) => owner !== uid && (!owners.includes(uid) || isListedThere(owner)));
}

/** Whether this node has assigned the address to this pod and no other, and a network namespace currently has it. */
export async function isPlacedHere(
  { namespace, name, address }: Readonly<Record<'namespace' | 'name' | 'address', string>>,
  nodeAddresses: Pick<NodeAddresses, 'ownersOf'>,
  namespaces: Pick<NetworkNamespaces, 'find'>,
): Promise<boolean> {
  if (namespaces.find([address]) === undefined) return false;
  // Some pods are known only from an EndpointSlice, so the CNI results are matched by name instead of UID.
  const uid = `${namespace}/${name}`;
  return (await nodeAddresses.ownersOf({ uid, namespace, name, addresses: [address] })).join() === uid;
}

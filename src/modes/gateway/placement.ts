/** Matches the pods of this node to network namespaces, by addresses that may be out of date. */
import type { Pod } from '../../inputs/kubernetes/pod.ts';
import type { Namespaces } from './node/namespaces.ts';
import type { NodeAddresses } from './node/node-addresses.ts';

/** Where a pod's guard was opened. */
export interface Placement {
  /** Stands for the network namespace. */
  readonly file: string;
  /** The addresses that the pod had then, as text to compare. */
  readonly addresses: string;
}

/** The file of a pod's namespace. A pod keeps its `present` one until that is gone, or the pod gets other addresses that are found in another one. */
export function fileOf(
  { addresses, finished, leaving }: Pod,
  present: Placement | undefined,
  namespaces: Pick<Namespaces, 'find' | 'has'>,
): string | undefined {
  if (finished) return undefined;
  const kept = present !== undefined && namespaces.has(present.file) ? present.file : undefined;
  // The address of a pod that is being deleted may be a newer pod's already.
  const isSettled = kept !== undefined && (leaving || addresses.join() === present?.addresses);
  return isSettled ? kept : (namespaces.find(addresses) ?? kept);
}

/**
 * Whether the node has given one of the pod's addresses to another pod. After a power cut the API server names a pod's old addresses for a while, and the
 * namespace that has one of them may be another ring's by now. `listedPod` finds a pod of this node by its uid.
 */
export async function isMisplaced(
  pod: Pod,
  nodeAddresses: Pick<NodeAddresses, 'ownersOf'>,
  listedPod: (uid: string) => Pod | undefined,
): Promise<boolean> {
  const { uid, addresses } = pod;
  const owners = await nodeAddresses.ownersOf(pod);
  // The network plugin may have left an old result. Beside this pod's own, it counts only while the API server lists that pod at the address too.
  const isListedThere = (owner: string) => {
    const other = listedPod(owner);
    return other?.finished === false && other.addresses.some((address) => addresses.includes(address));
  };
  return owners.some((owner) => owner !== uid && (!owners.includes(uid) || isListedThere(owner)));
}

/** Whether this node has given the address to that pod and to no other, and a network namespace has it now. */
export async function isPlacedHere(
  { namespace, name, address }: Readonly<Record<'namespace' | 'name' | 'address', string>>,
  nodeAddresses: Pick<NodeAddresses, 'ownersOf'>,
  namespaces: Pick<Namespaces, 'find'>,
): Promise<boolean> {
  if (namespaces.find([address]) === undefined) return false;
  // An EndpointSlice is all that is known of some pods, so the results are matched by name.
  const uid = `${namespace}/${name}`;
  return (await nodeAddresses.ownersOf({ uid, namespace, name, addresses: [address] })).join() === uid;
}

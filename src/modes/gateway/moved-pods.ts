/**
 * Tracks the new addresses of known pods while the API server is unreachable. After a node reboots, the gateways still
 * list its pods at their old addresses. Those pods would get no fences, and their rings would not take them back. The
 * pod's own gateway finds the new address in the CNI results, and the others learn it from the pod's fence.
 */

import { isIPv6 } from 'node:net';
import { isDeepStrictEqual } from 'node:util';
import type { EndpointSlice, PodAddresses } from '../../inputs/kubernetes/endpoint-watch.ts';
import { qualifiedName } from './members/survey.ts';
import type { NetworkNamespaces } from './node/network-namespaces.ts';
import type { CniResult, NodeAddresses } from './node/node-addresses.ts';

/** A pod from the pod list, or from an EndpointSlice, whose UIDs the gateway does not keep. */
type ListedPod = PodAddresses & { readonly uid?: string };

interface Move {
  readonly uid: string | undefined;
  /** The addresses that the API server reported last. */
  readonly from: readonly string[];
  readonly to: readonly string[];
}

export class MovedPods {
  readonly #addresses: Pick<NodeAddresses, 'readPods'>;
  readonly #namespaces: Pick<NetworkNamespaces, 'find'>;
  /** Keyed by `namespace/name`, because not every entry has a UID. It has at most one entry for each known pod. */
  readonly #moves = new Map<string, Move>();
  #isReading = false;

  constructor(addresses: Pick<NodeAddresses, 'readPods'>, namespaces: Pick<NetworkNamespaces, 'find'>) {
    this.#addresses = addresses;
    this.#namespaces = namespaces;
  }

  /** Returns the pod's current addresses. The API server takes precedence as soon as it reports a change. */
  addressesOf(pod: ListedPod): readonly string[] {
    const move = this.#moves.size === 0 ? undefined : this.#moves.get(qualifiedName(pod));
    if (move === undefined || isReplacement(pod, move)) return pod.addresses;
    return isDeepStrictEqual(move.from, pod.addresses) ? move.to : pod.addresses;
  }

  /** Returns the slices with their pods' current addresses. A slice without a moved pod stays the same object. */
  updateSlices(slices: readonly EndpointSlice[]): readonly EndpointSlice[] {
    if (this.#moves.size === 0) return slices;
    return slices.map((slice) =>
      slice.pods.every((pod) => this.addressesOf(pod) === pod.addresses)
        ? slice
        : { ...slice, pods: slice.pods.map((pod) => ({ ...pod, addresses: this.addressesOf(pod) })) },
    );
  }

  get isEmpty(): boolean {
    return this.#moves.size === 0;
  }

  has(pod: ListedPod): boolean {
    return this.#moves.has(qualifiedName(pod));
  }

  /** Records where a pod was found. `pod` is what the API server reported. Returns whether the pod has moved. */
  record(pod: ListedPod, found: readonly string[]): boolean {
    const known = this.addressesOf(pod);
    if (found.length === 0 || found.some((address) => known.includes(address))) return false;
    // The fence of a dual-stack pod confirms one address at a time.
    const foundEarlier = known === pod.addresses ? [] : known;
    const ofOtherFamily = foundEarlier.filter((address) => found.every((one) => isIPv6(one) !== isIPv6(address)));
    const to = [...ofOtherFamily, ...found];
    const isBack = isDeepStrictEqual(to.toSorted(), pod.addresses.toSorted());
    if (isBack) this.#moves.delete(qualifiedName(pod));
    else this.#moves.set(qualifiedName(pod), { uid: pod.uid, from: pod.addresses, to });
    return true;
  }

  /**
   * Drops the moves that the API server has caught up with. That can take long after an outage, because the kubelet
   * must report the new address first. `listed` has every entry of the pod list and of the EndpointSlices.
   */
  dropOutdated(listed: readonly ListedPod[]): void {
    const stale = new Set<string>();
    for (const pod of listed) {
      const name = qualifiedName(pod);
      const move = this.#moves.get(name);
      if (move !== undefined && isReplacement(pod, move)) this.#moves.delete(name);
      else if (this.addressesOf(pod) !== pod.addresses) stale.add(name);
    }
    for (const name of this.#moves.keys()) if (!stale.has(name)) this.#moves.delete(name);
  }

  /** Call it regularly during an outage, with the node's own pods. Resolves with whether any has moved. */
  async checkLocalPods(pods: readonly ListedPod[]): Promise<boolean> {
    if (this.#isReading || pods.length === 0) return false;
    this.#isReading = true;
    const results = await this.#addresses.readPods();
    this.#isReading = false;
    return pods.map((pod) => this.record(pod, this.#addressesIn(results, pod))).includes(true);
  }

  /** A result can outlive its network namespace, and its address can then pass to another pod. */
  #addressesIn(results: readonly CniResult[], pod: ListedPod): readonly string[] {
    const isOwn = ({ namespace, name }: CniResult): boolean => namespace === pod.namespace && name === pod.name;
    const assigned = results.filter(isOwn).flatMap(({ addresses }) => addresses);
    const existing = assigned.filter((address) => this.#namespaces.find([address]) !== undefined);
    const ofOthers = new Set(results.flatMap((result) => (isOwn(result) ? [] : result.addresses)));
    const unshared = existing.filter((address) => !ofOthers.has(address));
    return unshared.length > 0 ? unshared : existing;
  }
}

/** A StatefulSet's new pod has the name of the one that moved, and can get its old address. */
function isReplacement({ uid }: ListedPod, move: Move): boolean {
  return uid !== undefined && move.uid !== undefined && uid !== move.uid;
}

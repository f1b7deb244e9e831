/** Which pods belong to other rings than a given one: selected pods of another ring, and pods that the selector misses. No I/O. */

import { groupBy } from '../../base/process/group-by.ts';
import type { OtherPod } from '../../core/gossip/merge/other-pods.ts';
import type { EndpointSlice, PodAddresses } from '../../inputs/kubernetes/endpoint-watch.ts';

/** A living pod that the selector fits. */
export interface SelectedPod extends PodAddresses {
  /** The labels of its rings; empty where they are not known. */
  readonly rings: readonly string[];
}

export interface OtherRings {
  /** Takes the pods that the last gateway of this node knew, for their previous addresses: first its `previous`, then its last list. To be called before `take`. */
  remember(pods: readonly PodAddresses[]): void;
  /** The last addresses that pods have had and are not listed at any more. */
  previous(): readonly PodAddresses[];
  /** Replaces all pods and slices. */
  take(selected: readonly SelectedPod[], slices: readonly EndpointSlice[]): void;
  /** The pods of other rings than `cluster`. The same array until the next `take`. */
  podsOf(cluster: string): readonly OtherPod[];
}

/**
 * A pod's present and previous addresses. After a reboot its ring's gossip still names the member and the instance at the previous address, which often
 * belongs to one of our pods by then.
 */
interface History {
  readonly now: readonly string[];
  readonly before: readonly string[];
  readonly namespace: string;
  readonly name: string;
  /** As in SelectedPod, when the pod was last listed. */
  readonly rings: readonly string[];
  /** Whether the selector fitted it then. */
  readonly isSelected: boolean;
  /** The Services that it was last seen behind. */
  readonly services: readonly string[];
}

/** A selected pod, or one behind a Service. */
type ListedPod = PodAddresses & { readonly rings?: readonly string[]; readonly service?: string };

export function createOtherRings(): OtherRings {
  let histories: ReadonlyMap<string, History> = new Map();
  let known: Known = { selected: [], slices: [] };
  const answers = new Map<string, readonly OtherPod[]>();
  return {
    remember(pods) {
      histories = historiesAfter(histories, pods);
    },
    previous() {
      const placed = new Set(listedIn(known).flatMap((pod) => (pod.addresses.length > 0 ? idOf(pod) : [])));
      return [...histories].flatMap(([id, { namespace, name, now, before }]) => {
        const addresses = placed.has(id) ? before : now;
        return addresses.length > 0 ? { namespace, name, addresses } : [];
      });
    },
    take(selected, slices) {
      const behind = slices.flatMap(({ service, pods }) => pods.map((pod) => ({ ...pod, service })));
      histories = historiesAfter(histories, [...selected, ...behind]);
      known = { selected, slices };
      answers.clear();
    },
    podsOf(cluster) {
      const answer = answers.get(cluster) ?? otherPodsOf(cluster, known, histories);
      answers.set(cluster, answer);
      return answer;
    },
  };
}

interface Known {
  readonly selected: readonly SelectedPod[];
  readonly slices: readonly EndpointSlice[];
}

/** Pods that are no longer listed and still remembered. A pod leaves its Service for a while when its node boots. */
const UNLISTED_MAX = 2_000;

function historiesAfter(before: ReadonlyMap<string, History>, pods: readonly ListedPod[]): Map<string, History> {
  const listed = groupBy(pods, (pod) => [idOf(pod)]);
  const histories = new Map([...before].filter(([id]) => !listed.has(id)).slice(-UNLISTED_MAX));
  for (const [id, entries] of listed) {
    const [pod] = entries as [ListedPod];
    const isSelected = pod.rings !== undefined;
    // A slice lags behind its pods.
    const told = (isSelected ? [pod] : entries).flatMap(({ addresses }) => addresses);
    const last = before.get(id);
    const now = told.length === 0 ? (last?.now ?? []) : [...new Set(told)];
    const left = last?.now.filter((address) => !now.includes(address)) ?? [];
    // The two families of a pod change in two slices, one after the other.
    const kept = last?.before.filter((old) => !left.some((address) => isIPv6(address) === isIPv6(old))) ?? [];
    const behind = entries.flatMap(({ service }) => service ?? []);
    const services = behind.length > 0 ? behind : (last?.services ?? []);
    histories.set(id, {
      now,
      before: [...left, ...kept],
      namespace: pod.namespace,
      name: pod.name,
      rings: pod.rings ?? [],
      isSelected,
      services,
    });
  }
  return histories;
}

function otherPodsOf(cluster: string, known: Known, histories: ReadonlyMap<string, History>): readonly OtherPod[] {
  const own = known.selected.filter(({ rings }) => rings.includes(cluster));
  const ownAddresses = new Set(own.flatMap(({ addresses }) => addresses));
  const ownHistories = [...histories.values()].filter(({ rings }) => rings.includes(cluster));
  // A pod that shares a Service with one of ours may be a member that only lacks the label of the selector.
  const ownServices = new Set(ownHistories.flatMap(({ services }) => services));
  const isOther = ({ isSelected, rings, services }: History) =>
    isSelected
      ? rings.length > 0 && !rings.includes(cluster)
      : services.length > 0 && !services.some((service) => ownServices.has(service));
  const mayBeOurs = new Set([...histories.values()].flatMap((pod) => (isOther(pod) ? [] : pod.name)));
  // Two releases of one chart have pods of the same names. Our ring may still have the instance of its own pod at an address that the other has by now.
  const namesakes = groupBy(ownHistories, ({ name }) => [name]);
  const listed = new Set(listedIn(known).map(idOf));
  return [...histories].flatMap(([id, history]): readonly OtherPod[] => {
    if (!isOther(history)) return [];
    const { name, isSelected } = history;
    const pod = { name, isSelected, hasNamesake: mayBeOurs.has(name) };
    if (!listed.has(id) || history.now.length === 0) return [{ ...pod, address: undefined, isOwnAddress: false }];
    const ours = namesakes.get(name);
    const doubted = ours?.flatMap(addressesOf) ?? [];
    return addressesOf(history)
      .filter((address) => !doubted.includes(address))
      .map((address) => ({ ...pod, address, isOwnAddress: !ours && ownAddresses.has(address) }));
  });
}

function listedIn({ selected, slices }: Known): readonly PodAddresses[] {
  return [...selected, ...slices.flatMap(({ pods }) => pods)];
}

function addressesOf({ now, before }: History): readonly string[] {
  return [...new Set([...now, ...before])];
}

function idOf({ namespace, name }: PodAddresses): string {
  return `${namespace}/${name}`;
}

function isIPv6(address: string): boolean {
  return address.includes(':');
}

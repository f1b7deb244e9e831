/** Which pods belong to other rings than a given one: selected pods of another ring, and pods that the selector misses. No I/O. */

import type { OtherPod } from '../gossip/merge/other-pods.ts';
import type { EndpointSlice, PodAddresses } from '../kubernetes/endpoint-watch.ts';
import { groupBy } from './group-by.ts';

/** A living pod that the selector fits. */
export interface SelectedPod extends PodAddresses {
  /** The labels of its rings; empty where they are not known. */
  readonly rings: readonly string[];
}

export interface OtherRings {
  /** Takes the pods that the last gateway of this node knew, for their previous addresses. To be called before `take`. */
  remember(pods: readonly PodAddresses[]): void;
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
  readonly name: string;
  /** As in SelectedPod, when the pod was last listed. */
  readonly rings: readonly string[];
}

export function createOtherRings(): OtherRings {
  let histories: ReadonlyMap<string, History> = new Map();
  let known: Known = { selected: [], slices: [] };
  const answers = new Map<string, readonly OtherPod[]>();
  return {
    remember(pods) {
      histories = historiesAfter(histories, pods);
    },
    take(selected, slices) {
      const ids = new Set(selected.map(idOf));
      const unselected = slices.flatMap(({ pods }) => pods.filter((pod) => !ids.has(idOf(pod))));
      histories = historiesAfter(histories, [...selected, ...unselected]);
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

function historiesAfter(
  before: ReadonlyMap<string, History>,
  pods: readonly (PodAddresses | SelectedPod)[],
): Map<string, History> {
  const listed = groupBy(pods, (pod) => (pod.addresses.length === 0 ? [] : [idOf(pod)]));
  const histories = new Map([...before].filter(([id]) => !listed.has(id)).slice(-UNLISTED_MAX));
  for (const [id, entries] of listed) {
    const now = [...new Set(entries.flatMap(({ addresses }) => addresses))];
    const last = before.get(id);
    const left = last?.now.filter((address) => !now.includes(address)) ?? [];
    // The two families of a pod change in two slices, one after the other.
    const kept = last?.before.filter((old) => !left.some((address) => isIPv6(address) === isIPv6(old))) ?? [];
    const [pod] = entries as [PodAddresses | SelectedPod];
    histories.set(id, { now, before: [...left, ...kept], name: pod.name, rings: 'rings' in pod ? pod.rings : [] });
  }
  return histories;
}

function otherPodsOf(cluster: string, known: Known, histories: ReadonlyMap<string, History>): readonly OtherPod[] {
  const own = known.selected.filter(({ rings }) => rings.includes(cluster));
  const ownAddresses = new Set(own.flatMap(({ addresses }) => addresses));
  // Two releases of one chart have pods of the same names. Our ring may still have the instance of its own pod at an address that the other has by now.
  const namesakes = groupBy([...histories.values()], ({ name, rings }) => (rings.includes(cluster) ? [name] : []));
  const entriesOf = (pod: PodAddresses, isSelected: boolean): readonly OtherPod[] => {
    const ours = namesakes.get(pod.name);
    const doubted = ours?.flatMap(addressesOf) ?? [];
    return addressesOf(histories.get(idOf(pod)))
      .filter((address) => !doubted.includes(address))
      .map((address) => ({ name: pod.name, address, isSelected, isOwnAddress: !ours && ownAddresses.has(address) }));
  };
  const others = known.selected.filter(({ rings }) => rings.length > 0 && !rings.includes(cluster));
  return [
    ...others.flatMap((pod) => entriesOf(pod, true)),
    ...unselectedOthers(own, known).flatMap((pod) => entriesOf(pod, false)),
  ];
}

/** A pod that shares a Service with one of `own` may be a member that only lacks the label of the selector. */
function unselectedOthers(own: readonly SelectedPod[], { selected, slices }: Known): readonly PodAddresses[] {
  const ownIds = new Set(own.map(idOf));
  const shared = new Set(
    slices.flatMap(({ service, pods }) => (pods.some((pod) => ownIds.has(idOf(pod))) ? service : [])),
  );
  const doubted = slices.flatMap(({ service, pods }) => (shared.has(service) ? pods : []));
  const skipped = new Set([...selected, ...doubted].map(idOf));
  const others = slices.flatMap(({ pods }) => pods.filter((pod) => !skipped.has(idOf(pod))));
  return [...new Map(others.map((pod) => [idOf(pod), pod])).values()];
}

function addressesOf(history: History | undefined): readonly string[] {
  return [...new Set([...(history?.now ?? []), ...(history?.before ?? [])])];
}

function idOf({ namespace, name }: PodAddresses): string {
  return `${namespace}/${name}`;
}

function isIPv6(address: string): boolean {
  return address.includes(':');
}

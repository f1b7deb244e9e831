/**
 * Keeps the gateway's table of pods (PodDirectory) in sync with the selected pods and the EndpointSlices from the API
 * server. Also records the previous addresses of each pod. No I/O.
 */

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../../base/process/clock.ts';
import { type Changes, Differences } from '../../../base/process/differences.ts';
import { groups } from '../../../base/process/group-by.ts';
import { type DirectoryPod, PodDirectory, type PodName } from '../../../core/gossip/merge/pod-directory.ts';
import type { EndpointSlice, PodAddresses } from '../../../inputs/kubernetes/endpoint-watch.ts';
import { qualifiedName } from '../members/survey.ts';

/** A selected pod that has not finished. */
export interface SelectedPod {
  readonly pod: PodAddresses;
  /** Undefined or empty if the pod's rings are unknown. */
  readonly rings: readonly { readonly cluster: string }[] | undefined;
}

export interface PodHistory {
  readonly directory: PodDirectory;
  /**
   * Restores the pods' addresses from the gateway's cache on disk. Call this twice before the first `update`. First
   * pass the cached result of `previous()`. Then pass the cached pods, with the addresses that were current at the
   * time.
   */
  restore(pods: readonly PodAddresses[]): void;
  /** Returns the previous addresses of each pod, which are the addresses that the pod lost most recently. */
  previous(): readonly PodAddresses[];
  /**
   * `selected` holds only the changes to the selected pods, whereas `slices` holds all EndpointSlices. A slice counts
   * as unchanged if the previous call passed the same object.
   */
  update(selected: Changes<SelectedPod>, slices: readonly EndpointSlice[]): void;
}

/** The maximum number of pods that the gateway remembers after the API server has stopped listing them. */
export const UNLISTED_MAX = 2_000;

/** Where the gateway learnt about a pod: from the Pod object itself, or from an EndpointSlice that lists it. */
type Source = SelectedPod | EndpointSlice;

interface Listing {
  readonly source: Source;
  readonly node: string | undefined;
  readonly addresses: readonly string[];
}

export function createPodHistory(clock: Clock): PodHistory {
  const directory = new PodDirectory();
  const sliceChanges = new Differences<EndpointSlice>();
  const listings = new Map<string, readonly Listing[]>();
  /** The pods that are no longer selected or in an EndpointSlice, oldest first. */
  const unlisted = new Map<string, PodName>();
  const previous = new Map<string, PodAddresses>();
  directory.watch(({ changed, forgotten }) => {
    for (const pod of changed) {
      const { namespace, name, listing, addresses } = pod;
      const left = addresses.filter(({ isPrevious }) => isPrevious === (listing === 'placed'));
      if (left.length === 0) previous.delete(qualifiedName(pod));
      else previous.set(qualifiedName(pod), { namespace, name, addresses: left.map(({ address }) => address) });
    }
    for (const pod of forgotten) previous.delete(qualifiedName(pod));
  });
  return {
    directory,
    restore(pods) {
      const changed = groups(pods, qualifiedName).map((same): DirectoryPod => {
        const [{ namespace, name }] = same;
        const reported = same.flatMap(({ addresses }) => addresses);
        const addresses = updatedAddresses(directory.get(same[0]), reported, clock.now());
        return { namespace, name, rings: [], isSelected: false, services: [], listing: 'unlisted', addresses };
      });
      for (const pod of changed) unlisted.set(qualifiedName(pod), pod);
      directory.apply({ changed, forgotten: [] });
    },
    previous: () => [...previous.values()],
    update(selected, slices) {
      const { added, removed } = sliceChanges.take(slices);
      const touched = new Map<string, PodName>();
      const edit = (source: Source, change: (all: readonly Listing[], pod: PodAddresses) => readonly Listing[]) => {
        for (const pod of 'pods' in source ? source.pods : [source.pod]) {
          const id = qualifiedName(pod);
          touched.set(id, pod);
          listings.set(id, change(listings.get(id) ?? [], pod));
        }
      };
      for (const source of [...selected.removed, ...removed])
        edit(source, (all) => all.filter((one) => one.source !== source));
      for (const source of [...selected.added, ...added])
        edit(source, (all, { addresses, node }) => all.concat({ source, addresses, node }));

      const changed = [...touched].flatMap(([id, name]) => {
        const last = directory.get(name);
        const pod = updatedPod(name, last, listings.get(id) ?? [], clock.now());
        unlisted.delete(id);
        if (pod.listing === 'unlisted') {
          listings.delete(id);
          unlisted.set(id, pod);
        }
        return isDeepStrictEqual(pod, last) ? [] : pod;
      });
      const forgotten = [...unlisted.values().take(Math.max(0, unlisted.size - UNLISTED_MAX))];
      for (const pod of forgotten) unlisted.delete(qualifiedName(pod));
      directory.apply({ changed, forgotten });
    },
  };
}

function updatedPod(
  { namespace, name }: PodName,
  last: DirectoryPod | undefined,
  listings: readonly Listing[],
  nowMs: number,
): DirectoryPod {
  if (last !== undefined && listings.length === 0) return { ...last, listing: 'unlisted' };
  const [selected] = listings.flatMap(({ source }) => ('pod' in source ? source : []));
  const services = listings.flatMap(({ source }) => ('service' in source ? source.service : [])).sort();
  // Prefer the addresses in the Pod object, because an EndpointSlice lags behind its pods.
  const reported = selected?.pod.addresses ?? listings.flatMap(({ addresses }) => addresses);
  const node = selected?.pod.node ?? listings[0]?.node;
  return {
    namespace,
    name,
    ...(node !== undefined && { node }),
    rings: selected?.rings?.map(({ cluster }) => cluster) ?? [],
    isSelected: selected !== undefined,
    services: services.length > 0 ? services : (last?.services ?? []),
    listing: reported.length > 0 ? 'placed' : 'pending',
    addresses: updatedAddresses(last, reported, nowMs),
  };
}

/**
 * Returns the pod's current and previous addresses. If the API server reports no address for the pod, the last known
 * addresses stay current.
 */
function updatedAddresses(
  last: DirectoryPod | undefined,
  reported: readonly string[],
  nowMs: number,
): DirectoryPod['addresses'] {
  const known = last?.addresses ?? [];
  const knownAddresses = (isPrevious: boolean) =>
    known.flatMap((one) => (one.isPrevious === isPrevious ? one.address : []));
  const current = reported.length > 0 ? reported : knownAddresses(false);
  const left = knownAddresses(false).filter((address) => !current.includes(address));
  // A dual-stack pod's IPv4 and IPv6 addresses are in separate EndpointSlices, which change one after the other. So
  // keep the previous addresses of each family separately. For example, losing an IPv4 address does not erase the
  // previous IPv6 address.
  const olderAddresses = knownAddresses(true).filter((old) => !left.some((address) => isIPv6(address) === isIPv6(old)));
  const listed = last?.listing === 'unlisted' ? [] : known;
  return [...new Set([...current, ...left, ...olderAddresses])].map((address) => ({
    address,
    isPrevious: !current.includes(address),
    sinceMs: listed.find((one) => one.address === address)?.sinceMs ?? nowMs,
  }));
}

function isIPv6(address: string): boolean {
  return address.includes(':');
}

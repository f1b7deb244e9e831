/**
 * Keeps the pod directory in sync with the selected pods and EndpointSlices from the API server, and records the
 * previous addresses of pods. No I/O.
 */

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/process/clock.ts';
import { type Changes, Differences } from '../../base/process/differences.ts';
import { groups } from '../../base/process/group-by.ts';
import { type DirectoryPod, PodDirectory, type PodName } from '../../core/gossip/merge/pod-directory.ts';
import type { EndpointSlice, PodAddresses } from '../../inputs/kubernetes/endpoint-watch.ts';

/** A selected pod that has not finished. */
export interface SelectedPod {
  readonly pod: PodAddresses;
  /** Undefined or empty if the pod's rings are unknown. */
  readonly rings: readonly { readonly cluster: string }[] | undefined;
}

export interface OtherRings {
  readonly directory: PodDirectory;
  /**
   * Restores previous addresses from the pod file. Call it before `take`: first with the stored result of `previous`,
   * then with the stored list of pods.
   */
  remember(pods: readonly PodAddresses[]): void;
  /** Returns the most recent addresses at which each pod is no longer listed. */
  previous(): readonly PodAddresses[];
  /**
   * Applies the changes to the selected pods, and the full list of slices. A slice object that was also passed in the
   * previous call is treated as unchanged.
   */
  take(selected: Changes<SelectedPod>, slices: readonly EndpointSlice[]): void;
}

/** The maximum number of pods that are remembered after they are no longer listed. */
export const UNLISTED_MAX = 2_000;

/** An object that lists a pod. */
type Source = SelectedPod | EndpointSlice;

interface Mention {
  readonly source: Source;
  readonly node: string | undefined;
  readonly addresses: readonly string[];
}

export function createOtherRings(clock: Clock): OtherRings {
  const directory = new PodDirectory();
  const sliceChanges = new Differences<EndpointSlice>();
  const mentions = new Map<string, readonly Mention[]>();
  /** The pods that are no longer listed, oldest first. */
  const unlisted = new Map<string, PodName>();
  return {
    directory,
    remember(pods) {
      const changed = groups(pods, idOf).map((same): DirectoryPod => {
        const [{ namespace, name }] = same;
        const told = same.flatMap(({ addresses }) => addresses);
        const addresses = addressesAfter(directory.get(same[0]), told, clock.now());
        return { namespace, name, rings: [], isSelected: false, services: [], listing: 'unlisted', addresses };
      });
      for (const pod of changed) unlisted.set(idOf(pod), pod);
      directory.apply({ changed, forgotten: [] });
    },
    previous: () =>
      [...directory.all()].flatMap(({ namespace, name, listing, addresses }) => {
        const left = addresses.filter(({ isPrevious }) => isPrevious === (listing === 'placed'));
        return left.length > 0 ? { namespace, name, addresses: left.map(({ address }) => address) } : [];
      }),
    take(selected, slices) {
      const { added, removed } = sliceChanges.take(slices);
      const touched = new Map<string, PodName>();
      const edit = (source: Source, change: (all: readonly Mention[], pod: PodAddresses) => readonly Mention[]) => {
        for (const pod of 'pods' in source ? source.pods : [source.pod]) {
          const id = idOf(pod);
          touched.set(id, pod);
          mentions.set(id, change(mentions.get(id) ?? [], pod));
        }
      };
      for (const source of [...selected.removed, ...removed])
        edit(source, (all) => all.filter((one) => one.source !== source));
      for (const source of [...selected.added, ...added])
        edit(source, (all, { addresses, node }) => all.concat({ source, addresses, node }));

      const changed = [...touched].flatMap(([id, name]) => {
        const last = directory.get(name);
        const pod = podAfter(name, last, mentions.get(id) ?? [], clock.now());
        unlisted.delete(id);
        if (pod.listing === 'unlisted') {
          mentions.delete(id);
          unlisted.set(id, pod);
        }
        return isDeepStrictEqual(pod, last) ? [] : pod;
      });
      const forgotten = [...unlisted.values()].slice(0, -UNLISTED_MAX);
      for (const pod of forgotten) unlisted.delete(idOf(pod));
      directory.apply({ changed, forgotten });
    },
  };
}

function podAfter(
  { namespace, name }: PodName,
  last: DirectoryPod | undefined,
  mentions: readonly Mention[],
  nowMs: number,
): DirectoryPod {
  if (last !== undefined && mentions.length === 0) return { ...last, listing: 'unlisted' };
  const [selected] = mentions.flatMap(({ source }) => ('pod' in source ? source : []));
  const services = mentions.flatMap(({ source }) => ('service' in source ? source.service : [])).sort();
  // Prefer the pod's own addresses, because an EndpointSlice lags behind its pods.
  const told = selected?.pod.addresses ?? mentions.flatMap(({ addresses }) => addresses);
  const node = selected?.pod.node ?? mentions[0]?.node;
  return {
    namespace,
    name,
    ...(node !== undefined && { node }),
    rings: selected?.rings?.map(({ cluster }) => cluster) ?? [],
    isSelected: selected !== undefined,
    services: services.length > 0 ? services : (last?.services ?? []),
    listing: told.length > 0 ? 'placed' : 'pending',
    addresses: addressesAfter(last, told, nowMs),
  };
}

/** Returns the pod's current and previous addresses. A pod that is listed without an address keeps its last ones. */
function addressesAfter(
  last: DirectoryPod | undefined,
  told: readonly string[],
  nowMs: number,
): DirectoryPod['addresses'] {
  const known = last?.addresses ?? [];
  const had = (isPrevious: boolean) => known.flatMap((one) => (one.isPrevious === isPrevious ? one.address : []));
  const present = told.length > 0 ? told : had(false);
  const left = had(false).filter((address) => !present.includes(address));
  // A dual-stack pod's addresses change in two separate slices, one after the other. So a previous address is only
  // replaced by one of the same family.
  const kept = had(true).filter((old) => !left.some((address) => isIPv6(address) === isIPv6(old)));
  const listed = last?.listing === 'unlisted' ? [] : known;
  return [...new Set([...present, ...left, ...kept])].map((address) => ({
    address,
    isPrevious: !present.includes(address),
    sinceMs: listed.find((one) => one.address === address)?.sinceMs ?? nowMs,
  }));
}

function idOf({ namespace, name }: PodName): string {
  return `${namespace}/${name}`;
}

function isIPv6(address: string): boolean {
  return address.includes(':');
}

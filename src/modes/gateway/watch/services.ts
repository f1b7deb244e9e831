/** Determines which Services route to the gossip port of which ring. No I/O. */

import { isDeepStrictEqual } from 'node:util';
import { Differences, LiveGroups } from '../../../base/process/differences.ts';
import { memoize } from '../../../base/process/memoize.ts';
import type { RingService } from '../../../core/policy/ring-services.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { Service, ServicePort } from '../../../inputs/kubernetes/service-watch.ts';
import type { Membership } from '../members/membership.ts';

/**
 * The maximum number of backend pods that are recorded for one Service, as targets for joins through that Service. The
 * list can be short, because a join needs only one target. It should be short, because every fence of the ring stores
 * it.
 */
export const SERVICE_PODS_MAX = 32;
/** The maximum number of ClusterIP and port pairs per ring. A ring may have a Service for each pod. */
export const RING_SERVICES_MAX = 1_024;

export interface BackendPod {
  readonly pod: Pod;
  /** Undefined if the name of one of the pod's rings is unknown. */
  readonly rings: readonly Pick<Membership, 'cluster' | 'port'>[] | undefined;
}

type ServicesByRing = ReadonlyMap<string, readonly RingService[]>;

/** Keeps the result of `findRingServices` up to date, one namespace at a time. */
export class LiveRingServices {
  readonly #changes = new Differences<Service>();
  readonly #services = new LiveGroups<Service>(({ namespace }) => namespace);
  readonly #byNamespace = new Map<string, ServicesByRing>();
  #byRing: ServicesByRing = new Map();

  /** `changedNamespaces` are the keys of `pods` that have changed since the previous call. */
  update(
    services: readonly Service[],
    pods: ReadonlyMap<string, readonly BackendPod[]>,
    changedNamespaces: ReadonlySet<string>,
  ): ServicesByRing {
    let hasChanged = false;
    for (const namespace of this.#services.apply(this.#changes.take(services)).union(changedNamespaces)) {
      const found = findRingServices(this.#services.all.get(namespace) ?? [], pods);
      if (isDeepStrictEqual(found, this.#byNamespace.get(namespace) ?? new Map())) continue;
      hasChanged = true;
      if (found.size === 0) this.#byNamespace.delete(namespace);
      else this.#byNamespace.set(namespace, found);
    }
    if (hasChanged) {
      const byRing = new Map<string, readonly RingService[]>();
      for (const [ring, some] of this.#byNamespace.values().flatMap((found) => found.entries()))
        byRing.set(ring, byRing.get(ring)?.concat(some).slice(0, RING_SERVICES_MAX) ?? some);
      this.#byRing = byRing;
    }
    return this.#byRing;
  }
}

/**
 * Returns the Services of each ring, keyed by ring name. A Service that also selects a pod of another ring belongs to
 * no ring.
 */
export function findRingServices(
  services: readonly Service[],
  byNamespace: ReadonlyMap<string, readonly BackendPod[]>,
): ServicesByRing {
  const found = new Map<string, RingService[]>();
  for (const service of services) {
    const members = byNamespace.get(service.namespace);
    const here = members && indexGossipPods(members);
    // Most Services are unrelated to gossip, so filter by target port before comparing selectors with every pod.
    for (const port of service.ports.filter(({ target }) => here?.gossipPorts.has(target))) {
      const selected = here?.pods.filter(({ pod }) => selects(service, pod)) ?? [];
      const ring = ringForServicePort(port, selected);
      if (ring === undefined) continue;
      const ofRing = found.getOrInsert(ring.cluster, []);
      ofRing.push(...entriesOf(service, port, ring.targets).slice(0, RING_SERVICES_MAX - ofRing.length));
    }
  }
  return found;
}

const indexGossipPods = memoize((members: readonly BackendPod[]) => {
  const gossipPorts = new Set<number | string>();
  for (const { pod, rings = [] } of members) {
    for (const { port } of rings) gossipPorts.add(port);
    for (const { name, port } of portsOf(pod)) if (rings.some((ring) => ring.port === port)) gossipPorts.add(name);
  }
  // The members arrive ordered by their last change. Sort them by name, because every change in order would push new
  // rules to the ring's fences.
  const pods = members.filter(({ rings = [] }) => rings.length > 0).sort((a, b) => (a.pod.name < b.pod.name ? -1 : 1));
  return { gossipPorts, pods };
});

function selects({ selector }: Service, { labels }: Pod): boolean {
  return Object.entries(selector).every(([key, value]) => labels[key] === value);
}

function portsOf({ containers }: Pod): Pod['containers'][number]['ports'] {
  return containers.flatMap(({ ports }) => ports);
}

interface ServiceTarget {
  readonly pod: Pod;
  readonly port: number;
}

/** Returns the ring that a Service port routes to, if there is exactly one. A pod has one ring per port. */
function ringForServicePort(
  { target }: ServicePort,
  selected: readonly BackendPod[],
): { readonly cluster: string; readonly targets: readonly ServiceTarget[] } | undefined {
  const reached = selected.flatMap(({ pod, rings }) => {
    const port = typeof target === 'number' ? target : portsOf(pod).find(({ name }) => name === target)?.port;
    const ring = rings?.find((one) => one.port === port);
    return ring === undefined ? [] : [{ pod, port: ring.port, cluster: ring.cluster }];
  });
  const cluster = reached[0]?.cluster;
  if (cluster === undefined || reached.some((one) => one.cluster !== cluster)) return undefined;
  const selectsOnlyThisRing = selected.every(({ rings }) => rings?.some((ring) => ring.cluster === cluster));
  return selectsOnlyThisRing ? { cluster, targets: reached } : undefined;
}

/**
 * Returns one entry for each ClusterIP that has pods in the same address family. The entry lists the ready pods. If no
 * pod is ready, it lists the running pods. If none is running, it lists all pods.
 */
function entriesOf(service: Service, { port }: ServicePort, targets: readonly ServiceTarget[]): readonly RingService[] {
  const ready = targets.filter(({ pod }) => pod.ready === true && !pod.leaving);
  const running = targets.filter(({ pod }) => pod.running && !pod.leaving);
  return service.addresses.flatMap((address) => {
    const isOfFamily = (other: string): boolean => other.includes(':') === address.includes(':');
    const pods = [ready, running, targets]
      .map((some) =>
        some.flatMap((one) => one.pod.addresses.filter(isOfFamily).map((at) => ({ address: at, port: one.port }))),
      )
      .find(({ length }) => length > 0);
    const name = `${service.namespace}/${service.name}`;
    return pods === undefined ? [] : [{ name, address, port, pods: pods.slice(0, SERVICE_PODS_MAX) }];
  });
}

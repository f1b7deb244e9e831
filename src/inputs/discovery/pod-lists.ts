/** The addresses of each ring's pods, as the Kubernetes API server lists them. */

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/process/clock.ts';
import { memoize } from '../../base/process/memoize.ts';
import type { RingService } from '../../core/policy/ring-services.ts';
import { DEFAULT_LOOKUP_TIMES, type LookupTimes } from '../config/lookup-times.ts';
import type { Pod } from '../kubernetes/pod.ts';
import { type ListedEndpoint, PortListing } from './listed-ports.ts';
import type { SourceAnswer } from './resolver.ts';

/** How long a look-up waits for the initial pod list before it fails. */
const FIRST_LIST_MS = 1_500;

/**
 * How long to wait for a sibling to get an address after it has been scheduled. The wait is limited because most
 * siblings never gossip, and a pod may stay pending forever.
 */
export const SIBLING_EXPECTED_MS = 60_000;

export interface RingMember {
  readonly pod: Pick<Pod, 'addresses'> & Partial<Pick<Pod, 'uid' | 'node'>>;
  /**
   * `siblingOf` is set for a sibling: a pod of the same release without the member label. It is a member only if it
   * listens on the gossip port. Only the gateway on the sibling's node can see whether it does.
   */
  readonly origin?: { readonly siblingOf?: unknown };
  /** The pod's gossip ports, each with the name of its ring. */
  readonly rings?: readonly { readonly cluster: string; readonly port: number }[] | undefined;
}

export interface PodLists {
  /**
   * Replaces the pods and Services of all rings. If a ring's addresses or Services have changed, its watchers are
   * notified. Do not mutate the arrays of members, because they are cached by identity. `changedRings` are the
   * keys of `byRing` that have changed since the previous call.
   */
  take(
    byRing: ReadonlyMap<string, readonly RingMember[]>,
    services?: ReadonlyMap<string, readonly RingService[]>,
    changedRings?: ReadonlySet<string>,
  ): void;
  /** Sets a one-line reason why the API server cannot be watched. Undefined clears it. */
  setProblem(why: string | undefined): void;
  of(ring: string): PodList;
}

export interface PodList {
  watch(onChange: () => void): WatchedPods;
}

export interface WatchedPods {
  /**
   * Returns the addresses of the ring's pods. Rejects if the initial pod list has not arrived from the API server. If
   * `atOnce` is set, does not wait for pods that have no address yet.
   */
  lookup(signal: AbortSignal, atOnce: boolean, times?: LookupTimes): Promise<SourceAnswer>;
  /** For `admit.pods`: returns the pods of the ring's release that have these addresses (ReleasePods). */
  releasePodsAt?(addresses: ReadonlySet<string>): readonly Pod[];
  stop(): void;
}

interface RingPods extends Pick<SourceAnswer, 'addresses' | 'optional'> {
  readonly hosts: NonNullable<SourceAnswer['hosts']>;
  /** For each sibling that has no address yet, by UID: the deadline for getting one (SIBLING_EXPECTED_MS). */
  readonly expected?: ReadonlyMap<string | undefined, number>;
  /** Undefined if all pods gossip on the same port. */
  readonly ports?: PortListing | undefined;
  /** When to stop waiting for pods that have no address yet. */
  readonly expectsUntilMs: number;
  /** The Services that route to the ring's pods. The array object stays the same until the Services change. */
  readonly services?: readonly RingService[] | undefined;
}

const NO_PODS: RingPods = { addresses: [], hosts: [], expectsUntilMs: 0 };

export function createPodLists(clock: Clock): PodLists {
  /** The pods of each ring. Undefined until the first `take`. */
  let rings: Map<string, RingPods> | undefined;
  let lastServices: ReadonlyMap<string, readonly RingService[]> | undefined;
  let failure: { readonly problem: string; readonly asOfMs: number } | undefined;
  /** Callbacks of pending look-ups, run after each change. */
  const waiting = new Set<() => void>();
  const watchers = new Set<{ readonly ring: string; onChange(): void }>();
  const podsOf = (ring: string) => rings?.get(ring) ?? NO_PODS;

  const lookUp = async (
    ring: string,
    signal: AbortSignal,
    atOnce: boolean,
    times = DEFAULT_LOOKUP_TIMES,
  ): Promise<SourceAnswer> => {
    const isExpecting = () => clock.now() < podsOf(ring).expectsUntilMs;
    const canAnswer = () => failure !== undefined || (rings !== undefined && (atOnce || !isExpecting()));
    const waitMs = rings === undefined ? FIRST_LIST_MS : times.podAddressMs;
    if (!canAnswer()) await waitUntil(canAnswer, waitMs, waiting, clock, signal);
    if (rings === undefined) throw new Error(failure?.problem ?? 'the API server has not listed the pods yet');
    const { addresses, hosts, optional, ports, services } = podsOf(ring);
    return {
      addresses,
      hosts,
      isExact: true,
      ...(optional && { optional }),
      ...(ports && { ports }),
      ...(services && { services }),
      ...failure,
    };
  };

  return {
    take(byRing, services, changedRings) {
      const before = new Map(watchers.values().map(({ ring }) => [ring, podsOf(ring)]));
      const current = rings ?? new Map<string, RingPods>();
      rings = current;
      const isPartial = changedRings !== undefined && services === lastServices;
      lastServices = services;
      for (const ring of isPartial ? changedRings : new Set([...current.keys(), ...byRing.keys()])) {
        const members = byRing.get(ring);
        if (members === undefined) current.delete(ring);
        else current.set(ring, ringPodsOf(ring, members, services?.get(ring), podsOf(ring), clock.now()));
      }
      for (const check of waiting) check();
      const changed = new Set([...before].flatMap(([ring, old]) => (differ(podsOf(ring), old) ? ring : [])));
      for (const { ring, onChange } of watchers) if (changed.has(ring)) onChange();
    },
    setProblem(problem) {
      failure = problem === undefined ? undefined : { problem, asOfMs: failure?.asOfMs ?? clock.now() };
      for (const check of waiting) check();
      for (const { onChange } of watchers) onChange();
    },
    of: (ring) => ({
      watch(onChange) {
        const watcher = { ring, onChange };
        watchers.add(watcher);
        return { lookup: (...question) => lookUp(ring, ...question), stop: () => void watchers.delete(watcher) };
      },
    }),
  };
}

function ringPodsOf(
  ring: string,
  members: readonly RingMember[],
  services: RingPods['services'],
  old: RingPods,
  nowMs: number,
): RingPods {
  const expected = new Map<string | undefined, number>();
  const untilMs = ({ pod: { uid, node }, origin }: RingMember): number => {
    if (origin?.siblingOf === undefined) return Number.POSITIVE_INFINITY;
    if (node !== undefined) expected.set(uid, old.expected?.get(uid) ?? nowMs + SIBLING_EXPECTED_MS);
    return expected.get(uid) ?? 0;
  };
  const { unplaced, ...list } = listOf(members);
  return {
    ...list,
    expected,
    ports: old.addresses === list.addresses ? old.ports : portsOf(ring, members),
    expectsUntilMs: Math.max(0, ...unplaced.map(untilMs)),
    services: isDeepStrictEqual(old.services, services) ? old.services : services,
  };
}

function differ(a: RingPods, b: RingPods): boolean {
  if (a === b) return false;
  return (
    a.addresses.join() !== b.addresses.join() ||
    a.optional?.join() !== b.optional?.join() ||
    a.ports !== b.ports ||
    a.services !== b.services
  );
}

function portsOf(ring: string, members: readonly RingMember[]): PortListing | undefined {
  const endpoints: ListedEndpoint[] = [];
  for (const { pod, rings = [] } of members) {
    for (const { cluster, port } of rings) {
      if (cluster === ring) for (const address of pod.addresses) endpoints.push({ address, port });
    }
  }
  return endpoints.every(({ port }) => port === endpoints[0]?.port) ? undefined : new PortListing(endpoints);
}

const listOf = memoize((members: readonly RingMember[]) => {
  const hosts = members.map(({ pod }) => pod.addresses);
  const required = new Set(
    members.flatMap(({ pod, origin }) => (origin?.siblingOf === undefined ? pod.addresses : [])),
  );
  const addresses = [...new Set(hosts.flat())].sort();
  const optional = addresses.filter((address) => !required.has(address));
  const unplaced = members.filter(({ pod }) => pod.addresses.length === 0);
  return {
    addresses,
    hosts: hosts.filter(({ length }) => length > 1),
    ...(optional.length > 0 && { optional }),
    unplaced,
  };
});

/** Resolves when `isDone` returns true, `waitMs` has elapsed, or `signal` is aborted. */
function waitUntil(
  isDone: () => boolean,
  waitMs: number,
  waiting: Set<() => void>,
  clock: Clock,
  signal: AbortSignal,
): Promise<void> {
  return new Promise((resolve) => {
    const check = () => {
      if (isDone()) end();
    };
    const end = () => {
      waiting.delete(check);
      signal.removeEventListener('abort', end);
      cancel();
      resolve();
    };
    const cancel = clock.after(waitMs, end);
    waiting.add(check);
    signal.addEventListener('abort', end);
  });
}

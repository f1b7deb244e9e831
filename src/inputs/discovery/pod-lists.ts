/** The addresses of each ring's pods, as the Kubernetes API server lists them. */

import { isDeepStrictEqual } from 'node:util';
import type { Clock } from '../../base/process/clock.ts';
import { memoize } from '../../base/process/memoize.ts';
import type { RingService } from '../../core/policy/ring-services.ts';
import { DEFAULT_LOOKUP_TIMES, type LookupTimes } from '../config/lookup-times.ts';
import type { Pod } from '../kubernetes/pod.ts';
import type { SourceAnswer } from './resolver.ts';

/** How long a look-up waits for the first list of pods before it fails, ms. */
const FIRST_LIST_MS = 1_500;

/** How long a sibling on a node is expected to get an address, ms. Most siblings never gossip, and one may stay pending for good. */
export const SIBLING_EXPECTED_MS = 60_000;

export interface RingMember {
  readonly pod: Pick<Pod, 'addresses'> & Partial<Pick<Pod, 'uid' | 'node'>>;
  /** A sibling is a member only if it listens, which only its own node can see. */
  readonly origin?: { readonly siblingOf?: unknown };
}

export interface PodLists {
  /** Replaces all pods, and the Services of each ring. Tells the watchers of the rings whose addresses or Services changed. A list that was given before has not changed. */
  take(
    byRing: ReadonlyMap<string, readonly RingMember[]>,
    services?: ReadonlyMap<string, readonly RingService[]>,
  ): void;
  /** Sets why the API server cannot be watched, in one line. Undefined means that it can. */
  setProblem(why: string | undefined): void;
  of(ring: string): PodList;
}

/** The pods of one ring. */
export interface PodList {
  watch(onChange: () => void): WatchedPods;
}

export interface WatchedPods {
  /** Rejects until the API server has listed the pods once. With `atOnce` it does not wait for a pod that has no address yet. */
  lookup(signal: AbortSignal, atOnce: boolean, times?: LookupTimes): Promise<SourceAnswer>;
  stop(): void;
}

interface RingPods {
  readonly addresses: readonly string[];
  /** The addresses of each pod that has several. */
  readonly hosts: readonly (readonly string[])[];
  /** As in SourceAnswer. */
  readonly optional?: readonly string[];
  /** Until when a pod that has no address yet is expected to get one, ms. */
  readonly expectsUntilMs: number;
  /** The same array until the Services change. */
  readonly services?: readonly RingService[] | undefined;
}

const NO_PODS: RingPods = { addresses: [], hosts: [], expectsUntilMs: 0 };

export function createPodLists(clock: Clock): PodLists {
  /** Undefined until the first `take`. */
  let rings: ReadonlyMap<string, RingPods> | undefined;
  let failure: { readonly problem: string; readonly asOfMs: number } | undefined;
  /** Until when each sibling without an address is expected, by uid. */
  let expected: ReadonlyMap<string | undefined, number> = new Map();
  /** Called after each change, for the look-ups that wait. */
  const waiting = new Set<() => void>();
  const watchers = new Set<{ readonly ring: string; onChange(): void }>();
  const podsOf = (ring: string, all = rings) => all?.get(ring) ?? NO_PODS;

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
    const { addresses, hosts, optional, services } = podsOf(ring);
    return {
      addresses,
      hosts,
      isExact: true,
      ...(optional && { optional }),
      ...(services && { services }),
      ...failure,
    };
  };

  return {
    take(byRing, services) {
      const before = rings ?? new Map<string, RingPods>();
      const servicesOf = (ring: string): RingPods['services'] => {
        const [old, now] = [podsOf(ring, before).services, services?.get(ring)];
        return isDeepStrictEqual(old, now) ? old : now;
      };
      const stillExpected = new Map<string | undefined, number>();
      const untilMs = ({ pod: { uid, node }, origin }: RingMember): number => {
        if (origin?.siblingOf === undefined) return Number.POSITIVE_INFINITY;
        if (node !== undefined) stillExpected.set(uid, expected.get(uid) ?? clock.now() + SIBLING_EXPECTED_MS);
        return stillExpected.get(uid) ?? 0;
      };
      rings = new Map(
        [...byRing].map(([ring, members]) => {
          const { unplaced, ...list } = listOf(members);
          return [ring, { ...list, expectsUntilMs: Math.max(0, ...unplaced.map(untilMs)), services: servicesOf(ring) }];
        }),
      );
      expected = stillExpected;
      for (const check of waiting) check();
      const watched = new Set([...watchers].map(({ ring }) => ring));
      const changed = new Set([...watched].filter((ring) => differ(podsOf(ring), podsOf(ring, before))));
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

function differ(a: RingPods, b: RingPods): boolean {
  return (
    a.addresses.join() !== b.addresses.join() || a.optional?.join() !== b.optional?.join() || a.services !== b.services
  );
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

/** Resolves once `isDone`, after `waitMs`, or with `signal`. */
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

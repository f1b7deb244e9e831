/**
 * The addresses of each ring's members, as the API server tells them, in the form of answers to look-ups: fences admit by them as they do by DNS
 * (admission.ts).
 */

import { isDeepStrictEqual } from 'node:util';
import type { Pod } from '../kubernetes/pod.ts';
import { ringOfPods } from '../policy/ring-pods.ts';
import type { RingService } from '../policy/ring-services.ts';
import type { Clock } from '../process/clock.ts';
import type { Lookup } from './lookup.ts';

/** How long an answer waits for the first list of pods, or for a member whose address the API server does not know yet, ms: less than a frame of an unknown peer waits. */
const EXPECT_MS = 1_500;

export interface RingMember {
  readonly pod: Pick<Pod, 'addresses'>;
  /** Undefined where they are not known. */
  readonly rings: readonly { readonly cluster: string }[] | undefined;
}

export interface Rings {
  /** Takes all members of now, and the Services of each ring. Returns the rings whose addresses or Services changed. */
  take(members: Iterable<RingMember>, services?: ReadonlyMap<string, readonly RingService[]>): readonly string[];
  /** Why nothing new is learned of them, in one line; undefined: all is well. */
  setProblem(why: string | undefined): void;
  /** Looks up names that `podsOf` gives. */
  readonly lookup: Lookup;
}

interface Ring {
  readonly addresses: readonly string[];
  /** Those of each member that has several. */
  readonly hosts: readonly (readonly string[])[];
  /** A member has no address yet. */
  readonly isExpecting: boolean;
  /** The same array until they change. */
  readonly services?: readonly RingService[] | undefined;
}

const NO_RING: Ring = { addresses: [], hosts: [], isExpecting: false };

export function createRings(clock: Clock): Rings {
  /** Undefined until the first `take`. */
  let rings: ReadonlyMap<string, Ring> | undefined;
  let failure: { readonly problem: string; readonly asOfMs: number } | undefined;
  /** Called after each change, for the look-ups that wait. */
  const waiting = new Set<() => void>();
  const ringOf = (cluster: string, all = rings) => all?.get(cluster) ?? NO_RING;
  return {
    take(members, services) {
      const before = rings ?? new Map<string, Ring>();
      const servicesOf = (cluster: string): Ring['services'] => {
        const [old, now] = [ringOf(cluster, before).services, services?.get(cluster)];
        return isDeepStrictEqual(old, now) ? old : now;
      };
      rings = new Map(
        [...collect(members)].map(([cluster, found]) => [cluster, { ...toRing(found), services: servicesOf(cluster) }]),
      );
      for (const check of waiting) check();
      return [...new Set([...before.keys(), ...rings.keys()])]
        .sort()
        .filter((cluster) => differ(ringOf(cluster), ringOf(cluster, before)));
    },
    setProblem(problem) {
      failure = problem === undefined ? undefined : { problem, asOfMs: failure?.asOfMs ?? clock.now() };
      for (const check of waiting) check();
    },
    async lookup(name, signal, atOnce = false) {
      const cluster = ringOfPods(name) ?? '';
      const canAnswer = () =>
        failure !== undefined || (rings !== undefined && (atOnce || !ringOf(cluster).isExpecting));
      if (!canAnswer()) await waitUntil(canAnswer, waiting, clock, signal);
      if (rings === undefined)
        throw new Error(failure?.problem ?? 'the API server has not told yet which pods there are');
      const { addresses, hosts, services } = ringOf(cluster);
      return { addresses, hosts, isExact: true, ...(services && { services }), ...failure };
    },
  };
}

function differ(a: Ring, b: Ring): boolean {
  return a.addresses.join() !== b.addresses.join() || a.services !== b.services;
}

function toRing({ hosts, isExpecting }: Found): Ring {
  return { addresses: [...new Set(hosts.flat())].sort(), hosts: hosts.filter(({ length }) => length > 1), isExpecting };
}

interface Found {
  /** The addresses of each member. */
  readonly hosts: (readonly string[])[];
  isExpecting: boolean;
}

function collect(members: Iterable<RingMember>): ReadonlyMap<string, Found> {
  const found = new Map<string, Found>();
  for (const { pod, rings } of members) {
    for (const { cluster } of rings ?? []) {
      const ring = found.get(cluster) ?? { hosts: [], isExpecting: false };
      found.set(cluster, ring);
      if (pod.addresses.length > 0) ring.hosts.push(pod.addresses);
      else ring.isExpecting = true;
    }
  }
  return found;
}

/** Resolves once `isDone`, after EXPECT_MS, or with `signal`. */
function waitUntil(isDone: () => boolean, waiting: Set<() => void>, clock: Clock, signal: AbortSignal): Promise<void> {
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
    const cancel = clock.after(EXPECT_MS, end);
    waiting.add(check);
    signal.addEventListener('abort', end);
  });
}

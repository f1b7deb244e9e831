/**
 * Decides whether a ring is new. A new ring can filter from its first packet, because it has no member to lose. A ring
 * that has run without fences may have members that the gateways do not know, so it must pass the safety checks.
 * No I/O.
 */
import type { RingAge } from '../../../control/adoption/start/first-stage.ts';
import { meshOf } from '../../../inputs/kubernetes/mesh.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import type { PodOrigin, PodPlan } from '../plan.ts';

/** How many rings with outside members a gateway remembers. The oldest are forgotten first. */
const REMEMBERED_MAX = 2_000;

/** The leader records a new ring within seconds. One with older pods was renamed, or selected late. */
const YOUNG_MS = 10 * 60_000;

interface PlannedPod {
  readonly pod: Pod;
  readonly origin?: PodOrigin | undefined;
  readonly plan: Pick<PodPlan, 'fences'>;
}

/** Returns the ring's age after a change of its pods. `before` is undefined if the gateway has just found the ring. */
export function ringAgeOf(members: readonly PlannedPod[], before: RingAge | undefined, wallMs: number): RingAge {
  // A sibling, such as a cache, may run before the first member exists. Until then, it has nobody to gossip with.
  const running = members.filter(({ pod, origin }) => pod.running && origin?.siblingOf === undefined);
  if (running.length === 0) return before === 'old' ? 'old' : 'new';
  // A service mesh may intercept the gossip port.
  if (running.some(({ pod, plan }) => plan.fences.length === 0 || meshOf(pod.mesh) !== undefined)) return 'old';
  if (before !== undefined) return before;
  const hasJustWaited = ({ pod }: PlannedPod): boolean =>
    pod.awaitsFence === true && wallMs - Date.parse(pod.createdAt ?? '') <= YOUNG_MS;
  return running.every(hasJustWaited) ? 'presumably_new' : 'old';
}

/**
 * Returns the names of the rings that may have outside members. `current` has the answer for each GossipRing that has
 * recorded a stage. A name outlives its GossipRing, so that the ring is not taken for new when its pods return.
 */
export function rememberOutsideMembers(before: readonly string[], current: ReadonlyMap<string, boolean>): string[] {
  const deleted = before.filter((name) => !current.has(name)).slice(-REMEMBERED_MAX);
  return [...deleted, ...[...current.keys()].filter((name) => current.get(name))];
}

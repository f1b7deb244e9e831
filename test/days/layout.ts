/** Which component of a chart each pod of a ring is. Only `traces` has components: those of tempo-distributed. Pure. */
import { type Component, TEMPO } from '../lab/chart-shapes.ts';
import type { RingName } from './draw.ts';

/**
 * The pods that gossip, by their number. The partition's owner is the last to go in a scale-down, because a partition that is left without an owner is a
 * problem that the ring rightly reports.
 */
const TEMPO_MEMBERS = ['live-store', 'ingester', 'ingester', 'querier'];
/** The query-frontend never gossips. Its number is above those that a ring is scaled to, and puts it on node 2. */
const TEMPO_IDLE = 5;
const PLAIN_FIRST_SIZE = 3;

const isTempo = (ring: RingName): boolean => ring === 'traces';

export const firstSizeOf = (ring: RingName): number => (isTempo(ring) ? TEMPO_MEMBERS.length : PLAIN_FIRST_SIZE);

/** The numbers of the pods that run beside the members. A ring's size does not count them. */
export const idlePodsOf = (ring: RingName): readonly number[] => (isTempo(ring) ? [TEMPO_IDLE] : []);

/** Undefined in a ring whose pods are all alike. */
export function componentOf(ring: RingName, index: number): Component | undefined {
  if (!isTempo(ring)) return undefined;
  const name = index === TEMPO_IDLE ? 'query-frontend' : TEMPO_MEMBERS[index];
  const component = TEMPO.components.find((one) => one.name === name);
  if (component === undefined) throw new Error(`${ring} has no pod ${index}`);
  return component;
}

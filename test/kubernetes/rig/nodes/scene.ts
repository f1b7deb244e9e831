/** What must hold in every scene on real nodes, by the words of the members themselves. */
import type { Test } from 'tap';
import { type Cluster, type NodeNumber, PATIENCE_MS, problemsAfterWaiting, waitUntil } from './cluster.ts';
import {
  applyRing,
  componentOf,
  isOfRing,
  memberLogs,
  memberPods,
  type Placement,
  RINGS,
  type Ring,
  type View,
  viewOf,
} from './rings.ts';

/** A dskit member writes its heartbeat every 2 s. One that is older than this does not arrive any more. */
const HEARTBEAT_MAX_AGE_S = 30;

export interface Expected {
  /** How many pods each ring has at the end, unless it has the shape of a chart. */
  readonly size: number;
  /** By default RINGS. */
  readonly rings?: readonly Ring[];
  /** How soon after the act the rings must be whole. */
  readonly withinMs?: number;
  /** Pods of these nodes have run without a fence. Serf lists whom it met then as failed, for a day, and nothing can take that out. */
  readonly rebooted?: ReadonlySet<NodeNumber>;
  /** Whether to print nothing while no member is suspected. */
  readonly isQuiet?: boolean;
}

/** Starts all rings without any fence, and waits until they are whole. */
export async function startRings(cluster: Cluster, size: number, placement?: Placement, rings = RINGS): Promise<void> {
  // One pod comes first, because pods that start together may each find only themselves.
  for (const replicas of [1, size]) {
    await resizeRings(cluster, replicas, placement, rings);
    await waitUntil('the rings are whole', async () => (await survey(cluster, replicas, undefined, rings)).problems);
  }
}

export async function resizeRings(cluster: Cluster, size: number, placement?: Placement, rings = RINGS): Promise<void> {
  await Promise.all(rings.map((ring) => applyRing(cluster, ring, size, placement)));
}

/**
 * Runs `act`, and asserts that every ring becomes whole, that no fenced ring knows anybody foreign, and that no member that still runs was given up
 * meanwhile. Suspicions are only printed, beside those of the control rings: a busy machine causes them too. Resolves with the members' log lines.
 */
export async function scene(
  t: Test,
  cluster: Cluster,
  { size, rings = RINGS, withinMs = PATIENCE_MS, rebooted, isQuiet }: Expected,
  act: () => Promise<void>,
): Promise<readonly string[]> {
  const before = memberLogs(cluster);
  await act();
  const actedMs = Date.now();
  let views: readonly View[] = [];
  const problems = await problemsAfterWaiting(async () => {
    const found = await survey(cluster, size, rebooted, rings);
    views = found.views;
    return found.problems;
  }, withinMs);
  const seconds = Math.round((Date.now() - actedMs) / 1_000);
  t.strictSame(problems, [], `every ring is whole, and the fenced ones have nothing foreign (after ${seconds} s)`);

  const lines = [...memberLogs(cluster)].flatMap(([file, all]) => all.slice(before.get(file)?.length ?? 0));
  const suspicions = rings.map((ring) => {
    const living = new Set(views.map(({ name }) => name).filter((name) => isOfRing(ring, name)));
    const about = (pattern: RegExp) =>
      lines.filter((line) => isOfRing(ring, line) && living.has(pattern.exec(line)?.[1] ?? ''));
    const givenUp = about(/(?:Marking|EventMemberFailed:) (\S+)/);
    // The control rings tell whether the machine or the product is to blame for a failure. They are not what is tested.
    if (ring.isFenced) t.strictSame(givenUp, [], `no member of ${ring.name} is given up`);
    return `${ring.name} ${about(/Suspect (\S+) has failed/).length}${givenUp.length > 0 ? ' (and members were given up)' : ''}`;
  });
  if (!isQuiet || suspicions.some((one) => !one.endsWith(' 0')))
    t.comment(`NOTE: ${t.name}: suspicions in ${suspicions.join(', ')}`);
  return lines;
}

async function survey(
  cluster: Cluster,
  size: number,
  rebooted?: Expected['rebooted'],
  rings = RINGS,
): Promise<{ views: View[]; problems: string[] }> {
  const pods = await memberPods(cluster);
  const result = { views: [] as View[], problems: [] as string[] };
  for (const ring of rings) {
    const own = pods.filter(({ name }) => isOfRing(ring, name));
    const expected = ring.shape?.components.reduce((sum, { replicas }) => sum + replicas, 0) ?? size;
    if (own.length !== expected) {
      result.problems.push(`${ring.name} has ${own.length} ready pods, not ${expected}`);
      continue;
    }
    const isIdle = ({ name, alive }: View) => componentOf(ring, name)?.role === 'idle' && alive.length === 0;
    const views = (await Promise.all(own.map((pod) => viewOf(cluster, ring, pod)))).filter((view) => !isIdle(view));
    result.views.push(...views);
    const mayListFailed = ({ pod }: View) => ring.app === 'serf' && rebooted?.has(pod.node) === true;
    const judged = views.map((view) => (mayListFailed(view) ? { ...view, known: view.alive } : view));
    result.problems.push(...judged.flatMap((view) => problemsOf(ring, view, views)));
  }
  return result;
}

function problemsOf(ring: Ring, { pod, alive, known, heartbeats }: View, all: readonly View[]): readonly string[] {
  const isStale = (instance: string) => Date.now() / 1_000 - (heartbeats?.[instance] ?? 0) > HEARTBEAT_MAX_AGE_S;
  const ingesters = all.filter(({ name }) => (componentOf(ring, name)?.role ?? 'ingester') === 'ingester');
  const findings = {
    'lacks the members': all.map(({ name }) => name).filter((name) => !alive.includes(name)),
    'has no fresh heartbeat of':
      ring.app === 'dskit' ? ingesters.map((view) => `${view.pod.name}${ring.suffix ?? ''}`).filter(isStale) : [],
    'knows the foreigners': ring.isFenced ? known.filter((name) => !isOfRing(ring, name)) : [],
  };
  return Object.entries(findings).flatMap(([what, names]) =>
    names.length === 0 ? [] : `${pod.name} on node ${pod.node} ${what} ${names.join(', ')}`,
  );
}

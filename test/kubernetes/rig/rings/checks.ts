/** What must be true of a cluster's rings and gateways, by the words of the members and of the status. */
import type { Test } from 'tap';
import type { Status } from '../../../../src/control/api/status.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { eventually } from '../../../interop/peers.ts';
import { PATIENCE_MS } from '../../../lab/process.ts';
import { isStarvedDuring } from '../../../lab/starvation.ts';
import { sleep, until } from '../../../netns/transparent-kit.ts';
import type { Cluster, Node, Pod } from './cluster.ts';

export const RELEASES = ['red', 'blue'] as const;
/** A status costs the gateway more than the gossip of a second. */
const STATUS_POLL_MS = 500;

export const statusOf = ({ gateway }: Node) => gateway.get('/api/v1/status') as Promise<Status>;

export async function untilStatus(node: Node, what: string, holds: (status: Status) => boolean): Promise<void> {
  await eventually(`${what} on ${node.host.name}`, 2 * PATIENCE_MS, async () => {
    const status = await statusOf(node);
    if (holds(status)) return undefined;
    await sleep(STATUS_POLL_MS);
    return JSON.stringify(status.gateway);
  });
}

/** Waits until every pod has a fence at `stage`. */
export async function reachStage(cluster: Cluster, stage: Stage): Promise<void> {
  for (const node of cluster.nodes) {
    const wanted = cluster.pods().flatMap((pod) => (pod.node === node ? stage : []));
    await untilStatus(node, stage, ({ fences }) => `${fences.map((fence) => fence.stage)}` === `${wanted}`);
  }
}

let published = 0;

/** Every member has all of its ring, gets its news, and has never heard of anybody else. */
export async function assertWholeAndApart(t: Test, cluster: Cluster): Promise<void> {
  const each = RELEASES.map(async (release) => {
    const ring = cluster.pods(release);
    for (const { host, app } of ring) {
      await eventually(`${host.name} has its ring`, PATIENCE_MS, async () => {
        const alive = await app.alive();
        return ring.every((pod) => alive.includes(pod.host.name)) ? undefined : `it has ${alive}`;
      });
    }
    const news = `news-${++published}`;
    await ring.at(-1)?.app.publish(news);
    for (const { host, app } of ring) await until(`${host.name} gets news`, () => app.hasHeard(news));
    const known = await Promise.all(ring.map(({ app }) => app.known()));
    t.strictSame(
      known.flat().filter((name) => !name.startsWith(release)),
      [],
      `${release} is whole, and has no outsider`,
    );
  });
  await Promise.all(each);
}

/**
 * Asserts that no member that outlives `act` is given up meanwhile. Suspicions are only reported: a busy machine causes them too, and the member
 * refutes them. Where the machine starved a gateway, the rings only have to be whole again afterwards.
 */
export async function losingNobody(t: Test, cluster: Cluster, act: () => Promise<void>): Promise<void> {
  const marks = new Map<Pod, number>(cluster.pods().map((pod) => [pod, pod.app.process.mark()]));
  const isStarved = await isStarvedDuring(() => cluster.nodes.flatMap(({ gateway }) => gateway.pids()), act);
  await assertWholeAndApart(t, cluster);
  const pods = cluster.pods();
  const names = pods.map(({ host }) => host.name).join('|');
  const lines = pods.flatMap((pod) => pod.app.process.lines(marks.get(pod)).map((line) => `${pod.host.name}: ${line}`));
  const matching = (pattern: string) => lines.filter((line) => RegExp(pattern).test(line));
  const lost = matching(`Marking (${names}) as failed`);
  if (isStarved && lost.length > 0) t.comment(`NOT JUDGED, because a gateway got no CPU:\n${lost.join('\n')}`);
  else t.strictSame(lost, [], 'nobody is given up');
  const suspicions = matching(`Suspect (${names}) has failed`);
  t.comment([`${isStarved ? 'starved, ' : ''}${suspicions.length} suspicions`, ...suspicions].join('\n'));
}

/** An unfenced, unlabelled dskit ring on node 1, which keeps trying to join another ring's pods. */
import { type Cluster, type Pod, sleep, waitUntil } from './cluster.ts';
import { isOfRing, memberPods, NAMESPACE, podTemplateOf, type Ring, viewOf } from './rings.ts';

const FOREIGN: Ring = { name: 'foreign', app: 'dskit', isFenced: false };
const POD_NAME = `${FOREIGN.name}-0`;
/** dskit dials one address at a time, so the timeout for dead addresses must be short. */
const FLAGS = '-memberlist.rejoin-interval=1s -memberlist.stream-timeout=300ms';
const POLL_MS = 1_000;

/**
 * The foreign member dials `remembered` and every pod of `target` in a loop. It dials itself too, because dskit
 * starts to rejoin only after a first join has succeeded.
 */
export async function startForeignRing(cluster: Cluster, target: Ring, remembered: readonly string[]): Promise<Pod> {
  const { metadata, spec } = podTemplateOf(FOREIGN, { joins: target.name, node: 1 });
  const containers = spec.containers.map((container) => ({
    ...container,
    command: [...container.command, '$(POD_IP)', ...remembered],
    env: container.env.map((variable) =>
      variable.name === 'INGESTER_FLAGS' ? { ...variable, value: FLAGS } : variable,
    ),
  }));
  await cluster.apply([
    {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { ...metadata, name: POD_NAME, namespace: NAMESPACE },
      spec: { ...spec, containers },
    },
  ]);
  const find = async () => (await memberPods(cluster)).find(({ name }) => name === POD_NAME) as Pod;
  await waitUntil('the foreign member responds', async () => {
    await viewOf(cluster, FOREIGN, await find());
    return [];
  });
  return find();
}

/** Runs `act`. Resolves with the members and instances of `target` that the foreign member has listed meanwhile. */
export async function leakedDuring(
  cluster: Cluster,
  foreign: Pod,
  target: Ring,
  act: () => Promise<unknown>,
): Promise<readonly string[]> {
  const known = new Set<string>();
  const read = async () => {
    for (const name of (await viewOf(cluster, FOREIGN, foreign)).known) known.add(name);
  };
  let isActing = true;
  const watch = async () => {
    // A busy machine may delay a response. Only the last read must succeed.
    while (isActing) await Promise.allSettled([read(), sleep(POLL_MS)]);
  };
  const stopWatching = () => {
    isActing = false;
  };
  await Promise.all([watch(), act().finally(stopWatching)]);
  await read();
  return [...known].filter((name) => isOfRing(target, name));
}

/**
 * Short-lived and force-deleted pods hand their addresses to foreign members and to new pods of the same ring, on real
 * nodes. Serf's ring is at `accept`, where the address alone decides. dskit's ring is at `enforce`, and its foreign
 * members send the ring's cluster label. Set COMMIT to test another commit's gateways.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import {
  type Cluster,
  type NodeNumber,
  type Pod,
  sleep,
  startCluster,
  waitUntil,
} from '../kubernetes/rig/nodes/cluster.ts';
import { createNamespace, install, loadVersion, MANUAL, QUICK_CLIMB } from '../kubernetes/rig/nodes/gateways.ts';
import { ringName, setSpec, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import {
  FENCED,
  heirOf,
  isOfRing,
  memberLogs,
  memberPods,
  NAMESPACE,
  type Placement,
  podTemplateOf,
  prepareRings,
  type Ring,
  viewOf,
} from '../kubernetes/rig/nodes/rings.ts';
import { scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';

const SIZE = 3;
/** For each of the two rings, and each kind of next owner. Four handovers cover both fates on both nodes. */
const HANDOVERS = Number(process.env['HANDOVERS'] ?? 4);
/** Long enough for the app to send its join, and too short for the kubelet to report the address. */
const SHORT_LIFE_MS = 300;
/** Longer than a fence buffers an unknown peer's join, and than serf waits before it retries. */
const FOREIGN_LIFE_MS = 5_000;
const POLL_MS = 50;
const POLLS_MAX = 2_000;

type Fate = 'short-lived' | 'force-deleted';

interface Handover {
  readonly ring: Ring;
  readonly fate: Fate;
  readonly node: NodeNumber;
  /** Unique in the test. It is the last byte of the address, and the number in the pods' names. */
  readonly id: number;
}

t.test('reused addresses', { skip: requireNodes() }, async (t) => {
  const cluster = await startCluster(t);
  await prepareRings(cluster);
  const version = await loadVersion(t, cluster, process.env['COMMIT']);
  await startRings(cluster, SIZE);
  await createNamespace(cluster);
  await install(cluster, version, MANUAL, ...QUICK_CLIMB);
  for (const ring of FENCED) {
    await waitFor(cluster, ring, 'jsonpath={.status.stage}');
    await setSpec(cluster, ring, { stage: ring.app === 'serf' ? 'accept' : 'enforce' });
  }
  for (const ring of FENCED) await waitFor(cluster, ring, 'condition=Ready');
  await waitFor(cluster, FENCED[1] as Ring, 'jsonpath={.status.needsListing}=true');

  let nextId = 100;
  for (const [nextOwner, handOver] of Object.entries({ 'a new pod': toOwnPod, 'a foreign member': toForeignMember })) {
    await t.test(`${nextOwner} gets the address`, async (t) => {
      const gapsMs: number[] = [];
      await scene(t, cluster, { size: SIZE }, async () => {
        for (let round = 0; round < HANDOVERS && t.passing(); round++) {
          // The rings use different nodes, because only one address per node can be chosen at a time.
          const handovers = FENCED.map((ring, i) => ({
            ring,
            fate: round % 2 === 0 ? ('short-lived' as const) : ('force-deleted' as const),
            node: (1 + ((i + Math.floor(round / 2)) % 2)) as NodeNumber,
            id: nextId++,
          }));
          gapsMs.push(...(await Promise.all(handovers.map((handover) => handOver(t, cluster, handover)))));
        }
      });
      const range = [Math.min(...gapsMs), Math.max(...gapsMs)].map((ms) => (ms / 1_000).toFixed(1)).join(' to ');
      t.comment(`NOTE: ${nextOwner} started ${range} s after the deletion, in ${gapsMs.length} handovers`);
    });
  }
});

/** Resolves with the time between the deletion and the start of the next owner, as does `toOwnPod`. */
async function toForeignMember(t: Test, cluster: Cluster, handover: Handover): Promise<number> {
  const { ring, fate, id } = handover;
  const deletedMs = await runAndDelete(cluster, handover);
  const foreignRing = heirOf(ring);
  const placement = { joins: ring.name, label: ring.app === 'dskit' ? ringName(ring) : '' };
  const name = await startPod(cluster, handover, foreignRing, `${id}`, placement);
  const gapMs = Date.now() - deletedMs;
  await sleep(FOREIGN_LIFE_MS);
  const pod = await untilListed(cluster, name);
  const { known } = await viewOf(cluster, foreignRing, pod);
  const met = known.filter((one) => isOfRing(ring, one));
  t.strictSame([pod.address, met], [addressOf(handover), []], `${name} stays out after a ${fate} pod`);
  await forceDelete(cluster, name);
  return gapMs;
}

async function toOwnPod(t: Test, cluster: Cluster, handover: Handover): Promise<number> {
  const { ring, fate, id } = handover;
  const deletedMs = await runAndDelete(cluster, handover);
  const name = await startPod(cluster, handover, ring, `${id}-next`);
  const gapMs = Date.now() - deletedMs;
  const { address } = await untilJoined(cluster, ring, name);
  t.equal(address, addressOf(handover), `${name} joins after a ${fate} pod`);
  const declaredDead = RegExp(`(Marking|EventMemberFailed:) ${name}-`);
  const lines = [...memberLogs(cluster).values()].flat().filter((line) => declaredDead.test(line));
  t.strictSame(lines, [], `${name} was never declared dead`);
  await forceDelete(cluster, name);
  return gapMs;
}

/** Runs a member, deletes its pod, and waits until its address is free. Resolves with the time of the deletion. */
async function runAndDelete(cluster: Cluster, handover: Handover): Promise<number> {
  const { ring, fate, node, id } = handover;
  const name = await startPod(cluster, handover, ring, `${id}-first`);
  await (fate === 'short-lived' ? sleep(SHORT_LIFE_MS) : untilJoined(cluster, ring, name));
  await forceDelete(cluster, name);
  const deletedMs = Date.now();
  const isReserved = `test -e /run/ipam/pods/${addressOf(handover)}`;
  await cluster.onNode(node, 'timeout', '120', 'sh', '-c', `while ${isReserved}; do sleep 0.1; done`);
  return deletedMs;
}

/** Starts a pod at the handover's address, and resolves with its name as soon as its app runs. */
async function startPod(
  cluster: Cluster,
  handover: Handover,
  ring: Ring,
  suffix: string,
  placement: Placement = {},
): Promise<string> {
  const name = `${ring.name}-${suffix}`;
  const { metadata, spec } = podTemplateOf(ring, { ...placement, node: handover.node });
  // As the first process of its container, a shell ignores SIGTERM. The app then runs on until the kubelet kills it.
  const containers = spec.containers.map((container) =>
    handover.fate === 'force-deleted'
      ? { ...container, command: ['/bin/sh', '-c', '"$@" & wait', 'sh', ...container.command] }
      : container,
  );
  await cluster.chooseNextAddress(addressOf(handover));
  await cluster.apply([
    {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { ...metadata, name, namespace: NAMESPACE },
      spec: { ...spec, containers },
    },
  ]);
  const log = join(cluster.folder(handover.node, 'log'), 'members', `${name}.log`);
  for (let i = 0; i < POLLS_MAX && !existsSync(log); i++) await sleep(POLL_MS);
  if (!existsSync(log)) throw new Error(`${name} has not started`);
  return name;
}

async function untilListed(cluster: Cluster, name: string): Promise<Pod> {
  let pod: Pod | undefined;
  await waitUntil(`${name} is ready`, async () => {
    pod = (await memberPods(cluster)).find((one) => one.name === name);
    return pod === undefined ? ['it is not listed'] : [];
  });
  return pod as Pod;
}

/** Waits until the pod and all permanent members of its ring list each other as alive. */
async function untilJoined(cluster: Cluster, ring: Ring, name: string): Promise<Pod> {
  const pod = await untilListed(cluster, name);
  const permanent = (await memberPods(cluster)).filter((one) => RegExp(`^${ring.name}-\\d$`).test(one.name));
  await waitUntil(`${name} has joined`, async () => {
    const views = await Promise.all([pod, ...permanent].map((one) => viewOf(cluster, ring, one)));
    return views.flatMap(({ name: viewer, alive }) =>
      views.filter((view) => !alive.includes(view.name)).map((view) => `${viewer} lacks ${view.name}`),
    );
  });
  return pod;
}

function forceDelete(cluster: Cluster, name: string): Promise<string> {
  return cluster.run('kubectl', 'delete', 'pod', '-n', NAMESPACE, name, '--force', '--grace-period=0');
}

function addressOf({ node, id }: Handover): string {
  return `10.77.${node}.${id}`;
}

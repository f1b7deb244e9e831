/**
 * The kernel fallback on real nodes that are joined by VXLAN. A gateway keeps running out of memory, while addresses
 * are reused and kubelets probe the gossip port.
 */
import t, { type Test } from 'tap';
import type { Stage } from '../../src/core/policy/stage.ts';
import { type Cluster, NODES, type Pod, sleep, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { setSpec, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import * as rings from '../kubernetes/rig/nodes/rings.ts';
import { resizeRings, scene, startRings } from '../kubernetes/rig/nodes/scene.ts';
import { requireNodes } from '../lab/tools.ts';
import { lacks } from '../matches.ts';

const skip = requireNodes();
const SIZE = 4;
const SMALLER = SIZE - 1;
const PROBED = { isProbed: true };
const OUTAGE_MS = 120_000;
/** Two rounds in which a fence tests its members' marks, and a little more. */
const MARKS_MS = 45_000;
/** Less than a gateway needs to start. */
const TOO_LITTLE_MEMORY = '32M';

/** One ring of each app is at each stage, so that a single outage tests all of them. */
const RINGS_AT = {
  accept: rings.FENCED,
  enforce: rings.FENCED.map((ring) => ({ ...ring, name: `enforced-${ring.name}` })),
} as const;
const STAGES = ['accept', 'enforce'] as const;
const FENCED = [...RINGS_AT.accept, ...RINGS_AT.enforce];
const RINGS = [...rings.RINGS, ...RINGS_AT.enforce];

t.test('a gateway that keeps running out of memory', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await joinByVxlan(cluster);
  await rings.prepareRings(cluster);
  const version = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE, PROBED, RINGS);
  await gateways.createNamespace(cluster);
  await scene(t, cluster, { size: SIZE, rings: RINGS }, async () => {
    await gateways.install(cluster, version, ...gateways.QUICK_CLIMB, 'gateway.stage=accept');
    for (const ring of RINGS_AT.enforce) {
      await waitFor(cluster, ring, `jsonpath={.status.fenced}=${SIZE}`);
      await setSpec(cluster, ring, { stage: 'enforce' });
    }
    await reachStages(cluster);
    await sleep(MARKS_MS);
  });
  for (const stage of STAGES) lacks(t, await notesAt(cluster, stage), /NO DSCP MARKS/);
  if (t.passing()) await outage(t, cluster);
});

function reachStages(cluster: Cluster): Promise<void> {
  return gateways.reachStage(cluster, (ring) => (RINGS_AT.accept.includes(ring) ? 'accept' : 'enforce'), FENCED);
}

/** Leads the pods' traffic between the two nodes through a tunnel, as Flannel, Calico and Cilium can. */
async function joinByVxlan(cluster: Cluster): Promise<void> {
  for (const node of NODES) {
    const other = node === 1 ? 2 : 1;
    const commands = [
      `ip link add tunnel type vxlan id 1 remote 10.77.0.1${other} dstport 4789`,
      'ip link set tunnel up',
      `ip route replace 10.77.${other}.0/24 via 10.77.0.1${other} dev tunnel onlink`,
    ];
    await cluster.onNode(node, 'sh', '-ec', commands.join('\n'));
  }
}

async function notesAt(cluster: Cluster, stage: Stage): Promise<string> {
  const fences = (await gateways.fences(cluster)).filter((fence) => fence.stage === stage);
  return fences.flatMap((fence) => fence.notes).join('\n');
}

async function outage(t: Test, cluster: Cluster): Promise<void> {
  const before = await rings.memberPods(cluster);
  const victim = (await cluster.pods('ringfence', 'app.kubernetes.io/name=ringfence'))[0] as Pod;
  const read = (path: string) =>
    cluster.run('kubectl', 'get', 'pod', '-n', 'ringfence', victim.name, '-o', `jsonpath={${path}}`);
  await scene(t, cluster, { size: SMALLER, rings: RINGS, withinMs: 0 }, async () => {
    const container = (await read('.status.containerStatuses[0].containerID')).replace('containerd://', '');
    await starve(cluster, victim, await read('.metadata.uid'), container);
    const outageEnd = sleep(OUTAGE_MS);
    await resizeRings(cluster, SMALLER, PROBED, RINGS);
    await rings.untilPods(cluster, SMALLER * RINGS.length);
    for (const ring of FENCED) {
      const crashed = before.find(({ name }) => name === `${ring.name}-${SMALLER}`) as Pod;
      t.equal(
        (await rings.startHeir(cluster, ring, crashed)).address,
        crashed.address,
        `the address of ${crashed.name} is recycled`,
      );
    }
    await outageEnd;
  });
  t.ok(Number(await read('.status.containerStatuses[0].restartCount')) >= 3, 'the gateway was started again and again');
  t.equal(await read('.status.containerStatuses[0].lastState.terminated.reason'), 'OOMKilled');
  await scene(t, cluster, { size: SMALLER, rings: RINGS }, async () => {
    await cluster.run('kubectl', 'delete', 'pod', '-n', 'ringfence', victim.name);
    await reachStages(cluster);
    for (const stage of STAGES) {
      await waitUntil(`the status reports the downtime at ${stage}`, async () => {
        const notes = await notesAt(cluster, stage);
        return /FENCE DOWNTIME: .* for 1\d\d s; .* forwarded [1-9]/.test(notes) ? [] : [notes];
      });
    }
    for (const ring of FENCED) await rings.applyRing(cluster, rings.heirOf(ring), 0);
    await rings.untilPods(cluster, SMALLER * RINGS.length);
  });
  const restarts = 'jsonpath={.items[*].status.containerStatuses[*].restartCount}';
  const counts = await cluster.run('kubectl', 'get', 'pods', '-n', rings.NAMESPACE, '-o', restarts);
  t.strictSame([...new Set(counts.split(' '))], ['0'], 'no probe has restarted a member');
}

/** Kills the gateway, and leaves its pod too little memory for the next ones. The limit cannot be lowered before the memory is free. */
async function starve(cluster: Cluster, { node }: Pod, uid: string, container: string): Promise<void> {
  const commands = [
    `pod=$(find /sys/fs/cgroup/memory -type d -name '*pod${uid}' | head -n 1)`,
    `ctr -n k8s.io task kill -s KILL ${container}`,
    `for _ in $(seq 100); do echo ${TOO_LITTLE_MEMORY} >"$pod/memory.limit_in_bytes" && exit 0; sleep 0.02; done`,
    'exit 1',
  ];
  await cluster.onNode(node, 'sh', '-ec', commands.join('\n'));
}

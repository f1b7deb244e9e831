/** What happens to two live rings and their gateways. Each scene leaves both rings whole, with five pods each. */
import type { Test } from 'tap';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { sleep, until } from '../../../netns/transparent-kit.ts';
import { APPS } from './apps.ts';
import { assertWholeAndApart, losingNobody, RELEASES, reachStage, statusOf, untilStatus } from './checks.ts';
import type { Cluster, Node, Pod } from './cluster.ts';

const PODS_OF_RING = 5;
/** Longer than serf needs to give up a silent member, and than dskit needs to suspect one. */
const WATCH_MS = 10_000;
const LOAD_PAUSE_MS = 1_000;
const AUTO = {
  stage: 'auto',
  limits: { probeInterval: '1s', settle: '3s', mergeWarmUp: '1s' },
  memory: { window: '20s' },
};

export async function startRings(t: Test, cluster: Cluster): Promise<void> {
  const each = RELEASES.map(async (release) => {
    for (let i = 0; i < PODS_OF_RING; i++) {
      await cluster.startPod({ name: `${release}-${i}`, release, node: cluster.nodes[i % 2] as Node });
    }
  });
  await Promise.all(each);
  await assertWholeAndApart(t, cluster);
}

/** With default settings. */
export function install(t: Test, cluster: Cluster): Promise<void> {
  return losingNobody(t, cluster, async () => {
    for (const node of cluster.nodes) await inTurn(() => startGateway(node));
    await reachStage(cluster, 'observe');
    await sleep(WATCH_MS);
  });
}

/** As `helm upgrade` does it. `auto` is to end at `enforce`. */
export function setStage(t: Test, cluster: Cluster, stage: Stage | 'auto'): Promise<void> {
  return losingNobody(t, cluster, async () => {
    for (const node of cluster.nodes)
      await inTurn(() => handOver(t, cluster, node, stage === 'auto' ? AUTO : { stage }));
    await reachStage(cluster, stage === 'auto' ? 'enforce' : stage);
  });
}

/**
 * A pod of each ring crashes, and its successor gets the address of the other one, which that ring still dials. Each app starts before its fence, but one after
 * the other: two apps without a fence meet directly, and a gateway parts them afterwards only if they are named as their pods are (../../../long/nodes-reboot.test.ts).
 */
export function swapAddresses(t: Test, cluster: Cluster): Promise<void> {
  return losingNobody(t, cluster, async () => {
    const [red, blue] = oneOfEachRing(cluster, cluster.nodes[0]);
    await Promise.all([red, blue].map(cluster.deletePod));
    const heirs: Pod[] = [];
    for (const place of [
      { ...red, slot: blue.slot },
      { ...blue, slot: red.slot },
    ]) {
      const heir = await cluster.startPod(place);
      heirs.push(heir);
      await untilStatus(place.node, 'a fence for the new pod', ({ fences }) =>
        fences.some(({ name }) => name.endsWith(`/${place.name}`)),
      );
      // What the app sent to the free address before its fence came would wait in these queues for the next owner.
      for (const { host } of [heir, place.node]) host.exec('ip', ['-6', 'neigh', 'flush', 'nud', 'all']);
    }
    await sleep(WATCH_MS);
    for (const heir of heirs) {
      for (const node of cluster.nodes) {
        const other = oneOfEachRing(cluster, node).find(({ release }) => release !== heir.release) as Pod;
        t.notOk(await other.app.join(heir.app), `${other.host.name} cannot join at the old address`);
        t.notOk(await heir.app.join(other.app), `${heir.host.name} cannot join the ring that had its address`);
        const why = `${heir.host[cluster.family]} is \\S+/${heir.name} of the ring ${heir.release}`;
        await untilRejected(node, RegExp(why));
      }
    }
  });
}

/** A member outside of the cluster dials a pod. Behind SNAT it comes with an address of the node. */
export async function rejectOutsider(t: Test, cluster: Cluster): Promise<void> {
  const {
    lab,
    family,
    layout,
    nodes: [node],
  } = cluster;
  const host = lab.addHost('outsider');
  node.routeFrom(host);
  const outsider = await APPS[cluster.app](lab, host, family);
  t.notOk(await outsider.join(oneOfEachRing(cluster, node)[0].app), 'it cannot join');
  await untilRejected(node, RegExp(`"${(layout === 'overlay' ? node.router : host)[family]} is not a known pod`));
  await host.remove();
  await assertWholeAndApart(t, cluster);
}

/** Meanwhile a gateway is replaced: the new one knows the pods only from the file that the old one left. */
export function loseApiServer(t: Test, cluster: Cluster): Promise<void> {
  const [node, other] = cluster.nodes;
  return losingNobody(t, cluster, async () => {
    cluster.setApi('refuses the token');
    await untilApiProblem(cluster, /returned HTTP 401/);
    cluster.setApi('away');
    await sleep(WATCH_MS);
    await inTurn(() => handOver(t, cluster, node));
    await untilApiProblem(cluster, /cannot be reached/);
    const [[red, blue], [farRed]] = [oneOfEachRing(cluster, node), oneOfEachRing(cluster, other)];
    t.ok(await red.app.join(farRed.app), 'gossip leaves the node');
    t.ok(await farRed.app.join(red.app), 'gossip reaches the node');
    t.notOk(await farRed.app.join(blue.app), 'the other ring is not reached');
    t.notOk(await blue.app.join(red.app), 'the rings of the node stay apart');
    await assertWholeAndApart(t, cluster);
    cluster.setApi('answers');
    await untilApiProblem(cluster, /^$/);
  });
}

export function killAtObserve(t: Test, cluster: Cluster): Promise<void> {
  const [node, other] = cluster.nodes;
  return losingNobody(t, cluster, async () => {
    await node.gateway.process().kill();
    await sleep(WATCH_MS);
    const [[here], [there]] = [oneOfEachRing(cluster, node), oneOfEachRing(cluster, other)];
    t.ok(await here.app.join(there.app), 'gossip leaves the node');
    t.ok(await there.app.join(here.app), 'gossip reaches the node');
    await startGateway(node);
  });
}

export function killAtEnforce(t: Test, cluster: Cluster): Promise<void> {
  const [node] = cluster.nodes;
  const [red, blue] = oneOfEachRing(cluster, node);
  return losingNobody(t, cluster, async () => {
    await node.gateway.process().kill();
    const [joined] = await Promise.all([red.app.join(blue.app), sleep(WATCH_MS).then(() => startGateway(node))]);
    t.notOk(joined, 'the rings of the node stay apart');
    const stages = new Set((await statusOf(node)).fences.map(({ stage }) => stage));
    t.strictSame(stages, new Set(['enforce']), 'the stage is kept');
  });
}

export function restartPods(t: Test, cluster: Cluster): Promise<void> {
  return losingNobody(t, cluster, async () => {
    const each = RELEASES.map(async (release) => {
      for (const pod of cluster.pods(release)) {
        await pod.app.leave();
        await cluster.deletePod(pod);
        await cluster.startPod({ ...pod, slot: undefined });
      }
    });
    await Promise.all(each);
    await reachStage(cluster, 'enforce');
  });
}

/** Meanwhile members publish news, and exchange their whole state across the nodes. */
export function updateUnderLoad(t: Test, cluster: Cluster, updates: number): Promise<void> {
  const [node, other] = cluster.nodes;
  const exchanges: boolean[] = [];
  let isOver = false;
  const load = async ({ app }: Pod, i: number) => {
    while (!isOver) {
      await app.publish('load');
      exchanges.push(await app.join((oneOfEachRing(cluster, other)[i] as Pod).app));
      await sleep(LOAD_PAUSE_MS);
    }
  };
  const update = async () => {
    try {
      for (let i = 0; i < updates; i++) await handOver(t, cluster, node);
    } finally {
      isOver = true;
    }
  };
  const play = async () => {
    await Promise.all([update(), ...oneOfEachRing(cluster, node).map(load)]);
    // A gateway that ends cuts the connections that it still carries.
    const failed = exchanges.filter((ok) => !ok).length;
    t.ok(failed < exchanges.length / 4, `${failed} of ${exchanges.length} push/pulls failed`);
  };
  return inTurn(() => losingNobody(t, cluster, play));
}

/** As the chart's hook does it. */
export function uninstall(t: Test, cluster: Cluster): Promise<void> {
  return losingNobody(t, cluster, async () => {
    const each = cluster.nodes.map(async ({ gateway }) => {
      t.strictSame(await gateway.post('/api/v1/retire'), { failed: [] });
      await gateway.process().kill('SIGTERM');
    });
    await Promise.all(each);
    for (const { host } of cluster.pods())
      t.equal(host.exec('nft', ['list', 'ruleset']), '', `no rule in ${host.name}`);
    await sleep(WATCH_MS);
  });
}

/** The control: nothing but the gateways kept the rings apart. This one leaves them merged. */
export async function merge(t: Test, cluster: Cluster): Promise<void> {
  const [red, blue] = oneOfEachRing(cluster, cluster.nodes[0]);
  t.ok(await red.app.join(blue.app));
  await until('an outsider in the ring', async () => (await red.app.known()).includes(blue.host.name));
}

function oneOfEachRing(cluster: Cluster, node: Node): readonly [Pod, Pod] {
  return RELEASES.map((release) => cluster.pods(release).find((pod) => pod.node === node)) as [Pod, Pod];
}

let lastTurn: Promise<void> = Promise.resolve();

/** Runs one task at a time across all clusters, because gateways that start together starve each other of CPU. */
function inTurn(task: () => Promise<void>): Promise<void> {
  lastTurn = lastTurn.then(task, task);
  return lastTurn;
}

async function startGateway({ gateway, host }: Node, settings?: object): Promise<void> {
  gateway.start(settings);
  await gateway.process().waitFor(/admin API on/);
  await until(`the gateway of ${host.name} is ready`, gateway.isReady);
}

/** As a DaemonSet with `maxSurge`: the old gateway is ended as soon as the new one says that it is ready. */
async function handOver(t: Test, cluster: Cluster, node: Node, settings?: object): Promise<void> {
  const old = node.gateway.process();
  await startGateway(node, settings);
  const [{ fences }] = await Promise.all([statusOf(node), old.kill('SIGTERM')]);
  t.equal(fences.length, cluster.pods().filter((pod) => pod.node === node).length, 'a ready gateway guards every pod');
  t.equal(await old.exited(), 0, 'the old one ends well', { log: old.lines().slice(-10) });
}

/** Waits until the status of every gateway says this of the API server. */
async function untilApiProblem({ nodes }: Cluster, problem: RegExp): Promise<void> {
  for (const node of nodes) {
    await untilStatus(node, `${problem}`, ({ gateway }) => problem.test(gateway?.apiServer.problem ?? ''));
  }
}

function untilRejected({ gateway, host }: Node, peer: RegExp): Promise<void> {
  return until(`${host.name} has rejected ${peer}`, async () =>
    peer.test(JSON.stringify(await gateway.get('/api/v1/rejections'))),
  );
}

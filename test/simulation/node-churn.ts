/** The operations `join-node`, `lose-node` and `partition`. */

import type { GatewayPod } from './model/gateway.ts';
import type { AppPod } from './model/pod.ts';
import { awaitRecovery } from './network-faults.ts';
import { reuseAddress } from './pod-churn.ts';
import type { SimulatedRing } from './ring.ts';
import type { RoundState } from './round.ts';

const NODES_MIN = 3;
const NODES_MAX = 6;
/** The node controller's grace period, after which the pods of a silent node are no longer ready. */
const NOT_READY_AFTER_MS = 40_000;
/** How much longer their objects exist. */
const DELETED_AFTER_MS = 60_000;
/** How soon a cloud gives the addresses of a terminated machine to another one. */
const REUSED_AFTER_MS = 10_000;

/** Adds a node whose gateway starts late, and moves a member there. A full cluster gets no node. */
export async function joinNode(round: RoundState, ring: SimulatedRing, words: readonly string[]): Promise<void> {
  const { world, faults } = round.cluster;
  if (world.nodes.length >= NODES_MAX) return;
  const [number, seconds] = words;
  const index = Number(number) % ring.size;
  const gateway = world.addNode();
  gateway.createPod();
  ring.place(index, gateway.node);
  const startLate = async () => {
    await world.sleep(Number(seconds) * 1_000);
    await gateway.startContainer();
  };
  await Promise.all([
    round.inTurn([gateway], () => faults.during({ kind: 'gateway_down', node: gateway.node.name }, startLate)),
    ring.replace([index]),
  ]);
}

/** A node fails for good, and the smallest cluster gets a new one. Its pods are replaced once their objects are gone. */
export function loseNode(round: RoundState, [number = '', newOwner = '']: readonly string[]): Promise<unknown> {
  const { world, rings } = round.cluster;
  const gateway = world.gateway(number);
  return round.inTurn([gateway, ...rings], async () => {
    const { node } = gateway;
    if (!world.nodes.includes(node) || !gateway.process?.isRunning) return;
    const lost = rings.map((ring) => ({ ring, indices: ring.indices.filter((i) => ring.podsAt(i)[0]?.node === node) }));
    const pods = [...node.pods.values()];
    node.isPartitioned = true;
    for (const pod of [...pods, gateway]) pod.destroySandbox();
    world.removeNode(node);
    const end = round.cluster.faults.begin({ kind: 'pods_linger', node: node.name });

    const reuse = async () => {
      if (world.nodes.length < NODES_MIN) await addNode(round);
      await world.sleep(REUSED_AFTER_MS);
      if (newOwner === 'none') return;
      const heirs = lost.flatMap(({ ring, indices }) =>
        indices
          .flatMap((index) => ring.podsAt(index))
          .map((pod) => reuseAddress(round, ring, pod, newOwner, world.nodes.at(-1))),
      );
      await Promise.all(heirs);
    };
    await Promise.all([reuse(), deleteObjects(gateway, pods)]);
    end();
    await Promise.all(lost.map(({ ring, indices }) => ring.start(indices)));
  });
}

/** Cuts a node off from the other nodes, or its gateway from the API server. */
export function partition(round: RoundState, [number = '', from, seconds]: readonly string[]): Promise<unknown> {
  const { world, rings, faults } = round.cluster;
  const gateway = world.gateway(number);
  const { node } = gateway;
  const wait = () => world.sleep(Number(seconds) * 1_000);
  if (from === 'api') {
    world.apiRoute.cutNode(node);
    return faults.during({ kind: 'pods_unseen', node: node.name }, wait).then(() => {
      node.lacksApiRoute = false;
    });
  }
  return round.inTurn([gateway, ...rings], async () => {
    if (!world.nodes.includes(node)) return;
    node.isPartitioned = true;
    await faults.during({ kind: 'network', node: node.name }, wait);
    node.isPartitioned = false;
    await Promise.all(rings.map((ring) => awaitRecovery(world, ring)));
  });
}

function addNode({ cluster }: RoundState): Promise<void> {
  const gateway = cluster.world.addNode();
  gateway.createPod();
  return gateway.startContainer();
}

async function deleteObjects(gateway: GatewayPod, pods: readonly AppPod[]): Promise<void> {
  const { world } = gateway.node;
  const keys = [gateway.key, ...pods.flatMap(({ key, exists }) => (exists ? key : []))];
  await world.sleep(NOT_READY_AFTER_MS);
  const conditions = [
    { type: 'Ready', status: 'False' },
    { type: 'ContainersReady', status: 'True' },
  ];
  for (const key of keys) world.api.patch(key, { status: { conditions } });
  await world.sleep(DELETED_AFTER_MS);
  for (const key of keys) world.api.delete(key);
}

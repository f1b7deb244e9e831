/** What each operation of scene.ts does in the simulated cluster. */

import { isBelow, type Stage } from '../../src/core/policy/stage.ts';
import { printOperation } from '../days/draw.ts';
import type { GatewayPod } from './model/gateway.ts';
import { block, stall } from './network-faults.ts';
import { joinNode, loseNode, partition } from './node-churn.ts';
import { forceDelete, relabel, reuseAddress, shortLived } from './pod-churn.ts';
import type { SimulatedRing } from './ring.ts';
import type { RoundState } from './round.ts';
import type { SceneKind, SceneOperation, SceneRound } from './scene.ts';
import { recordForcedStage, runStageCommand } from './stage-command.ts';
import type { ConfiguredStage } from './stage-model.ts';

/** Longer than the leader's Lease lasts. */
const OUTAGE_MS = 20_000;
/** How long watches or EndpointSlices lag. */
const LAG_MS = 20_000;
/** How long a watch delivers nothing before it expires. */
const STALLED_WATCH_MS = 8_000;
/** How long a ring that is scaled to zero has no pods: two rounds of the leader. */
const EMPTY_MS = 10_000;
/** Each sequence of a round but the first starts within this time. */
const START_SPREAD_MS = 1_500;
const EXPECT_WITHIN_MS = 300_000;

type Words = readonly string[];
type RingOperation = (round: RoundState, ring: SimulatedRing, words: Words) => Promise<unknown>;
type ClusterOperation = (round: RoundState, words: Words) => Promise<unknown>;

const ON_MEMBERS = {
  /** A ring that is scaled to zero comes back. One that has the size already gets another. */
  async scale({ cluster }, ring, [word]) {
    const before = ring.size;
    const size = Number(word);
    await ring.scale(size === before ? (size % 4) + 1 : size);
    if (size > 0) return;
    await cluster.world.sleep(EMPTY_MS);
    await ring.scale(before);
  },

  roll: (_round, ring) => ring.roll(),

  restart: (_round, ring) => ring.replace(ring.indices),

  async kill(_round, ring, [number, what]) {
    const index = Number(number) % ring.size;
    await Promise.all(ring.podsAt(index).map((pod) => (what === 'pod' ? pod.crash() : pod.restartApp())));
    if (what === 'pod') await ring.start([index]);
  },

  async recycle(round, ring, [number, manner = '']) {
    const index = Number(number) % ring.size;
    await Promise.all(
      ring.podsAt(index).map(async (pod) => {
        await pod.crash();
        await reuseAddress(round, ring, pod, manner);
      }),
    );
    await ring.start([index]);
  },

  label(_round, ring, [label = 'none']) {
    ring.label = label;
    return ring.roll();
  },

  'short-lived': shortLived,

  'force-delete': forceDelete,

  relabel,

  block: ({ cluster }, ring, words) => block(cluster, ring, words),

  stall: ({ cluster }, ring, words) => stall(cluster, ring, words),

  'join-node': joinNode,

  /** `playScene` has removed the former release before the round. */
  async 'new-release'({ cluster, undos }, ring, [manner]) {
    if (ring.size > 0) return;
    if (manner === 'dialled') {
      const foreign = ring.createForeignPod(ring.name, cluster.world.gateway('1').node, 'persistent');
      undos.push(() => foreign.crash());
      cluster.faults.forRound({ kind: 'address_reused', ring: ring.name });
      await foreign.start();
    }
    await cluster.startRing(ring.name);
  },

  /** `playScene` has applied it before the cluster started. */
  async older() {},
} satisfies Record<string, RingOperation>;

const ON_A_STAGE = {
  /** Configures a stage, and removes those that override it. */
  async stage(round, ring, [word, source]) {
    const stage = word as ConfiguredStage;
    if (source === 'values') {
      ring.model.configure({ values: stage });
      await round.cluster.setStageInValues(stage, ring.name);
    }
    const namespace = source === 'namespace' ? stage : undefined;
    const spec = source === 'spec' ? stage : undefined;
    if (source !== 'spec') ring.annotateNamespace(namespace);
    ring.setSpecStage(spec);
    ring.model.configure(source === 'spec' ? { spec } : { spec, namespace });
  },

  command: (round, ring, [stage, scope, node = '', manner]) =>
    runStageCommand(round, ring, { stage: stage as Stage, node, fleet: scope === 'fleet', force: manner === 'forced' }),

  async 'annotate-pod'(round, ring, [word]) {
    annotatePod(round, ring, word === 'none' ? undefined : (word as Stage));
  },

  async lower(round, ring, [word, scope]) {
    const stage = word as Stage;
    if (!isBelow(stage, ring.status()?.stage ?? 'observe')) return;
    if (scope !== 'pod')
      return runStageCommand(round, ring, { stage, node: '1', fleet: scope === 'fleet', force: true });
    annotatePod(round, ring, stage);
    round.undos.push(async () => ring.annotatePod(undefined));
  },

  /** Waits until every fence of the ring is at the stage. */
  async expect({ cluster: { world }, faults }, ring, [stage]) {
    const isMet = () => ring.fences().length >= ring.size && ring.fences().every((fence) => fence.stage === stage);
    const untilMs = world.nowMs + EXPECT_WITHIN_MS;
    while (!isMet() && world.nowMs < untilMs) await world.sleep(1_000);
    const found = ring.fences().map((fence) => `${fence.pod.spec.name} is at ${fence.stage}`);
    if (!isMet()) faults.push(`${ring.name}: STAGE: expected ${stage}, but ${found.join(', ')}`);
  },
} satisfies Record<string, RingOperation>;

const ON_THE_CLUSTER: Record<
  Exclude<SceneKind, keyof typeof ON_MEMBERS | keyof typeof ON_A_STAGE>,
  ClusterOperation
> = {
  async 'stage-all'({ cluster }, [word]) {
    const stage = word as ConfiguredStage;
    for (const ring of cluster.rings) ring.model.configure({ default: stage });
    await cluster.setStageInValues(stage);
  },

  /** The node hands out its addresses anew after the boot, so pods get those of other rings. The API server lists the old ones until then. */
  'cut-power'(round, [number = '']) {
    const { world, rings, faults } = round.cluster;
    const gateway = world.gateway(number);
    return round.inTurn([gateway, ...rings], async () => {
      if (!world.gateways.includes(gateway)) return;
      const end = faults.begin({ kind: 'gateway_down', node: gateway.node.name });
      faults.forRound({ kind: 'power_cut', node: gateway.node.name });
      for (const { name } of rings) faults.forRound({ kind: 'address_reused', ring: name });
      const pods = [...gateway.node.pods.values()];
      const addresses = pods.map(({ sandbox }) => sandbox?.address);
      const shift = Math.floor(Math.random() * pods.length);
      const hadGateway = gateway.process?.isDead === false;
      for (const pod of pods) pod.destroySandbox();
      gateway.kill();
      await world.sleep(OUTAGE_MS);
      gateway.replaceSandbox();
      const started = pods.map((pod, index) => pod.start(addresses[(index + shift) % pods.length]));
      if (hadGateway) await restart(gateway);
      end();
      await Promise.all(started);
    });
  },

  async upgrade(round) {
    for (const gateway of round.cluster.world.gateways) await withRunningGateway(round, gateway, replacePod);
  },

  /** A wiped gateway is killed, and has lost its state file and its pod file. */
  'lose-gateway'(round, [which = '', how]) {
    const { world } = round.cluster;
    return withRunningGateway(round, world.gateway(which), async (gateway) => {
      if (how === 'deleted') return replacePod(gateway);
      if (how === 'frozen') {
        gateway.process?.freeze();
        await world.sleep(OUTAGE_MS);
        return gateway.process?.resume();
      }
      gateway.kill();
      if (how === 'wiped') wipe(round, gateway);
      await restart(gateway);
    });
  },

  /** The gateway's pod is replaced, and the new one cannot start. */
  'lose-image': (round, [node = '']) =>
    withRunningGateway(round, round.cluster.world.gateway(node), async (gateway) => {
      await gateway.deletePod();
      gateway.createPod();
      const end = round.cluster.faults.begin({ kind: 'gateway_down', node: gateway.node.name });
      round.undos.push(() => gateway.startContainer().then(end));
    }),

  /** Only the gateways lose it, so pods come and go that they do not hear of. */
  async 'lose-api'({ cluster: { world, faults } }) {
    world.apiRoute.cut();
    await faults.during({ kind: 'pods_unseen' }, () => world.sleep(OUTAGE_MS));
    world.apiRoute.isUp = true;
  },

  'lose-node': loseNode,

  partition,

  async 'lag-watch'({ cluster: { world, faults } }, [number = '', resource = '', lag]) {
    const { node } = world.gateway(number);
    if (node.watchLags.has(resource)) return;
    const mustRelist = lag === 'relist';
    node.watchLags.set(resource, mustRelist ? 'stalled' : Number(lag) * 1_000);
    const wait = () => world.sleep(mustRelist ? STALLED_WATCH_MS : LAG_MS);
    await (resource === 'pods' ? faults.during({ kind: 'pods_unseen', node: node.name }, wait) : wait());
    node.watchLags.delete(resource);
    if (mustRelist) world.apiRoute.expire(node, resource);
  },

  async 'lag-slices'({ cluster: { world } }, [seconds]) {
    world.endpointController.lagMs = Number(seconds) * 1_000;
    await world.sleep(LAG_MS);
    world.endpointController.lagMs = undefined;
  },

  async 'set-clock'({ cluster }, [node = '', seconds]) {
    cluster.world.gateway(node).node.clockOffsetMs = Number(seconds) * 1_000;
  },

  /** Stops the gateways for good, and removes their rules and the webhook. */
  async uninstall({ cluster }) {
    cluster.world.hasWebhook = false;
    for (const gateway of cluster.world.gateways) {
      await gateway.deletePod();
      for (const { sandbox } of gateway.node.pods.values()) if (sandbox !== undefined) sandbox.hasRules = false;
    }
  },

  /** `playScene` has applied it before the cluster started. */
  async cluster() {},

  wait: ({ cluster }, [seconds]) => cluster.world.sleep(Number(seconds) * 1_000),
};

export async function perform(round: RoundState, sequences: SceneRound): Promise<void> {
  const { world } = round.cluster;
  await Promise.all(
    sequences.map(async (sequence, index) => {
      if (index > 0) await world.sleepBetween(0, START_SPREAD_MS);
      for (const operation of sequence) {
        world.log('scene', printOperation(operation));
        await performOne(round, operation);
        round.cluster.recordStages();
      }
    }),
  );
}

function performOne(round: RoundState, { kind, ring: name, words }: SceneOperation): Promise<unknown> {
  if (name === undefined) return ON_THE_CLUSTER[kind as keyof typeof ON_THE_CLUSTER](round, words);
  const ring = round.cluster.ring(name);
  if (kind in ON_A_STAGE) return ON_A_STAGE[kind as keyof typeof ON_A_STAGE](round, ring, words);
  return round.inTurn([ring], () => ON_MEMBERS[kind as keyof typeof ON_MEMBERS](round, ring, words));
}

function annotatePod(round: RoundState, ring: SimulatedRing, stage: Stage | undefined): void {
  if (stage !== undefined) recordForcedStage(round, ring, stage, { pod: `${ring.name}-0` });
  round.annotatedPods.add(`${ring.name}-0`);
  ring.annotatePod(stage);
}

/** Does nothing to a gateway that cannot start. */
function withRunningGateway(
  round: RoundState,
  gateway: GatewayPod,
  act: (gateway: GatewayPod) => Promise<unknown>,
): Promise<unknown> {
  const fault = { kind: 'gateway_down', node: gateway.node.name } as const;
  return round.inTurn(
    [gateway],
    async () => gateway.process?.isRunning && round.cluster.faults.during(fault, () => act(gateway)),
  );
}

async function replacePod(gateway: GatewayPod): Promise<void> {
  await gateway.deletePod();
  gateway.createPod();
  await restart(gateway);
}

async function restart(gateway: GatewayPod): Promise<void> {
  await gateway.node.world.sleepBetween(500, 3_000);
  await gateway.startContainer();
}

/** A command that no other running gateway has recorded is lost with the disk, unless the leader has reported it. */
function wipe({ cluster, missedCommands }: RoundState, { node }: GatewayPod): void {
  node.disk.wipe();
  for (const ring of cluster.rings) {
    const isOnlyHere = ring.fences().every(({ pod }) => pod.node === node);
    if (isOnlyHere || missedCommands.has(ring)) ring.model.loseRecentSteps();
  }
}

/**
 * Hands over to the apps' own cluster label under random faults. As soon as the GossipRing says that the ring no longer
 * needs its fences, they are removed. The ring must then neither merge nor split. SEEDS sets other seeds.
 */

import t from 'tap';
import { createDice, type Dice } from '../../days/draw.ts';
import { gapsIn } from '../../days/judge.ts';
import { Cluster } from '../cluster.ts';
import { CLUSTER_KINDS, drawOperation, LAG_KINDS, MEMBER_KINDS } from '../draw.ts';
import { recommendedLabel, removeFences, rollOut, SECOND_MS } from '../handover-kit.ts';
import { AppPod } from '../model/pod.ts';
import { World } from '../model/world.ts';
import { perform } from '../operations.ts';
import type { SimulatedRing } from '../ring.ts';
import { RoundState } from '../round.ts';
import { RINGS, STAGE_KINDS } from '../scene.ts';

const SEEDS = process.env['SEEDS']?.split(',') ?? ['1', '2', '3', '4', '5', '6', '7', '8'];
/** The status cannot know of a peer before that peer's next join attempt, and the leader's next round. */
const STATUS_AGE_MS = 30 * SECOND_MS;
const WAIT_MAX_MS = 180 * SECOND_MS;

type Hazard = (world: World, ring: SimulatedRing, label: string) => Promise<unknown>;

/** What may make the fences necessary again after the rollout. */
const HAZARDS: Readonly<Record<string, Hazard>> = {
  async none() {},

  'a ring with a copied label keeps joining'(world, ring, label) {
    const resolvePeers = () => [ring.podsAt(0)[0]?.sandbox?.address ?? ''];
    const app = { label, resolvePeers, rejoinIntervalMs: 15 * SECOND_MS, onMemberEvent() {} };
    const spec = { namespace: 'copy', name: 'copy-0', labels: {}, annotations: {}, app };
    return new AppPod(world.gateway('1').node, spec).start();
  },

  async 'a ring with a copied label gets the address of a member'(_world, ring, label) {
    const [pod, twin] = ring.podsAt(0) as [AppPod, AppPod];
    await Promise.all([pod.crash(), twin.crash()]);
    await ring.createForeignPod(ring.name, pod.node, 'quiet', label).start(pod.sandbox?.address);
    await ring.start([0]);
  },

  'a pod is rolled back'(_world, ring) {
    ring.exactLabel = undefined;
    return ring.replace([0]);
  },
};

interface Outcome {
  readonly hazard: string;
  readonly wasRemoved: boolean;
  readonly harms: readonly string[];
}

async function handOver(world: World, dice: Dice): Promise<Outcome> {
  const name = dice.pick(RINGS);
  const cluster = new Cluster(world);
  await cluster.start([name]);
  await world.sleep(60 * SECOND_MS);
  const ring = cluster.ring(name);
  const round = new RoundState(cluster);
  const disturb = (...groups: (typeof CLUSTER_KINDS)[]) =>
    perform(
      round,
      groups.flatMap((kinds) => (dice.random() < 0.6 ? [[drawOperation(dice, kinds, name)]] : [])),
    );

  const label = recommendedLabel(ring);
  await Promise.all([round.inTurn([ring], () => rollOut(world, ring, label)), disturb(CLUSTER_KINDS, LAG_KINDS)]);
  const hazard = dice.pick(['none', ...Object.keys(HAZARDS)]);
  await Promise.all([
    round.inTurn([ring], async () => HAZARDS[hazard]?.(world, ring, label)),
    disturb(MEMBER_KINDS, CLUSTER_KINDS, LAG_KINDS, STAGE_KINDS),
  ]);
  await world.sleep(STATUS_AGE_MS);

  const untilMs = world.nowMs + WAIT_MAX_MS;
  while (!ring.status()?.labelHandover?.isHandedOver) {
    if (world.nowMs > untilMs) return { hazard, wasRemoved: false, harms: [] };
    await world.sleep(SECOND_MS);
  }
  ring.startRound();
  await removeFences(world);
  const { fenced } = ring.look();
  const harms = [
    ...gapsIn(fenced, 0),
    ...ring.declaredDead().map((member) => `${member} was declared dead`),
    ...(ring.hasMetForeignMember ? ['the ring has merged'] : []),
  ];
  return { hazard, wasRemoved: true, harms };
}

const outcomes: Outcome[] = [];
for (const seed of SEEDS) {
  await t.test(`seed ${seed}`, async (t) => {
    const world = new World();
    await world.run(seed, async () => void outcomes.push(await handOver(world, createDice(seed))));
    const { hazard, wasRemoved, harms } = outcomes.at(-1) as Outcome;
    t.strictSame(harms, [], `hazard: ${hazard}; the fences were ${wasRemoved ? 'removed' : 'kept'}`);
  });
}

t.test('some seeds remove the fences, and some keep them because of a hazard', async (t) => {
  t.ok(outcomes.some(({ wasRemoved }) => wasRemoved));
  t.ok(outcomes.some(({ wasRemoved, hazard }) => !wasRemoved && hazard !== 'none'));
});

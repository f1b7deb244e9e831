/** Plays a scene round by round. After each round it waits until every ring has settled, and judges it. The first round with a fault ends the scene. */

import { createHash } from 'node:crypto';
import { highestOf, type Stage } from '../../src/core/policy/stage.ts';
import type { RingName } from '../days/draw.ts';
import type { HarmRecorder } from '../days/harm-recorder.ts';
import { judgeHarms, mustEnd } from '../days/harms.ts';
import { type Circumstances, falseAlarmsIn, has, isSpoilt, judge, readyOf, remedyIn } from '../days/judge.ts';
import { AllowanceWatch } from './allowance-watch.ts';
import { Cluster, SETTLE_MS } from './cluster.ts';
import { HarmWatch } from './harm-watch.ts';
import { judgeStages, keepsOutObservingMember, needsLowerStage } from './judge.ts';
import { type LogLine, World } from './model/world.ts';
import { perform } from './operations.ts';
import { ReportWatch } from './report-watch.ts';
import type { SimulatedRing } from './ring.ts';
import { RoundState } from './round.ts';
import { printSceneRound, RINGS, type Scene, type SceneKind, type SceneRound } from './scene.ts';
import { runStageCommand } from './stage-command.ts';

const POLL_MS = 2_500;
/** A ring has settled when nothing was wrong for this long. A silent member is declared dead sooner, and the leader has had three rounds. */
const STEADY_MS = 15_000;
/** A ring with an excused gap is watched for longer, because it may only be slow. */
const STEADY_BROKEN_MS = 45_000;
/** How long a ring may take to settle while a gateway is down. Only the members are judged then. */
const SETTLE_MEMBERS_MS = 130_000;

/** The numbers of the pods that cannot wait for their fences, if only some can. */
const SMALL_PODS = [1, 2];

export interface Outcome {
  /** Each begins with a ring's name and the promise that is broken. Empty if the scene passed. */
  readonly faults: readonly string[];
  /** The name of the limit that has excused each harm (test/days/limits.ts). */
  readonly excused: readonly string[];
  /** The rounds that were played. */
  readonly played: Scene;
  readonly simulatedMs: number;
  readonly lines: readonly LogLine[];
  /** Of all log lines and their times. */
  readonly digest: string;
}

/** The same scene and seed always have the same outcome. */
export async function playScene(scene: Scene, seed: string): Promise<Outcome> {
  const cluster = clusterFor(scene);
  const { world } = cluster;
  const harmWatch = new HarmWatch(cluster);
  const harms = harmWatch.recorder;
  const excused: string[] = [];
  const played: SceneRound[] = [];
  const faults: string[] = [];
  try {
    await world.run(seed, async () => {
      const allowances = new AllowanceWatch(world);
      allowances.start();
      harmWatch.start();
      await cluster.start(RINGS, ringsOf(scene.flat(), 'older'));
      for (const round of scene) {
        played.push(round);
        await cluster.removeRings(ringsOf(round, 'new-release'));
        const found = await new RoundPlayer(cluster, round, harms).play();
        const judged = judgeHarms(harms.take(), cluster.faults.all);
        faults.push(...allowances.faults, ...judged.faults, ...found);
        excused.push(...judged.excused);
        if (faults.length > 0) return;
        await prepareNextRound(cluster, harms);
      }
    });
  } catch (error) {
    faults.push(`CRASH: ${(error as Error).stack}`);
  }
  const { lines, nowMs } = world;
  const digest = createHash('sha256').update(JSON.stringify(lines)).digest('hex').slice(0, 12);
  return { faults, excused, played, simulatedMs: nowMs, lines, digest };
}

/** Applies the scene's `cluster` operation. Without one, the cluster has two nodes, and all apps wait for their fences. */
function clusterFor(scene: Scene): Cluster {
  const [nodes = '2', waiting = 'all'] = scene.flat(2).find(({ kind }) => kind === 'cluster')?.words ?? [];
  const world = new World(Number(nodes));
  world.hasWebhook = waiting !== 'none';
  return new Cluster(world, waiting === 'some' ? SMALL_PODS : []);
}

/** The rings that these sequences apply such an operation to. */
function ringsOf(sequences: SceneRound, wanted: SceneKind): readonly RingName[] {
  return [...new Set(sequences.flat().flatMap(({ kind, ring }) => (kind === wanted && ring) || []))];
}

async function prepareNextRound(cluster: Cluster, harms: HarmRecorder): Promise<void> {
  const { world, rings } = cluster;
  for (const ring of rings) ring.model.settle(highestOf(ring.fences().map(({ stage }) => stage)));
  const spoilt = rings.filter((ring) => ring.hasMetForeignMember || isSpoilt(ring.look())).map(({ name }) => name);
  if (spoilt.length > 0) {
    world.log('scene', `replacing ${spoilt.join(', ')}`);
    const beforeMs = world.nowMs;
    await cluster.renew(spoilt);
    harms.forget(spoilt, beforeMs);
  }
  cluster.faults.endRound();
}

class RoundPlayer {
  readonly #cluster: Cluster;
  readonly #round: SceneRound;
  readonly #state: RoundState;
  readonly #harms: HarmRecorder;
  #isUndone = false;

  constructor(cluster: Cluster, round: SceneRound, harms: HarmRecorder) {
    this.#harms = harms;
    this.#cluster = cluster;
    this.#round = round;
    this.#state = new RoundState(cluster);
  }

  /** Resolves with the faults. */
  async play(): Promise<readonly string[]> {
    const { world, rings } = this.#cluster;
    world.log('scene', `round: ${printSceneRound(this.#round)}`);
    for (const ring of rings) ring.startRound();
    // The round's first operation may replace the stage that the rings are still at.
    this.#cluster.recordStages();
    const watch = new ReportWatch(this.#cluster, this.#round);
    void watch.run();
    const judged = await this.#performAndJudge();
    watch.stop();
    return [...[...watch.faults].flatMap(([ring, found]) => named(ring, found)), ...judged];
  }

  async #performAndJudge(): Promise<readonly string[]> {
    const state = this.#state;
    await perform(state, this.#round);
    if (state.faults.length > 0) return state.faults;
    if (state.undos.length > 0) {
      const faults = await this.#settleAll();
      if (faults.length > 0) return faults;
      await Promise.all(state.undos.map((undo) => undo()));
    }
    this.#isUndone = true;
    return this.#settleAll();
  }

  async #settleAll(): Promise<readonly string[]> {
    return (await Promise.all(this.#cluster.rings.map(async (ring) => named(ring, await this.#settle(ring))))).flat();
  }

  /** Resolves with no faults once the ring has settled, or with those that remain when the time is over. */
  async #settle(ring: SimulatedRing): Promise<readonly string[]> {
    const { world } = this.#cluster;
    const judgesStages = world.gateways.every(({ process }) => process?.isRunning);
    const untilMs = world.nowMs + (judgesStages ? SETTLE_MS : SETTLE_MEMBERS_MS);
    const followed = new Set<string>();
    let steady = { state: '', sinceMs: world.nowMs };
    let faults: readonly string[] = [];
    while (world.nowMs < untilMs + (faults.length === 0 ? STEADY_BROKEN_MS : 0)) {
      await world.sleep(POLL_MS);
      const sight = ring.look();
      const deaths = mustEnd(ring.name, this.#harms.deathsIn(ring.name), this.#cluster.faults.all).length;
      const falseAlarms = falseAlarmsIn(sight);
      if (falseAlarms.length > 0) return falseAlarms;
      // The round's end starts the missing gateway, and the ring must be whole after that.
      const lacksGateway = !judgesStages && !this.#isUndone;
      const circumstances = this.#circumstancesOf(ring);
      const wasAtObserve = has(circumstances, 'at_observe');
      const judgement = judge(sight, circumstances);
      // A ring that is excused for a gap cannot advance.
      const stageFaults = judgesStages && judgement.isWhole ? judgeStages(ring, wasAtObserve) : [];
      faults = [...judgement.faults, ...stageFaults];
      const stages = ring.fences().map(({ stage }) => stage);
      const state = `${stages.join(' ')}, ${sight.status?.verdict}, ${deaths} deaths that must not recur, ${faults.length} faults`;
      if (state !== steady.state) {
        steady = { state, sinceMs: world.nowMs };
        world.log('judge', `${ring.name}: ${[state, ...faults].join('; ')}`);
      }
      const steadyMs = judgement.isWhole ? STEADY_MS : STEADY_BROKEN_MS;
      if (faults.length === 0 && world.nowMs - steady.sinceMs >= steadyMs) return [];
      if (keepsOutObservingMember(ring, sight)) await this.#raiseObservingFence(ring, followed);
      else if (judgement.needsRemedy || (lacksGateway && needsLowerStage(sight)))
        await this.#followRemedy(ring, followed);
    }
    const says = `its status says: ${readyOf(ring.status())?.message}`;
    return faults.length > 0 ? [...faults, says] : ['STAGE: the ring does not settle', says];
  }

  async #raiseObservingFence(ring: SimulatedRing, followed: Set<string>): Promise<void> {
    if (ring.model.podAnnotation !== undefined) {
      ring.annotatePod(undefined);
      await this.#cluster.world.sleep(POLL_MS);
    }
    await this.#followRemedy(ring, followed);
  }

  /** Runs the stage command that the ring's status recommends, unless that was done before. */
  async #followRemedy(ring: SimulatedRing, followed: Set<string>): Promise<void> {
    const message = readyOf(ring.status())?.message ?? '';
    const words = remedyIn(message)?.command ?? [];
    const namedNode = /the gateway's pod on (?:node|each of the nodes) node(\d+)/.exec(message)?.[1];
    const remedy = [...words, namedNode].join();
    if (words[0] !== 'stage' || followed.has(remedy)) return;
    followed.add(remedy);
    const running = this.#cluster.world.gateways.find(({ process }) => process?.isRunning);
    const node = namedNode ?? `${running?.node.number}`;
    const command = {
      stage: words[1] as Stage,
      node,
      fleet: words.includes('--fleet'),
      force: words.includes('--force'),
    };
    await runStageCommand(this.#state, ring, command);
  }

  #circumstancesOf({ name }: SimulatedRing): Circumstances {
    const { faults } = this.#cluster;
    const recorder = this.#harms;
    return {
      ring: name,
      injected: faults.all,
      harms: recorder.present,
      recentDeaths: recorder.recentDeathsIn(name),
      isUndone: this.#isUndone,
      lacksKey: false,
    };
  }
}

function named(ring: SimulatedRing, faults: readonly string[]): readonly string[] {
  return faults.map((fault) => `${ring.name}: ${fault}`);
}

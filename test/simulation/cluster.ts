/** The simulated cluster as a scene sees it: the chart is installed, and three rings run. */

import type { RingName } from '../days/draw.ts';
import { FaultLog } from '../days/fault-log.ts';
import { readyOf } from '../days/judge.ts';
import { firstSizeOf } from '../days/layout.ts';
import type { World } from './model/world.ts';
import { SimulatedRing } from './ring.ts';
import { RINGS } from './scene.ts';
import { type ConfiguredStage, StageModel } from './stage-model.ts';

/** The kubelets update a mounted ConfigMap at different times, within this time. */
const VALUES_DELAY_MAX_MS = 10_000;
/** An unlabelled frame can block the step to `enforce` for all of `memory.window`, which is ten minutes. */
export const SETTLE_MS = 780_000;
/** How long the older rings have run when the chart is installed. */
const OLDER_BY_MS = 30_000;

export class Cluster {
  readonly world: World;
  readonly faults: FaultLog;
  readonly #rings = new Map<RingName, SimulatedRing>();
  readonly #stageOfRing = new Map<RingName, ConfiguredStage>();
  #defaultStage: ConfiguredStage = 'auto';
  #releases = 0;
  readonly #smallPods: readonly number[];

  /** `smallPods` are the numbers of the pods that cannot wait for their fences. */
  constructor(world: World, smallPods: readonly number[] = []) {
    this.world = world;
    this.faults = new FaultLog(world);
    this.#smallPods = smallPods;
  }

  get rings(): readonly SimulatedRing[] {
    return [...this.#rings.values()];
  }

  recordStages(): void {
    for (const { name, model } of this.rings) this.faults.recordStages(name, model.stagesInRound());
  }

  ring(name: RingName): SimulatedRing {
    return this.#rings.get(name) as SimulatedRing;
  }

  /**
   * Installs the chart with its default values, and starts the rings. Those in `older` run before the installation, so
   * their pods do not wait. Resolves once all rings are at `enforce`.
   */
  async start(names: readonly RingName[] = RINGS, older: readonly RingName[] = []): Promise<void> {
    const { world, faults } = this;
    for (const name of RINGS) world.api.create('namespaces', { metadata: { name } });
    const { hasWebhook } = world;
    world.hasWebhook = false;
    await this.removeRings(older);
    for (const name of older) faults.forRound({ kind: 'at_observe', ring: name });
    await Promise.all(older.map((name) => this.startRing(name)));
    if (older.length > 0) await world.sleep(OLDER_BY_MS);

    world.hasWebhook = hasWebhook;
    world.values = this.#values();
    for (const gateway of world.gateways) gateway.createPod();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await world.sleep(5_000);
    await Promise.all([this.renew(names.filter((name) => !older.includes(name))), this.#awaitGoals(older)]);
    faults.endRound();
  }

  /** Replaces the rings with new Helm releases, and waits until they have reached their configured stages. */
  async renew(names: readonly RingName[]): Promise<void> {
    await this.removeRings(names);
    await Promise.all(names.map((name) => this.startRing(name)));
    await this.#awaitGoals(names);
  }

  /** As `helm install` does, without any setting for Ringfence. */
  startRing(name: RingName): Promise<void> {
    this.faults.forRound({ kind: 'below_enforce', ring: name });
    return this.ring(name).scale(firstSizeOf(name));
  }

  /**
   * Uninstalls the rings' Helm releases, so that no old member joins a new ring. `ring(name)` is then the next release,
   * which has no pods until `startRing`.
   */
  async removeRings(names: readonly RingName[]): Promise<void> {
    if (names.length === 0) return;
    await Promise.all(names.map((name) => this.#rings.get(name)?.remove()));
    const release = `release-${++this.#releases}`;
    for (const name of names) {
      const model = new StageModel(this.#stageOfRing.get(name), this.#defaultStage);
      const ring = new SimulatedRing(this.world, name, release, model);
      ring.smallPods = this.#smallPods;
      ring.annotateNamespace(undefined);
      this.#rings.set(name, ring);
    }
  }

  async #awaitGoals(names: readonly RingName[]): Promise<void> {
    const untilMs = this.world.nowMs + SETTLE_MS;
    for (const ring of names.map((name) => this.ring(name))) {
      const goal = ring.model.ringStages().highest;
      while (ring.status()?.stages?.join() !== goal) {
        if (this.world.nowMs > untilMs)
          throw new Error(`${ring.name} has not reached ${goal} by itself: ${readyOf(ring.status())?.message}`);
        await this.world.sleep(1_000);
      }
    }
  }

  /** Sets `gateway.rings[].stage`, or without a ring `gateway.stage`. Resolves when all gateways have the new values. */
  async setStageInValues(stage: ConfiguredStage, ring?: RingName): Promise<void> {
    if (ring === undefined) this.#defaultStage = stage;
    else this.#stageOfRing.set(ring, stage);
    this.world.values = this.#values();
    await Promise.all(
      this.world.gateways.map(async (gateway) => {
        await this.world.sleepBetween(0, VALUES_DELAY_MAX_MS);
        gateway.syncValues();
      }),
    );
  }

  #values(): object {
    return {
      stage: this.#defaultStage,
      rings: RINGS.map((name) => ({ ring: `*.${name}`, stage: this.#stageOfRing.get(name) })),
    };
  }
}

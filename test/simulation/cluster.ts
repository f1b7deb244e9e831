/** The simulated cluster as a scene sees it: the chart is installed, and three rings run. */

import type { RingName } from '../days/draw.ts';
import { FaultLog } from '../days/fault-log.ts';
import type { World } from './model/world.ts';
import { SimulatedRing } from './ring.ts';
import { RINGS } from './scene.ts';
import { type ConfiguredStage, StageModel } from './stage-model.ts';

/** The kubelets update a mounted ConfigMap at different times, within this time. */
const VALUES_DELAY_MAX_MS = 10_000;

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

  async start(names: readonly RingName[] = RINGS): Promise<void> {
    const { world } = this;
    for (const name of RINGS) world.api.create('namespaces', { metadata: { name } });
    world.values = this.#values();
    for (const gateway of world.gateways) gateway.createPod();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await world.sleep(5_000);
    await this.renew(names);
  }

  /** Replaces the rings with new Helm releases. All stop before any starts, so that no old member joins a new ring. */
  async renew(names: readonly RingName[]): Promise<void> {
    await Promise.all(names.map((name) => this.#rings.get(name)?.remove()));
    const release = `release-${++this.#releases}`;
    for (const name of names) {
      const model = new StageModel(this.#stageOfRing.get(name), this.#defaultStage);
      this.#rings.set(name, new SimulatedRing(this.world, name, release, model));
      this.ring(name).smallPods = this.#smallPods;
    }
    await Promise.all(names.map((name) => this.ring(name).create()));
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

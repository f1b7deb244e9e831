/** Runs a scene that is written as code, for checks that the text of a scene cannot express. */

import { STAGES, type Stage } from '../../src/core/policy/stage.ts';
import type { RingName } from '../days/draw.ts';
import { foreignersIn, gapsIn } from '../days/judge.ts';
import { World } from './model/world.ts';
import { SimulatedRing } from './ring.ts';
import { StageModel } from './stage-model.ts';

const POLL_MS = 100;
const TIMEOUT_MS = 300_000;
/** Longer than the members need to declare a silent member dead. */
const AFTERMATH_MS = 30_000;

/** A cluster with one ring and its unfenced twin. At first, it has neither pods nor gateways. */
export class Script {
  readonly world = new World();
  readonly ring: SimulatedRing;

  constructor(name: RingName) {
    this.ring = new SimulatedRing(this.world, name, 'prod', new StageModel(undefined, 'auto'));
  }

  /**
   * Resolves with the result of `scene`. Rejects if the ring has declared a running member dead, has learned of a
   * foreign member, or is incomplete at the end.
   */
  async play<Seen>(scene: () => Promise<Seen>): Promise<Seen> {
    const { world, ring } = this;
    let seen: Seen | undefined;
    await world.run(process.env['SEED'] ?? '1', async () => {
      world.api.create('namespaces', { metadata: { name: ring.name } });
      seen = await scene();
      await world.sleep(AFTERMATH_MS);
      const faults = this.#memberFaults();
      if (faults.length > 0) throw new Error(faults.join('\n'));
    });
    return seen as Seen;
  }

  /** Starts the gateways. `stage` is `gateway.stage` in the chart's values. */
  async install(stage: Stage | 'auto'): Promise<void> {
    const { world } = this;
    world.values = { stage };
    for (const gateway of world.gateways) gateway.createPod();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
  }

  /** Starts the gateways, and then a ring of four members. Resolves once the ring has settled at `enforce`. */
  async startAtEnforce(): Promise<void> {
    await this.install('enforce');
    await this.world.sleep(5_000);
    await this.ring.scale(4);
    await this.waitForGoal('at enforce, goal enforce from gateway.stage');
    await this.world.sleep(AFTERMATH_MS);
  }

  /** The stages of the ring's fences, lowest first and without duplicates. */
  stages(): string {
    const fences = this.ring.fences();
    return STAGES.filter((stage) => fences.some((fence) => fence.stage === stage)).join();
  }

  /** The stages that the ring's fences have logged since `sinceMs`, in that order and without duplicates. */
  loggedStages(sinceMs = 0): readonly string[] {
    const entries = this.world.lines
      .filter(({ atMs, text }) => atMs >= sinceMs && text.startsWith('{'))
      .map(({ text }) => JSON.parse(text))
      .filter(({ fence }) => fence !== undefined);
    return [...new Set(entries.flatMap(({ to, stage }) => to ?? stage ?? []))];
  }

  /** The stages and the target stage in the GossipRing's status. */
  goal(): string {
    const { stages, goal, goalSource } = this.ring.status() ?? {};
    return `at ${stages}, goal ${goal} from ${goalSource}`;
  }

  waitForStages(wanted: string): Promise<void> {
    return this.waitFor(() => this.stages(), wanted);
  }

  waitForGoal(wanted: string): Promise<void> {
    return this.waitFor(() => this.goal(), wanted);
  }

  /** Polls until `read` returns `wanted`. Rejects after five minutes. */
  async waitFor<Value>(read: () => Value | Promise<Value>, wanted: Value): Promise<void> {
    const deadlineMs = this.world.nowMs + TIMEOUT_MS;
    for (let found = await read(); found !== wanted; found = await read()) {
      if (this.world.nowMs > deadlineMs) throw new Error(`expected "${wanted}", but found "${found}"`);
      await this.world.sleep(POLL_MS);
    }
  }

  #memberFaults(): readonly string[] {
    const { fenced } = this.ring.look();
    const faults = [
      ...gapsIn(fenced, 0),
      ...this.ring.declaredDead().map((name) => `${name} was declared dead`),
      ...foreignersIn(fenced, 0).living.map((name) => `${name} is in the ring`),
    ];
    if (this.ring.hasMetForeignMember) faults.push('the ring has learned of a foreign member');
    return faults;
  }
}

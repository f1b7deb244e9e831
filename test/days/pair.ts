/** A fenced ring and its unfenced twin. Whatever happens to the members of one happens to those of the other at the same time. */
import type { RingStatus } from '../../src/modes/leader/status/status.ts';
import { sleep, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { type Component, GOSSIP_PORT, labelsOf, portsOf, TEMPO } from '../lab/chart-shapes.ts';
import { type ConfiguredStage, StageModel } from '../simulation/stage-model.ts';
import { APPS, type RingName } from './draw.ts';
import { componentOf, firstSizeOf, idlePodsOf } from './layout.ts';
import type { Template } from './pods.ts';
import type { World } from './world.ts';

/** As `minReadySeconds`: a new pod is in its Service's DNS record before the next one starts. */
const READY_MS = 2_000;
const TLS_FLAGS = [
  'enabled',
  'cert-path=/secrets/cert',
  'key-path=/secrets/cert-key',
  'ca-path=/secrets/cert',
  'insecure-skip-verify',
];

const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, i) => from + i);
export const heirOf = (group: string): string => `heir-of-${group}`;

export class Pair {
  readonly name: RingName;
  /** The fenced ring's group of pods, and the twin's. */
  readonly groups: readonly [string, string];
  /** The number of pods that gossip. */
  size = 0;
  label = 'none';
  hasTls = false;
  lacksKey = false;
  /** The stages that the day has asked for. */
  model = new StageModel(undefined, 'auto');
  readonly #world: World;
  #generation = 0;

  constructor(world: World, name: RingName) {
    this.#world = world;
    this.name = name;
    this.groups = [name, `twin-${name}`];
  }

  /** What the gateways call the fenced ring. */
  get ring(): string {
    return `release-${this.#generation}.${this.name}`;
  }

  /** The numbers of all pods, the idle ones included. */
  get indices(): readonly number[] {
    return this.#indicesAt(this.size);
  }

  async onBoth(act: (group: string) => Promise<unknown>): Promise<void> {
    await Promise.all(this.groups.map(act));
  }

  /** Without a component, a member of dskit is an ingester. All keep dskit's default timers, which the judge's waits are made for. */
  template(group: string, component?: Component): Template {
    const flags = [
      '-ingester.heartbeat-period=3s',
      ...(this.name === 'logs' ? ['-memberlist.rejoin-interval=15s'] : []),
      ...(this.hasTls ? TLS_FLAGS.map((flag) => `-memberlist.tls-${flag}`) : []),
    ];
    const env = {
      INGESTER_FLAGS: flags.join(' '),
      CLUSTER_LABEL: this.label === 'none' ? '' : `${this.label}-${group}`,
      GOSSIP_KEY_FILE: this.name === 'sealed' ? '/secrets/gossip-key' : '',
      ROLE: component?.role ?? 'ingester',
    };
    const release = `release-${this.#generation}`;
    const selected = component
      ? labelsOf(TEMPO, release, component)
      : { 'app.kubernetes.io/part-of': 'memberlist', 'app.kubernetes.io/instance': release };
    const ports = component ? portsOf(TEMPO) : [{ name: 'gossip', containerPort: GOSSIP_PORT }];
    return { group, app: APPS[this.name], joins: group, labels: group === this.name ? selected : {}, ports, env };
  }

  async start(indices: readonly number[]): Promise<void> {
    await this.onBoth((group) =>
      Promise.all(
        indices.map((index) => this.#world.pods.start(this.template(group, componentOf(this.name, index)), index)),
      ),
    );
    await sleep(READY_MS);
  }

  async replace(indices: readonly number[]): Promise<void> {
    await this.onBoth((group) => this.#world.pods.end(group, indices));
    await this.start(indices);
  }

  async roll(): Promise<void> {
    for (const index of this.indices.toReversed()) await this.replace([index]);
  }

  /** The first member starts with only the idle pods, and all others at once. At size 0 the idle pods stop too. */
  async scale(size: number): Promise<void> {
    if (this.size === 0 && size > 1) await this.scale(1);
    const [before, after] = [this.indices, this.#indicesAt(size)];
    if (size > this.size) await this.start(after.filter((index) => !before.includes(index)));
    else {
      const surplus = before.filter((index) => !after.includes(index));
      await this.onBoth((group) => this.#world.pods.end(group, surplus));
    }
    this.size = size;
  }

  async remove(): Promise<void> {
    await Promise.all(
      [...this.groups, ...this.groups.map(heirOf)].map((group) => this.#world.pods.end(group, undefined, 1)),
    );
    Object.assign(this, { size: 0, label: 'none', hasTls: false });
  }

  /** Starts both as new releases. The fenced one is born at `enforce`, which spares it the climb, and then goes by the chart's values. */
  async create(): Promise<void> {
    const { stage, stageOfRing } = this.#world.values;
    this.model = new StageModel(stageOfRing[this.name] as ConfiguredStage | undefined, stage as ConfiguredStage);
    this.#generation++;
    await this.annotateNamespace('enforce');
    await this.scale(firstSizeOf(this.name));
    await waitUntil(`${this.ring} is at enforce`, async () => {
      const status = await this.status();
      return status?.stage === 'enforce' && status.fenced === this.indices.length ? [] : [`${JSON.stringify(status)}`];
    });
    await this.annotateNamespace(null);
  }

  /** Call it whenever `model` or `hasTls` has changed, before the change is made in the cluster. */
  recordFaults(): void {
    const { faults } = this.#world;
    faults.recordStages(this.name, this.model.stagesInRound());
    if (this.hasTls) faults.forRound({ kind: 'tls', ring: this.name });
  }

  async annotateNamespace(stage: string | null): Promise<void> {
    await this.#world.api('PATCH', `/api/v1/namespaces/${this.name}`, stageAnnotation(stage));
  }

  async setSpec(spec: object): Promise<void> {
    await this.#world.api('PATCH', this.#objectPath(), { spec });
  }

  async status(): Promise<RingStatus | undefined> {
    return (await this.#world.api<{ status?: RingStatus }>('GET', this.#objectPath())).status;
  }

  #indicesAt(size: number): readonly number[] {
    return size === 0 ? [] : [...range(0, size), ...idlePodsOf(this.name)];
  }

  #objectPath(): string {
    return `/apis/ringfence.dev/v1alpha1/namespaces/${this.name}/gossiprings/${this.ring}`;
  }
}

/** A patch. Null removes the annotation. */
export const stageAnnotation = (stage: string | null): object => ({
  metadata: { annotations: { 'ringfence.dev/stage': stage } },
});

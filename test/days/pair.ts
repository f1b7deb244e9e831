/** A fenced ring and its unfenced twin. Whatever happens to the members of one happens to those of the other at the same time. */
import type { RingStatus } from '../../src/modes/leader/status.ts';
import { sleep, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import { APPS, type RingName } from './draw.ts';
import type { Template } from './pods.ts';
import type { World } from './world.ts';

const FIRST_SIZE = 3;
/** As `minReadySeconds`: a new pod is in its Service's DNS record before the next one starts. */
const READY_MS = 2_000;
const TLS_FLAGS = [
  'enabled',
  'cert-path=/secrets/cert',
  'key-path=/secrets/cert-key',
  'ca-path=/secrets/cert',
  'insecure-skip-verify',
];

export const range = (from: number, to: number): number[] => Array.from({ length: to - from }, (_, i) => from + i);
export const heirOf = (group: string): string => `heir-of-${group}`;

export class Pair {
  readonly name: RingName;
  /** The fenced ring's group of pods, and the twin's. */
  readonly groups: readonly [string, string];
  size = 0;
  label = 'none';
  hasTls = false;
  lacksKey = false;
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

  async onBoth(act: (group: string) => Promise<unknown>): Promise<void> {
    await Promise.all(this.groups.map(act));
  }

  template(group: string): Template {
    const flags = [
      '-ingester.heartbeat-period=3s',
      ...(this.name === 'logs' ? ['-memberlist.rejoin-interval=15s'] : []),
      ...(this.hasTls ? TLS_FLAGS.map((flag) => `-memberlist.tls-${flag}`) : []),
    ];
    const env = {
      INGESTER_FLAGS: flags.join(' '),
      CLUSTER_LABEL: this.label === 'none' ? '' : `${this.label}-${group}`,
      GOSSIP_KEY_FILE: this.name === 'sealed' ? '/secrets/gossip-key' : '',
    };
    const selected = {
      'app.kubernetes.io/part-of': 'memberlist',
      'app.kubernetes.io/instance': `release-${this.#generation}`,
    };
    return { group, app: APPS[this.name], joins: group, labels: group === this.name ? selected : {}, env };
  }

  async start(indices: readonly number[]): Promise<void> {
    await this.onBoth((group) =>
      Promise.all(indices.map((index) => this.#world.pods.start(this.template(group), index))),
    );
    await sleep(READY_MS);
  }

  async replace(indices: readonly number[]): Promise<void> {
    await this.onBoth((group) => this.#world.pods.end(group, indices));
    await this.start(indices);
  }

  async roll(): Promise<void> {
    for (const index of range(0, this.size).reverse()) await this.replace([index]);
  }

  /** The first pod starts alone, and all others at once. */
  async scale(size: number): Promise<void> {
    if (this.size === 0 && size > 1) await this.scale(1);
    if (size > this.size) await this.start(range(this.size, size));
    else await this.onBoth((group) => this.#world.pods.end(group, range(size, this.size)));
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
    this.#generation++;
    await this.annotateNamespace('enforce');
    await this.scale(FIRST_SIZE);
    await waitUntil(`${this.ring} is at enforce`, async () => {
      const status = await this.status();
      return status?.stage === 'enforce' && status.fenced === this.size ? [] : [`${JSON.stringify(status)}`];
    });
    await this.annotateNamespace(null);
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

  #objectPath(): string {
    return `/apis/ringfence.dev/v1alpha1/namespaces/${this.name}/gossiprings/${this.ring}`;
  }
}

/** A patch. Null removes the annotation. */
export const stageAnnotation = (stage: string | null): object => ({
  metadata: { annotations: { 'ringfence.dev/stage': stage } },
});

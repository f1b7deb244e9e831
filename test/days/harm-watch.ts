/** Polls the tables and the logs of all members on the real nodes, and reports them to the harm recorder. */

import { sleep } from '../kubernetes/rig/nodes/cluster.ts';
import type { KubernetesObject } from '../kubernetes/rig/tools.ts';
import { containerOf, isRunning } from './api.ts';
import { type Death, DeathLog } from './death-log.ts';
import { RING_NAMES } from './draw.ts';
import { type Apps, HarmRecorder, type Run, type RunTable } from './harm-recorder.ts';
import type { Table } from './judge.ts';
import { envOf, HEARTBEAT_MAX_AGE_MS, readTable } from './look.ts';
import type { World } from './world.ts';

/** Less than memberlist needs to declare a member dead, so no foreign member comes and goes between two polls. */
const POLL_MS = 4_000;

interface Answer {
  readonly run: Run;
  readonly table: Table;
  readonly askedMs: number;
}

export class NodeHarmWatch implements Apps {
  readonly recorder = new HarmRecorder(this);
  readonly #world: World;
  readonly #deathLog: DeathLog;
  /** The last answer of each running container, by its id. A member that is too busy to answer still counts. */
  readonly #answers = new Map<string, Answer>();
  readonly #asking = new Set<string>();
  /** Every member that has ever answered, by its name. */
  readonly #runs = new Map<string, Run>();
  /** A death is a harm once its member answers a later question. */
  #deaths: (Death & { readonly atMs: number })[] = [];
  #isStopped = false;

  constructor(world: World) {
    this.#world = world;
    this.#deathLog = new DeathLog(world);
  }

  get nowMs(): number {
    return Date.now();
  }

  /** Polls until `stop`. */
  async run(): Promise<void> {
    while (!this.#isStopped) {
      const list = await this.#world.api<{ items: KubernetesObject[] }>('GET', '/api/v1/pods?labelSelector=group');
      this.#poll(list.items.filter((pod) => isRunning(pod) && envOf(pod, 'ROLE') !== 'idle'));
      await sleep(POLL_MS);
    }
  }

  stop(): void {
    this.#isStopped = true;
  }

  runningIn(ring: string): readonly Run[] {
    return [...this.#answers.values()].flatMap(({ run }) => (run.ring === ring ? run : []));
  }

  isFenced(ring: string): boolean {
    return (RING_NAMES as readonly string[]).includes(ring);
  }

  #poll(pods: readonly KubernetesObject[]): void {
    const containers = pods.map(containerOf);
    for (const [container, { run, askedMs }] of this.#answers) {
      // The API server lists the pods of a node without power as running.
      if (!containers.includes(container) || askedMs <= this.#lastPowerCutMs(run.node)) this.#answers.delete(container);
    }
    this.#recordDeaths();
    const judged = [...this.#answers.values()].filter(({ run }) => !run.ring.startsWith('heir-'));
    this.recorder.sample(judged.map((answer) => this.#tableOf(answer)));
    for (const pod of pods) void this.#ask(pod);
  }

  async #ask(pod: KubernetesObject): Promise<void> {
    const container = containerOf(pod);
    if (this.#asking.has(container)) return;
    this.#asking.add(container);
    const askedMs = this.nowMs;
    // A member that is starting, stopping or frozen does not answer.
    const table = await readTable(this.#world, pod).catch(() => undefined);
    this.#asking.delete(container);
    if (table === undefined) return;
    const run = this.#runs.get(table.name) ?? this.#newRun(pod, table.name);
    this.#runs.set(run.name, run);
    const known = namesIn(this.#answers.get(container)?.table);
    this.#answers.set(container, { run, table, askedMs });
    for (const name of namesIn(table)) if (!known.includes(name)) this.recorder.recordJoin(this.#runOf(name), run);
  }

  #recordDeaths(): void {
    const answers = [...this.#answers.values()];
    const fresh = this.#deathLog.readNew().map((death) => ({ ...death, atMs: this.nowMs }));
    const deaths = [...this.#deaths, ...fresh];
    this.#deaths = [];
    for (const death of deaths) {
      const answer = answers.find(({ run }) => run.name === death.member);
      const observer =
        [...this.#runs.values()].findLast(({ pod }) => pod === death.observerPod) ?? this.#runOf(death.observerPod);
      if (answer === undefined || observer.ring !== answer.run.ring) continue;
      if (answer.askedMs >= death.atMs) this.recorder.recordDeath(answer.run, observer, death.atMs);
      else this.#deaths.push(death);
    }
  }

  /** A member of dskit counts as listed only while its heartbeats arrive too. */
  #tableOf({ run, table, askedMs }: Answer): RunTable {
    const instances = Object.entries(table.heartbeats ?? {});
    const beating = instances.flatMap(([id, atS]) => (askedMs - atS * 1_000 <= HEARTBEAT_MAX_AGE_MS ? id : []));
    const ingesters = [...this.#answers.values()].filter(
      (other) => other.run.ring === run.ring && other.table.heartbeats && !other.table.lacksInstance,
    );
    const silent = ingesters.flatMap(({ run }) => (beating.includes(run.pod) ? [] : run.name));
    const members = table.alive.filter((name) => !silent.includes(name)).map((name) => this.#runOf(name));
    const onlyInstances = beating.filter((id) => !members.some(({ pod }) => pod === id));
    return {
      observer: run,
      listed: [...members, ...onlyInstances.map((id) => this.#runOf(id))],
      stale: instances.flatMap(([id]) => (beating.includes(id) ? [] : this.#runOf(id))),
    };
  }

  #newRun(pod: KubernetesObject, name: string): Run {
    const { metadata, spec } = pod;
    const createdMs = Date.parse(metadata.creationTimestamp);
    const powerCutMs = this.#lastPowerCutMs(spec.nodeName);
    return {
      name,
      ring: metadata.namespace,
      pod: metadata.name,
      node: spec.nodeName,
      label: envOf(pod, 'CLUSTER_LABEL') ?? '',
      createdMs,
      sandboxMs: Math.max(createdMs, powerCutMs),
      // The chart is installed without the webhook.
      canWait: false,
    };
  }

  /** Of a member that has not answered yet, or of a hash ring instance, only the name is known. It begins with that of the pod. */
  #runOf(name: string): Run {
    const [pod = name, ring = name] = /^(.*?)-\d+(?=-|$)/.exec(name) ?? [];
    const unknown = { node: '', label: '', createdMs: 0, sandboxMs: 0, canWait: false };
    return this.#runs.get(name) ?? { name, ring, pod, ...unknown };
  }

  #lastPowerCutMs(name: string): number {
    return this.#world.faults.all.findLast(({ kind, node }) => kind === 'power_cut' && node === name)?.fromMs ?? 0;
  }
}

function namesIn(table: Table | undefined): readonly string[] {
  return table === undefined ? [] : [...table.alive, ...table.gone];
}

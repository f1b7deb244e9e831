/** Reports the events and the tables of all simulated apps to the harm recorder. */

import type { TableEvent } from '../../src/commands/demo/table.ts';
import { type Apps, HarmRecorder, type RunTable } from '../days/harm-recorder.ts';
import type { Cluster } from './cluster.ts';
import type { AppRun } from './model/pod.ts';

const SAMPLE_MS = 1_000;

export class HarmWatch implements Apps {
  readonly recorder = new HarmRecorder(this);
  readonly #cluster: Cluster;

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  get nowMs(): number {
    return this.#cluster.world.nowMs;
  }

  /** Watches until the scene ends. */
  start(): void {
    this.#cluster.world.tableListeners.add((observer, event) => this.#onEvent(observer, event));
    this.#sample();
  }

  runningIn(group: string): readonly AppRun[] {
    const { nodes, appRuns } = this.#cluster.world;
    const pods = nodes.flatMap(({ pods }) => [...pods.values()]).filter(({ spec }) => spec.namespace === group);
    return pods.flatMap(({ member }) => appRuns.get(member?.name ?? '') ?? []).filter(isRunning);
  }

  isFenced(ring: string): boolean {
    return this.#cluster.rings.some(({ name }) => name === ring);
  }

  #onEvent(observer: AppRun, { kind, name }: TableEvent): void {
    const member = this.#cluster.world.appRuns.get(name);
    if (member === undefined) return;
    if (kind === 'joined') this.recorder.recordJoin(member, observer);
    if (kind === 'died' && this.#isFirstDeath(member, observer)) this.recorder.recordDeath(member, observer);
  }

  /** A death spreads to the other members, but it is one harm. */
  #isFirstDeath(member: AppRun, observer: AppRun): boolean {
    const others = this.runningIn(member.ring).filter((run) => run !== observer);
    const hasDeath = ({ appPod }: AppRun) =>
      appPod.member?.members().some(({ name, state }) => name === member.name && state === 'dead');
    return member.ring === observer.ring && isRunning(member) && isRunning(observer) && !others.some(hasDeath);
  }

  #sample(): void {
    const { world, rings } = this.#cluster;
    this.#cluster.recordStages();
    const running = rings.flatMap(({ groups }) => groups).flatMap((group) => this.runningIn(group));
    this.recorder.sample(running.map((observer) => this.#tableOf(observer)));
    world.process.after(SAMPLE_MS, () => this.#sample());
  }

  #tableOf(observer: AppRun): RunTable {
    const listed = (observer.appPod.member?.members() ?? [])
      .filter(({ state }) => state === 'alive' || state === 'suspect')
      .flatMap(({ name }) => this.#cluster.world.appRuns.get(name) ?? []);
    return { observer, listed };
  }
}

/** The app of a pod that is being deleted is no member any more. */
function isRunning({ name, appPod }: AppRun): boolean {
  return appPod.member?.name === name && !appPod.isTerminating;
}

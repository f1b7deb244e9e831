/** Records every harm when it happens, from the events and the tables of all apps. */

import type { TableEvent } from '../../src/commands/demo/table.ts';
import { type Harm, type HarmKind, OUTSIDE_AFTER_MS } from '../days/harms.ts';
import type { Cluster } from './cluster.ts';
import type { AppRun } from './model/pod.ts';

const SAMPLE_MS = 1_000;

interface OpenHarm extends Harm {
  untilMs: number;
}

export class HarmWatch {
  readonly #cluster: Cluster;
  /** Those of the twins too. */
  #harms: OpenHarm[] = [];
  /** The last harm of each kind between two members. */
  readonly #latest = new Map<string, OpenHarm>();
  /** Since when one member has lacked another at every sample. */
  #missingSinceMs = new Map<string, number>();

  constructor(cluster: Cluster) {
    this.#cluster = cluster;
  }

  /** Watches until the scene ends. */
  start(): void {
    this.#cluster.world.tableListeners.add((observer, event) => this.#onEvent(observer, event));
    this.#sample();
  }

  /** Returns the harms since the last call. One that goes on is recorded again. */
  take(): readonly Harm[] {
    const harms = this.#harms;
    this.#harms = [];
    this.#latest.clear();
    return harms;
  }

  /** Drops the harms of members that were created before `beforeMs`, in rings that have been replaced since. */
  forget(rings: readonly string[], beforeMs: number): void {
    const isReplaced = ({ ring, createdMs }: Harm['member']) => rings.includes(ring) && createdMs < beforeMs;
    this.#harms = this.#harms.filter(({ member, observer }) => !isReplaced(member) && !isReplaced(observer));
  }

  #onEvent(observer: AppRun, { kind, name }: TableEvent): void {
    const member = this.#cluster.world.appRuns.get(name);
    if (member === undefined) return;
    if (member.ring === observer.ring) {
      if (kind === 'died' && this.#isFirstDeath(member, observer)) this.#record('declared_dead', member, observer);
    } else if (kind === 'joined') {
      if (this.#isFenced(observer) && isRunning(observer)) this.#record('foreign', member, observer);
      if (this.#isFenced(member)) this.#record('leaked', member, observer);
    }
  }

  /** A death spreads to the other members, but it is one harm. */
  #isFirstDeath(member: AppRun, observer: AppRun): boolean {
    const others = this.#runningIn(member.ring).filter((run) => run !== observer);
    const hasDeath = ({ appPod }: AppRun) =>
      appPod.member?.members().some(({ name, state }) => name === member.name && state === 'dead');
    return isRunning(member) && isRunning(observer) && !others.some(hasDeath);
  }

  #sample(): void {
    const { world, rings, faults } = this.#cluster;
    const missingSinceMs = new Map<string, number>();
    for (const ring of rings) {
      const stages = ring.stagesInRound();
      if (stages.includes('observe')) faults.forRound({ kind: 'open', ring: ring.name });
      if (stages.some((stage) => stage !== 'enforce')) faults.forRound({ kind: 'below_enforce', ring: ring.name });
      for (const group of ring.groups) {
        const running = this.#runningIn(group);
        for (const observer of running) this.#checkTable(observer, running, missingSinceMs);
      }
    }
    this.#missingSinceMs = missingSinceMs;
    world.process.after(SAMPLE_MS, () => this.#sample());
  }

  #checkTable(observer: AppRun, running: readonly AppRun[], missingSinceMs: Map<string, number>): void {
    const { appRuns, nowMs } = this.#cluster.world;
    const listed = (observer.appPod.member?.members() ?? [])
      .filter(({ state }) => state === 'alive' || state === 'suspect')
      .flatMap(({ name }) => appRuns.get(name) ?? []);
    for (const member of running.filter((run) => run !== observer && !listed.includes(run))) {
      const pair = `${observer.name} ${member.name}`;
      const sinceMs = this.#missingSinceMs.get(pair) ?? nowMs;
      missingSinceMs.set(pair, sinceMs);
      if (nowMs - sinceMs >= OUTSIDE_AFTER_MS) this.#record('outside', member, observer);
    }
    if (!this.#isFenced(observer)) return;
    for (const member of listed) if (member.ring !== observer.ring) this.#record('foreign', member, observer);
  }

  #record(kind: HarmKind, member: AppRun, observer: AppRun): void {
    const { nowMs } = this.#cluster.world;
    const key = `${kind} ${member.name} ${kind === 'leaked' ? observer.ring : observer.name}`;
    const latest = this.#latest.get(key);
    // The members of a foreign ring tell each other, which is no further leak.
    if (latest !== undefined && kind === 'leaked') return;
    if (latest !== undefined && nowMs - latest.untilMs <= SAMPLE_MS) {
      latest.untilMs = nowMs;
      return;
    }
    const ringMembers = this.#runningIn((kind === 'leaked' ? member : observer).ring);
    const harm = { kind, member, observer, ringMembers, fromMs: nowMs, untilMs: nowMs };
    this.#harms.push(harm);
    this.#latest.set(key, harm);
  }

  #runningIn(group: string): readonly AppRun[] {
    const { nodes, appRuns } = this.#cluster.world;
    const pods = nodes.flatMap(({ pods }) => [...pods.values()]).filter(({ spec }) => spec.namespace === group);
    return pods.flatMap(({ member }) => appRuns.get(member?.name ?? '') ?? []).filter(isRunning);
  }

  #isFenced({ ring }: AppRun): boolean {
    return this.#cluster.rings.some(({ name }) => name === ring);
  }
}

/** The app of a pod that is being deleted is no member any more. */
function isRunning({ name, appPod }: AppRun): boolean {
  return appPod.member?.name === name && !appPod.isTerminating;
}

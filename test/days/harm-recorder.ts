/** Turns the events and the tables of all apps into harms. The simulation and the real nodes both feed it. */

import { type Harm, type HarmKind, type Member, OUTSIDE_AFTER_MS } from './harms.ts';

/** A member list reaches all members of a ring within this time. */
const PUSH_PULL_INTERVAL_MS = 30_000;

/** One start of an app, and the name of its member. */
export interface Run extends Member {
  readonly name: string;
}

export interface RunTable {
  readonly observer: Run;
  /** The members that it takes for running. */
  readonly listed: readonly Run[];
  /** The owners of the hash ring instances whose heartbeats have ended. */
  readonly stale?: readonly Run[];
}

export interface Apps {
  readonly nowMs: number;
  runningIn(ring: string): readonly Run[];
  isFenced(ring: string): boolean;
}

interface OpenHarm extends Harm {
  untilMs: number;
}

export class HarmRecorder {
  readonly #apps: Apps;
  /** Those of the twins too. */
  #harms: OpenHarm[] = [];
  /** The last harm of each kind between two members. */
  readonly #latest = new Map<string, OpenHarm>();
  /** Since when one member has lacked another at every sample. */
  #missingSinceMs = new Map<string, number>();
  /** The pairs of members of which the first has ever listed the second. */
  readonly #met = new Set<string>();
  #present: readonly Harm[] = [];
  #sampledMs = 0;

  constructor(apps: Apps) {
    this.#apps = apps;
  }

  /** What was wrong at the last sample, as if it never ended. */
  get present(): readonly Harm[] {
    return this.#present;
  }

  /** The deaths in the ring since `take`. */
  deathsIn(ring: string): readonly Harm[] {
    return this.#harms.filter(({ kind, member }) => kind === 'declared_dead' && member.ring === ring);
  }

  /** The deaths within the last push/pull interval. A member that keeps flapping always has one. */
  recentDeathsIn(ring: string): readonly Harm[] {
    return this.deathsIn(ring).filter(({ fromMs }) => this.#apps.nowMs - fromMs <= PUSH_PULL_INTERVAL_MS);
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
    const isReplaced = ({ ring, createdMs }: Member) => rings.includes(ring) && createdMs < beforeMs;
    this.#harms = this.#harms.filter(({ member, observer }) => !isReplaced(member) && !isReplaced(observer));
  }

  /** Call it once for each death of a running member, however many members hear of it. */
  recordDeath(member: Run, observer: Run, atMs = this.#apps.nowMs): void {
    // The foreign pods that reuse addresses can form a ring of their own, which is not judged.
    if (!this.#apps.isFenced(member.ring.replace(/^twin-/, ''))) return;
    this.#harms.push({ ...this.#harmOf('declared_dead', member, observer), fromMs: atMs, untilMs: atMs });
  }

  recordJoin(member: Run, observer: Run): void {
    const apps = this.#apps;
    if (member.ring === observer.ring) return;
    const isRunning = apps.runningIn(observer.ring).some(({ name }) => name === observer.name);
    if (apps.isFenced(observer.ring) && isRunning) this.#record('foreign', member, observer);
    if (apps.isFenced(member.ring)) this.#record('leaked', member, observer);
  }

  /** Takes the tables of all running members of the fenced rings and their twins. */
  sample(tables: readonly RunTable[]): void {
    const { nowMs } = this.#apps;
    const missingSinceMs = new Map<string, number>();
    const present: Harm[] = [];
    for (const table of tables) {
      const { observer } = table;
      for (const member of table.listed) this.#met.add(pairOf(observer, member));
      for (const { kind, member } of this.#errorsIn(table)) {
        present.push({ ...this.#harmOf(kind, member, observer), untilMs: Number.POSITIVE_INFINITY });
        const sinceMs = this.#missingSinceMs.get(pairOf(observer, member)) ?? nowMs;
        if (kind === 'outside') missingSinceMs.set(pairOf(observer, member), sinceMs);
        if (kind !== 'outside' || nowMs - sinceMs >= OUTSIDE_AFTER_MS) this.#record(kind, member, observer);
      }
    }
    this.#missingSinceMs = missingSinceMs;
    this.#present = present;
    this.#sampledMs = nowMs;
  }

  #errorsIn({ observer, listed, stale = [] }: RunTable): readonly { kind: HarmKind; member: Run }[] {
    const isListed = (member: Run) => [observer, ...listed].some(({ name }) => name === member.name);
    const isForeign = ({ ring }: Run) => ring !== observer.ring && this.#apps.isFenced(observer.ring);
    const missing = this.#apps.runningIn(observer.ring).filter((member) => !isListed(member));
    return [
      ...missing.map((member) => ({ kind: 'outside' as const, member })),
      ...listed.filter(isForeign).map((member) => ({ kind: 'foreign' as const, member })),
      ...stale.filter(isForeign).map((member) => ({ kind: 'leftover' as const, member })),
    ];
  }

  #record(kind: HarmKind, member: Run, observer: Run): void {
    const key = `${kind} ${member.name} ${kind === 'leaked' ? observer.ring : observer.name}`;
    const latest = this.#latest.get(key);
    // The members of a foreign ring tell each other, which is no further leak.
    if (latest !== undefined && kind === 'leaked' && this.#apps.nowMs - latest.fromMs <= PUSH_PULL_INTERVAL_MS) return;
    if (latest !== undefined && latest.untilMs >= this.#sampledMs) {
      latest.untilMs = this.#apps.nowMs;
      return;
    }
    const harm = this.#harmOf(kind, member, observer);
    this.#harms.push(harm);
    this.#latest.set(key, harm);
  }

  #harmOf(kind: HarmKind, member: Run, observer: Run): OpenHarm {
    const { nowMs } = this.#apps;
    const ringMembers = this.#apps.runningIn((kind === 'leaked' ? member : observer).ring);
    const haveMet = this.#met.has(pairOf(observer, member));
    return { kind, member, observer, ringMembers, haveMet, fromMs: nowMs, untilMs: nowMs };
  }
}

function pairOf(observer: Run, member: Run): string {
  return `${observer.name} ${member.name}`;
}

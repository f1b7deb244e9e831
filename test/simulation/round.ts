/** What the operations of one round share, and what they leave for the judge. */

import type { Cluster } from './cluster.ts';
import type { SimulatedRing } from './ring.ts';

export class RoundState {
  readonly cluster: Cluster;
  /** Each ends a fault that lasts until the rings have been judged. They are then judged again. */
  readonly undos: (() => Promise<unknown>)[] = [];
  /** The rings for which a `--fleet` command may have no record at some gateway. */
  readonly missedCommands = new Set<SimulatedRing>();
  /** The names of the pods whose stage annotation has changed. A gateway may apply that after a later command. */
  readonly annotatedPods = new Set<string>();
  /** The stage commands that are running. */
  readonly commands = new Set<{ readonly ring: SimulatedRing; overlaps: boolean }>();
  /** The `expect` operations that were not met. */
  readonly faults: string[] = [];
  /** The last operation on each ring or gateway. */
  readonly #queues = new Map<object, Promise<unknown>>();

  constructor(cluster: Cluster) {
    this.cluster = cluster;
  }

  /** Runs `act` once the earlier operations on all `subjects` have ended. Two operations cannot replace the same pod at the same time. */
  inTurn(subjects: readonly object[], act: () => Promise<unknown>): Promise<unknown> {
    const done = Promise.all(subjects.map((subject) => this.#queues.get(subject))).then(act);
    for (const subject of subjects) this.#queues.set(subject, done);
    return done;
  }
}

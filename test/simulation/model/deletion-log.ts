/** Records when the API server has shown one gateway process that a pod is gone. */

import type { ApiObject } from './api-server.ts';

export interface SeenDeletion {
  readonly atMs: number;
  /** False if the process has never received the pod, and has only received a list that lacks it. */
  readonly wasKnown: boolean;
}

export class DeletionLog {
  readonly #received = new Set<string>();
  readonly #deletions = new Map<string, SeenDeletion>();

  /** By the pod's UID. */
  get deletions(): ReadonlyMap<string, SeenDeletion> {
    return this.#deletions;
  }

  recordPresent({ metadata: { uid = '' } }: ApiObject): void {
    this.#received.add(uid);
  }

  recordGone({ metadata: { uid = '' } }: ApiObject, atMs: number): void {
    if (!this.#deletions.has(uid)) this.#deletions.set(uid, { atMs, wasKnown: this.#received.has(uid) });
  }
}

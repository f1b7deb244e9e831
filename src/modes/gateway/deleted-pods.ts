/**
 * Remembers which member pods were deleted. Each gateway watches the API server separately, so a force-deleted pod's
 * fence may still respond after this gateway has seen the deletion. Such a response must not put the pod's address back
 * on the allowlist.
 */

import type { Changes } from '../../base/process/differences.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import type { Pod } from '../../inputs/kubernetes/pod.ts';

/** The maximum number of deleted pods that are remembered. The oldest is dropped first. */
export const DELETED_PODS_MAX = 2_000;

type PodId = Pick<Pod, 'uid'>;

export class DeletedPods {
  readonly #uids = new BoundedTable<true>(DELETED_PODS_MAX);

  has(uid: string): boolean {
    return this.#uids.has(uid);
  }

  /**
   * Takes the changes to the selected pods, and all pods in this gateway's watches. A pod counts as deleted once it has
   * left the watches, which also happens if its Kubernetes labels stop matching. A pod that is still watched but no
   * longer selected does not count, because a gateway with other settings may still fence it.
   */
  update({ added, removed }: Changes<{ readonly pod: PodId }>, watched: readonly PodId[]): void {
    const gone = new Set(removed.map(({ pod }) => pod.uid));
    for (const { pod } of added) {
      gone.delete(pod.uid);
      this.#uids.delete(pod.uid);
    }
    if (gone.size === 0) return;
    for (const { uid } of watched) gone.delete(uid);
    for (const uid of gone) this.#uids.put(uid, true, false);
  }
}

/** Provides the GossipRings, which tell the webhook whether a pod's ring filters gossip. */
import { timeoutSignal } from '../../base/process/clock.ts';
import { createRingWatch, listRingObjects, type RingObject } from '../../inputs/kubernetes/gossip-ring.ts';
import type { WatchOptions } from '../../inputs/kubernetes/watch.ts';

/** The API server waits 3 s for the review. */
const LIST_TIMEOUT_MS = 2_000;

export interface GossipRingLookup {
  start(): void;
  stop(): void;
  /**
   * Never rejects. The result is empty if the GossipRings cannot be read, for example with the RBAC permissions of an
   * earlier release. Only the gateways' settings and the annotations then decide which pods wait.
   */
  all(): Promise<readonly RingObject[]>;
}

export function createGossipRingLookup(
  namespaces: readonly string[],
  options: Omit<WatchOptions, 'onChange'>,
): GossipRingLookup {
  const watch = createRingWatch(namespaces, { ...options, onChange() {} });
  return {
    start: watch.start,
    stop: watch.stop,
    async all() {
      if (watch.synced() || watch.isForbidden()) return watch.objects();
      return listRingObjects(options.api, namespaces, timeoutSignal(options.clock, LIST_TIMEOUT_MS)).catch(() => []);
    },
  };
}

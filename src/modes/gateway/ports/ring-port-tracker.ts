/**
 * Tracks the ring ports (ring-ports.ts) of one pod's fences while the ring's pods come and go.
 *
 * A port stays intercepted after its last pod has gone. The app keeps dialling dead members, for days in Serf's case,
 * and another ring's pod may get such an address and listen on the same port. The exception is a port that no member
 * ever used. It may come from a mistyped annotation, and intercepting it may be blocking the app's other traffic.
 */

import { isDeepStrictEqual } from 'node:util';
import { NO_RING_PORTS, type RingPorts } from '../../../core/gossip/other-ports.ts';
import type { FenceConfig, TransparentMode } from '../../../inputs/config/resolve.ts';
import { type RingPortsByFence, ringPortsByFence } from '../../../proxy/transparent/kernel/ring-ports.ts';
import { allocateRingPorts, type ListedPorts, type PortRequest } from './ring-ports.ts';

interface TrackedFence {
  request: PortRequest;
  planned: RingPorts;
}

export class RingPortTracker {
  readonly #fences: readonly TrackedFence[];

  constructor(configs: readonly FenceConfig[]) {
    this.#fences = configs.map(({ cluster, mode }) => {
      const { port, peerPorts, proxyPort } = mode as TransparentMode;
      const request = { ring: cluster, port, peerPorts, proxyPort, listed: [], former: [], intercepted: [] };
      return { request, planned: NO_RING_PORTS };
    });
  }

  /** `mayHaveUsed` says whether a member of the ring may have gossiped on a port that is no longer listed. */
  update({ byRing, appPorts }: ListedPorts, mayHaveUsed: (ring: string, port: number) => boolean): void {
    for (const fence of this.#fences) {
      const before = fence.request;
      const listed = byRing.get(before.ring) ?? before.listed;
      const gone = before.listed.filter((port) => !listed.includes(port) && before.intercepted.includes(port));
      const used = gone.filter((port) => mayHaveUsed(before.ring, port));
      fence.request = { ...before, listed, former: [...new Set([...used, ...before.former])] };
    }
    const requests = this.#fences.map(({ request }) => request);
    const allocated = allocateRingPorts(requests, appPorts);
    for (const [i, fence] of this.#fences.entries()) fence.planned = allocated[i] ?? NO_RING_PORTS;
  }

  /** Returns the ring ports that the rules should have. */
  planned(): RingPortsByFence {
    return ringPortsByFence(
      this.#fences.map(({ request, planned }) => ({ ...request, ringPorts: planned.intercepted })),
    );
  }

  /** Whether the installed rules differ from `planned`. */
  hasChanges(): boolean {
    return this.#fences.some(({ request, planned }) => !isDeepStrictEqual(request.intercepted, planned.intercepted));
  }

  recordInstalled(installed: RingPortsByFence): void {
    for (const fence of this.#fences) {
      const intercepted = (installed.get(fence.request.port) ?? []).toSorted((a, b) => a - b);
      const former = fence.request.former.filter((port) => intercepted.includes(port));
      fence.request = { ...fence.request, intercepted, former };
    }
  }

  /** Treats the installed ports that are not listed as former ports. A previous gateway had reason to keep them. */
  keepInstalled(): void {
    for (const fence of this.#fences) {
      const { intercepted, listed } = fence.request;
      fence.request = { ...fence.request, former: intercepted.filter((port) => !listed.includes(port)) };
    }
  }

  /** Returns the current state of the fence on `port`. */
  of(port: number): RingPorts {
    const fence = this.#fences.find(({ request }) => request.port === port);
    if (fence === undefined) return NO_RING_PORTS;
    return { intercepted: fence.request.intercepted, refused: fence.planned.refused };
  }
}

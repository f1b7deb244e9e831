/**
 * Finds the expected members of one ring through DNS and the Kubernetes API server. Each fence queries these sources on
 * its own schedule (resolver.ts), for the following reason. A foreign member can keep triggering look-ups at one fence.
 * If the fences shared a schedule, those look-ups would delay the look-ups of the other fences. A fence cannot wait
 * long, because it can queue a new member's frames only for a limited time.
 */

import type { Source } from '../../core/policy/source.ts';
import type { LookupTimes } from '../config/lookup-times.ts';
import type { PodSelection } from '../kubernetes/pod-selection.ts';
import type { DnsLookup } from './dns.ts';
import type { PodList, WatchedPods } from './pod-lists.ts';
import type { SourceAnswer } from './resolver.ts';
import { type SelectedPodsOptions, watchSelectedPods } from './selected-pods.ts';

/** One fence's access to DNS and to the ring's pod list. */
export interface Subscription extends Pick<WatchedPods, 'releasePodsAt'> {
  /** See `ResolverOptions.lookup`. */
  lookup(source: Source, signal: AbortSignal, atOnce: boolean, times?: LookupTimes): Promise<SourceAnswer>;
  stop(): void;
}

export class Discovery {
  readonly #dns: DnsLookup;
  readonly #pods: PodList | undefined;

  /** `pods` is a gateway's list of the ring's pods. */
  constructor(dns: DnsLookup, pods?: PodList) {
    this.#dns = dns;
    this.#pods = pods;
  }

  /**
   * Gives a fence access to DNS and to the pod list, and calls `listener.onChange` whenever the pods change.
   * `selection` is the fence's `admit.pods` setting. The selected pods are watched until the subscription stops.
   */
  subscribe(selection: PodSelection | undefined, listener: SelectedPodsOptions): Subscription {
    const pods =
      selection === undefined ? this.#pods?.watch(listener.onChange) : watchSelectedPods(selection, listener);
    return {
      lookup: ({ kind, name, pod }, signal, atOnce, times) => {
        if (kind === 'dns') return this.#dns(name, signal, times, pod);
        return pods?.lookup(signal, atOnce, times) ?? Promise.reject(new Error('no pods are watched'));
      },
      releasePodsAt: (addresses) => pods?.releasePodsAt?.(addresses) ?? [],
      stop: () => pods?.stop(),
    };
  }
}

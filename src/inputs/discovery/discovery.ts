/**
 * Who should be a member of one ring, according to DNS and the Kubernetes API server. Each fence looks the sources up on a schedule of its own
 * (resolver.ts), so that a foreigner who keeps one fence busy does not shorten the time that a new member's frames may wait at another.
 */

import type { Source } from '../../core/policy/source.ts';
import type { LookupTimes } from '../config/lookup-times.ts';
import type { PodSelection } from '../kubernetes/pod-selection.ts';
import type { DnsLookup } from './dns.ts';
import type { PodList } from './pod-lists.ts';
import type { SourceAnswer } from './resolver.ts';
import { type SelectedPodsOptions, watchSelectedPods } from './selected-pods.ts';

/** One fence's access to the sources. */
export interface Subscription {
  /** Rejects with an Error that says why there is no answer. Ends with `signal`. With `atOnce` it does not wait for a pod's address. */
  lookup(source: Source, signal: AbortSignal, atOnce: boolean, times?: LookupTimes): Promise<SourceAnswer>;
  stop(): void;
}

export class Discovery {
  readonly #dns: DnsLookup;
  readonly #pods: PodList | undefined;

  /** `pods` are the ring's pods as a gateway knows them. */
  constructor(dns: DnsLookup, pods?: PodList) {
    this.#dns = dns;
    this.#pods = pods;
  }

  /** Calls `onChange` whenever the pods change. `selection` is the fence's `admit.pods`, which is watched until the subscription stops. */
  subscribe(selection: PodSelection | undefined, listener: SelectedPodsOptions): Subscription {
    const pods =
      selection === undefined ? this.#pods?.watch(listener.onChange) : watchSelectedPods(selection, listener);
    return {
      lookup: ({ kind, name }, signal, atOnce, times) => {
        if (kind === 'dns') return this.#dns(name, signal, times);
        return pods?.lookup(signal, atOnce, times) ?? Promise.reject(new Error('no pods are watched'));
      },
      stop: () => pods?.stop(),
    };
  }
}

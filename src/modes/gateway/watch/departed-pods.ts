/**
 * Keeps a pod in the gateway's list after it has left the watches, until a request by name shows that it is gone or no
 * longer selected. A running member also leaves the watches if it moves from one to another, or if it loses its
 * Kubernetes labels for a moment. Without its fence, it would be cut off from its ring, and could join another one.
 */

import type { Clock } from '../../../base/process/clock.ts';
import { Differences, type LiveRows, LiveUnion, type Rows } from '../../../base/process/differences.ts';
import type { Log } from '../../../control/telemetry/log/log.ts';
import { CONFIRM_INTERVAL_MS, type PodRecords } from '../../../inputs/discovery/pod-records.ts';
import type { Pod } from '../../../inputs/kubernetes/pod.ts';
import { qualifiedName } from '../members/survey.ts';
import type { NetworkNamespaces } from '../node/network-namespaces.ts';
import type { MemberWatch } from './member-watch.ts';

/** How long the API server must show a pod without the watched Kubernetes labels before the pod is dropped. */
export const DESELECTED_AFTER_MS = 2 * CONFIRM_INTERVAL_MS;

export interface LocalKnowledge {
  readonly node: string;
  readonly podRecords: Pick<PodRecords, 'get' | 'read'>;
  readonly namespaces: Pick<NetworkNamespaces, 'find'>;
  hasFences(ring: string): boolean;
}

interface DepartedPodsOptions extends LocalKnowledge {
  readonly watch: Pick<MemberWatch, 'covers' | 'lastAnswerMs'>;
  readonly clock: Clock;
  readonly log: Pick<Log, 'info'>;
  /** Called when a request has changed the result of `addTo`. */
  onChange(): void;
}

interface Departure {
  /** The pod as the API server last showed it, with the last Kubernetes labels that the watches cover. */
  pod: Pod;
  /** The pod's network namespace when it left the watches. Undefined unless it runs on this node. */
  readonly netns: string | undefined;
  /** Whether a request has shown that the pod still exists. */
  wasFound: boolean;
  /** Since when the requests have shown the pod without the watched Kubernetes labels. */
  deselectedMs?: number | undefined;
  /** The wall-clock time since which the requests have been failing. */
  failingSinceMs?: number | undefined;
  cancelRequest?: () => void;
}

export class DepartedPods {
  readonly #options: DepartedPodsOptions;
  readonly #differences = new Differences<Pod>();
  readonly #union = new LiveUnion<Pod>();
  readonly #departures = new Map<string, Departure>();
  /** The previous gateway's pods, until the first call of `addTo`. */
  #cachedPods: readonly Pod[];
  /** The UIDs of the cached pods that are missing from the first list, until the first request for each has ended. */
  readonly #awaited = new Set<string>();
  #isStopped = false;

  /** `cachedPods` are the pods that the previous gateway on this node knew. */
  constructor(options: DepartedPodsOptions, cachedPods: readonly Pod[]) {
    this.#options = options;
    this.#cachedPods = cachedPods;
  }

  /**
   * Takes the complete list from the watches, and returns it together with the departed pods that are kept. Undefined
   * at startup while cached pods are being requested: they may be long gone, and their addresses reassigned.
   */
  addTo(watched: Rows<Pod>): LiveRows<Pod> | undefined {
    const { added, removed } = this.#differences.take(watched);
    const present = new Set(added.map(({ uid }) => uid));
    for (const uid of present) this.#drop(uid);
    for (const pod of removed) if (!present.has(pod.uid)) this.#keep(pod);
    for (const pod of this.#cachedPods) if (!present.has(pod.uid)) this.#keepCached(pod, watched);
    this.#cachedPods = [];

    for (const [uid, { pod, netns }] of this.#departures) {
      const hasLostAddress = netns === undefined ? hasNewOwner(pod, added) : this.#netnsOf(pod) !== netns;
      if (hasLostAddress) this.#drop(uid);
    }
    if (this.#awaited.size > 0) return undefined;
    return this.#union.of([watched, Array.from(this.#departures.values(), ({ pod }) => pod)]);
  }

  /** Stops the requests. The departed pods are kept, so that the next gateway finds them in the pod file. */
  stop(): void {
    this.#isStopped = true;
    for (const departure of this.#departures.values()) departure.cancelRequest?.();
  }

  #keep(pod: Pod): void {
    const { podRecords, hasFences } = this.#options;
    if (pod.leaving || pod.finished) return;
    const netns = this.#netnsOf(pod);
    // Only the pods that matter to this node's fences are requested, or every node would request every pod.
    if (netns === undefined && !podRecords.get(pod.uid)?.rings.some(hasFences)) return;
    const departure: Departure = { pod, netns, wasFound: false };
    this.#departures.set(pod.uid, departure);
    if (!this.#isStopped) void this.#request(departure);
  }

  #keepCached(pod: Pod, watched: Rows<Pod>): void {
    // If the watches do not cover the pod's cached labels, the gateway's settings have changed to exclude the pod.
    if (!this.#options.watch.covers(pod) || this.#netnsOf(pod) === undefined || hasNewOwner(pod, watched)) return;
    this.#keep(pod);
    if (this.#departures.has(pod.uid)) this.#awaited.add(pod.uid);
  }

  #drop(uid: string): void {
    this.#departures.get(uid)?.cancelRequest?.();
    this.#departures.delete(uid);
    this.#awaited.delete(uid);
  }

  #netnsOf(pod: Pod): string | undefined {
    const { node, podRecords, namespaces } = this.#options;
    if (pod.node !== node) return undefined;
    // The record also has the addresses that the gateway found before the API server reported them.
    return namespaces.find(podRecords.get(pod.uid)?.addresses ?? pod.addresses);
  }

  async #request(departure: Departure): Promise<void> {
    const { podRecords, clock, onChange } = this.#options;
    const { uid } = departure.pod;
    const response = await podRecords.read(departure.pod);
    if (this.#isStopped || this.#departures.get(uid) !== departure) return;
    const wasAwaited = this.#awaited.delete(uid);
    const isKept =
      response === undefined
        ? this.#recordFailure(departure)
        : response !== 'gone' && this.#recordFound(departure, response);
    if (isKept) departure.cancelRequest = clock.after(CONFIRM_INTERVAL_MS, () => void this.#request(departure));
    else this.#drop(uid);
    if (response !== undefined || wasAwaited || !isKept) onChange();
  }

  /** Returns whether the pod is still kept. */
  #recordFound(departure: Departure, current: Pod): boolean {
    const { watch, clock } = this.#options;
    const isCovered = watch.covers(current);
    departure.wasFound = true;
    departure.failingSinceMs = undefined;
    // All other changes apply at once, such as an annotation that turns the fence off.
    departure.pod = isCovered ? current : { ...current, labels: departure.pod.labels };
    if (isCovered) {
      departure.deselectedMs = undefined;
      return true;
    }
    if (departure.deselectedMs === undefined) {
      departure.deselectedMs = clock.now();
      const seconds = DESELECTED_AFTER_MS / 1_000;
      this.#logLocal(departure, `is no longer selected, and loses any fence unless its labels return in ${seconds} s`);
    }
    return clock.now() - departure.deselectedMs < DESELECTED_AFTER_MS;
  }

  /** Returns whether the pod is still kept. */
  #recordFailure(departure: Departure): boolean {
    const { watch, clock } = this.#options;
    if (departure.failingSinceMs === undefined) {
      departure.failingSinceMs = clock.wallNow();
      this.#logLocal(departure, 'has left the pod watch, and keeps any fence until the API server responds');
    }
    // As long as its network namespace exists, a local pod has its address.
    if (departure.netns !== undefined) return true;
    // Nothing here would notice if a pod on another node lost its address. So it is kept only like the other pods in an
    // outage: it is known to have existed, and the watches are silent too. Otherwise, `admit.grace` applies.
    return departure.wasFound && watch.lastAnswerMs() <= departure.failingSinceMs;
  }

  #logLocal({ pod, netns }: Departure, text: string): void {
    const name = qualifiedName(pod);
    if (netns !== undefined) this.#options.log.info({ pod: name }, `${name} ${text}`);
  }
}

/** Whether one of `others` has an address of the pod. Pods with hostNetwork share their address. */
function hasNewOwner(pod: Pod, others: Rows<Pod>): boolean {
  return Iterator.from(others).some(
    ({ addresses, finished, hostNetwork }) =>
      !finished && !hostNetwork && addresses.some((address) => pod.addresses.includes(address)),
  );
}

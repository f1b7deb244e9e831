/**
 * A gateway's record of member pods by UID, which tells its fences whether the holder of an allowance still exists.
 *
 * A pod also leaves the watch if its Kubernetes labels change, and a pod that is deleted while the watch is down may
 * never appear in it. So a pod counts as deleted only after a request by name has shown that. Only the pods that
 * matter to this node's fences are requested, because otherwise every node would send a request for every deleted pod.
 */

import { type Clock, timeoutSignal } from '../../base/process/clock.ts';
import { type Changes, LiveGroups } from '../../base/process/differences.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import { DNS_AGE_MS } from '../../core/policy/admission.ts';
import type { KnownPods, PodRecord, PodRef } from '../../core/policy/allowances.ts';
import type { KubernetesApi } from '../kubernetes/api.ts';
import type { Pod } from '../kubernetes/pod.ts';
import { listPodsNamed } from '../kubernetes/pod-watch.ts';

/** The maximum number of remembered pods outside the watch, and of their addresses. The oldest is dropped first. */
export const FORMER_PODS_MAX = 2_000;
/** The minimum interval between two requests for the same pod. */
export const CONFIRM_INTERVAL_MS = 2_000;
export const CONFIRM_TIMEOUT_MS = 3_000;
/** The maximum number of concurrent requests. Further pods are requested at the next call of `confirm`. */
export const CONFIRMATIONS_MAX = 32;

export interface RecordedMember {
  readonly pod: Pick<Pod, 'uid' | 'namespace' | 'name' | 'addresses' | 'hostNetwork' | 'finished'>;
  /** Undefined if the pod's rings are unknown. */
  readonly rings: readonly { readonly cluster: string }[] | undefined;
}

/** What a request by name has shown: the pod, or that it was deleted or has finished. Undefined if it failed. */
export type PodResponse = Pod | 'gone' | undefined;

type NamedPod = Pick<Pod, 'uid' | 'namespace' | 'name'>;

interface FormerHolder {
  readonly pod: PodRef;
  readonly leftMs: number;
}

export class PodRecords implements KnownPods {
  readonly #api: KubernetesApi;
  readonly #clock: Clock;
  readonly #watched = new Map<string, PodRecord>();
  readonly #byAddress = new LiveGroups<PodRecord>(({ addresses }) => addresses);
  /** The pods that have left the watch or finished, and those that are known only from a request. */
  readonly #others = new BoundedTable<PodRecord>(FORMER_PODS_MAX);
  /** The last pod of each ring at each address, keyed by `placeOf`. */
  readonly #formerHolders = new BoundedTable<FormerHolder>(FORMER_PODS_MAX);
  readonly #requestedMs = new BoundedTable<number>(FORMER_PODS_MAX);
  readonly #requests = new Map<string, Promise<PodResponse>>();
  /** The UIDs of the pods that a request has shown to be gone, until `update` removes them. */
  readonly #goneButWatched = new Set<string>();
  readonly #listeners = new Set<() => void>();

  constructor(api: KubernetesApi, clock: Clock) {
    this.#api = api;
    this.#clock = clock;
  }

  get(uid: string): PodRecord | undefined {
    return this.#watched.get(uid) ?? this.#others.get(uid);
  }

  at(address: string): readonly PodRecord[] {
    return this.#byAddress.all.get(address) ?? [];
  }

  /**
   * Returns the ring's pod that has the address, or else the last one that had it. A pod that lost the address long
   * before `atMs` does not count, because evidence from that time is about another owner.
   */
  lastHolder(ring: string, address: string, atMs: number): PodRef | undefined {
    const current = this.at(address).find(({ rings }) => rings.includes(ring));
    if (current !== undefined) return refOf(current);
    const former = this.#formerHolders.get(placeOf(ring, address));
    return former !== undefined && former.leftMs >= atMs - DNS_AGE_MS ? former.pod : undefined;
  }

  /** Calls `listener` after each change, until the returned function is called. */
  watch(listener: () => void): () => void {
    this.#listeners.add(listener);
    return () => void this.#listeners.delete(listener);
  }

  /** Applies the changes to the selected pods. A pod that has changed is in both lists. */
  update(changes: Changes<RecordedMember>): void {
    const removed = changes.removed.flatMap(({ pod }) => this.#watched.get(pod.uid) ?? []);
    const added = changes.added.map((member) => this.#recordOf(member, 'watched'));
    if (removed.length + added.length === 0) return;
    const stillWatched = added.filter(({ state }) => state === 'watched');
    const uids = new Set(stillWatched.map(({ uid }) => uid));
    this.#byAddress.apply({ removed, added: stillWatched });
    for (const record of removed) {
      this.#rememberPlaces(record);
      if (uids.has(record.uid)) continue;
      const isGone = this.#goneButWatched.delete(record.uid);
      this.#store({ ...record, state: isGone ? 'gone' : 'missing' });
    }
    for (const record of added) this.#store(record);
    this.#notify();
  }

  /**
   * Requests the pod from the API server, unless the watch has it or it is known to be gone. Resolves once the record
   * is up to date or the request has failed. Never rejects.
   */
  async confirm(pod: PodRef): Promise<void> {
    const { uid } = pod;
    const record = this.get(uid);
    const { namespace, name } = record ?? pod;
    const isSettled = record?.state === 'watched' || record?.state === 'gone';
    if (isSettled || namespace === undefined || name === undefined) return;
    const requestedMs = this.#requestedMs.get(uid) ?? Number.NEGATIVE_INFINITY;
    const isDue = this.#clock.now() - requestedMs >= CONFIRM_INTERVAL_MS;
    await (isDue ? this.read({ uid, namespace, name }) : this.#requests.get(uid));
  }

  /** Requests the pod from the API server, whatever is known about it. Fails at CONFIRMATIONS_MAX. Never rejects. */
  async read(pod: NamedPod): Promise<PodResponse> {
    const { uid } = pod;
    if (!this.#requests.has(uid) && this.#requests.size < CONFIRMATIONS_MAX) {
      this.#requestedMs.put(uid, this.#clock.now(), false);
      const request = this.#request(pod).finally(() => this.#requests.delete(uid));
      this.#requests.set(uid, request);
    }
    return this.#requests.get(uid);
  }

  /** Returns the requests that are in progress. */
  requests(): readonly Promise<PodResponse>[] {
    return [...this.#requests.values()];
  }

  async #request({ uid, namespace, name }: NamedPod): Promise<PodResponse> {
    const signal = timeoutSignal(this.#clock, CONFIRM_TIMEOUT_MS);
    // A failure changes nothing. The pod watch already reports problems with the API server.
    const named = await listPodsNamed(this.#api, namespace, name, signal).catch(() => undefined);
    if (named === undefined || signal.aborted) return undefined;
    const found = named.find((one) => one.uid === uid);
    const response = found === undefined || found.finished ? 'gone' : found;
    if (this.#watched.has(uid)) {
      // Only `update` changes the record of a watched pod.
      if (response === 'gone') this.#goneButWatched.add(uid);
      return response;
    }
    const deleted = { uid, namespace, name, addresses: [], hostNetwork: false, finished: true };
    this.#store(this.#recordOf({ pod: found ?? deleted, rings: undefined }, 'unwatched'));
    this.#notify();
    return response;
  }

  #recordOf({ pod, rings = [] }: RecordedMember, state: PodRecord['state']): PodRecord {
    const { uid, namespace, name, addresses, hostNetwork } = pod;
    const before = this.get(uid);
    const hasMoved = before === undefined || before.addresses.join() !== addresses.join();
    return {
      uid,
      namespace,
      name,
      rings: rings.map(({ cluster }) => cluster),
      addresses,
      placedMs: hasMoved ? this.#clock.now() : before.placedMs,
      hostNetwork,
      state: pod.finished ? 'gone' : state,
    };
  }

  #store(record: PodRecord): void {
    if (record.state === 'watched') {
      this.#others.delete(record.uid);
      // If the pod leaves the watch again, an earlier request must not delay the next one.
      this.#requestedMs.delete(record.uid);
      this.#watched.set(record.uid, record);
    } else {
      this.#watched.delete(record.uid);
      this.#others.put(record.uid, record, false);
    }
  }

  /** Remembers each ring and address at which the pod is no longer listed. */
  #rememberPlaces(record: PodRecord): void {
    const holder = { pod: refOf(record), leftMs: this.#clock.now() };
    for (const address of record.addresses) {
      const stillThere = this.at(address).find(({ uid }) => uid === record.uid);
      for (const ring of record.rings) {
        if (stillThere?.rings.includes(ring) !== true) this.#formerHolders.put(placeOf(ring, address), holder, false);
      }
    }
  }

  #notify(): void {
    for (const listener of [...this.#listeners]) listener();
  }
}

function refOf({ uid, namespace, name }: PodRef): PodRef {
  return { uid, namespace, name };
}

function placeOf(ring: string, address: string): string {
  return `${address} ${ring}`;
}

/**
 * Finds the other pods of a ring's Helm release, so that the status can name one that the fences keep rejecting. The
 * result is used only in messages, because gossiping never makes a pod a member.
 */
import type { Clock } from '../../base/process/clock.ts';
import type { KubernetesApi } from './api.ts';
import { namesWithCopies } from './copies.ts';
import { type Pod, readPod } from './pod.ts';
import { podsIn } from './pod-watch.ts';
import { listAll } from './watch.ts';

/** The minimum interval between two requests for one release, because anyone can make a fence reject traffic. */
export const RELEASE_LIST_INTERVAL_MS = 30_000;
/** A list that has not been renewed for this long is dropped, because its addresses may have been reused. */
const LIST_MAX_AGE_MS = 4 * RELEASE_LIST_INTERVAL_MS;

/** Older charts, such as Consul's, use the second label. */
const RELEASE_LABELS = ['app.kubernetes.io/instance', 'release'];

export type ReleaseMember = Pick<Pod, 'namespace' | 'labels'>;

export function releaseLabelOf({ labels }: Pick<Pod, 'labels'>): { key: string; value: string } | undefined {
  const key = RELEASE_LABELS.find((one) => labels[one]);
  return key === undefined ? undefined : { key, value: labels[key] ?? '' };
}

export class ReleasePods {
  readonly #api: KubernetesApi;
  readonly #clock: Clock;
  readonly #lists = new Map<string, { pods: readonly Pod[]; readonly requestedMs: number }>();

  constructor(api: KubernetesApi, clock: Clock) {
    this.#api = api;
    this.#clock = clock;
  }

  /**
   * Returns the pods that have one of `addresses`, and share a namespace and a release with one of `members`. It asks
   * the API server in the background, so the first call finds nothing.
   */
  at(addresses: ReadonlySet<string>, members: readonly ReleaseMember[]): readonly Pod[] {
    for (const [key, { requestedMs }] of this.#lists)
      if (this.#clock.now() - requestedMs > LIST_MAX_AGE_MS) this.#lists.delete(key);
    const lists = new Set(members.map((member) => this.#releaseOf(member)));
    return [...lists].flat().filter((pod) => pod.addresses.some((address) => addresses.has(address)));
  }

  #releaseOf(member: ReleaseMember): readonly Pod[] {
    const release = releaseLabelOf(member);
    if (release === undefined) return [];
    const labelSelector = `${release.key} in (${namesWithCopies(release.value)})`;
    const key = `${member.namespace} ${labelSelector}`;
    const before = this.#lists.get(key);
    const nowMs = this.#clock.now();
    if (before !== undefined && nowMs - before.requestedMs < RELEASE_LIST_INTERVAL_MS) return before.pods;
    const list = { pods: before?.pods ?? [], requestedMs: nowMs };
    this.#lists.set(key, list);
    const collections = podsIn([member.namespace], { labelSelector, resourceVersion: '0' }, readPod);
    // The pod watch already reports problems with the API server.
    void listAll(this.#api, collections)
      .catch(() => [])
      .then((pods) => {
        list.pods = pods.filter(({ finished, hostNetwork }) => !finished && !hostNetwork);
      });
    return list.pods;
  }
}

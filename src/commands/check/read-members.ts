/** Reads the member lists of many pods concurrently, and stores the results. */

import { createHash } from 'node:crypto';
import { groupBy } from '../../base/process/group-by.ts';
import { inLanes } from '../../base/process/lanes.ts';
import type { ListedMember } from './pages.ts';
import type { PodClient } from './pod-client.ts';
import { ALERTMANAGER_PORTS, type Reading, type Role, readPodPages } from './read-pod.ts';
import { type CheckedRing, type Peer, peerKey, podPortsOf } from './rings.ts';
import type { StrayApp } from './strays.ts';

/** How many pods are queried concurrently. */
const LANES = 50;

/**
 * A stray app appears to gossip, but is in none of the selected rings (strays.ts). The check first queries this many of
 * its pods. If none of them can be read, the check concludes that the app has no known status page.
 */
const STRAY_SAMPLE = 2;

const DSKIT_PORT = 7946;

type Task = Peer & { readonly role: Role };

const isRunning = ({ pod }: Peer): boolean => pod.running && !pod.leaving;

/**
 * A pod can have several gossip ports, but dskit's status page describes only one. This function guesses which one. It
 * returns dskit's default port if the pod has it, and otherwise the first port that is not Alertmanager's.
 */
function mainPort(ports: readonly number[]): number | undefined {
  return ports.includes(DSKIT_PORT) ? DSKIT_PORT : ports.find((port) => port !== ALERTMANAGER_PORTS.gossip);
}

export class MemberReader {
  /** What was read from each pod, keyed by `peerKey`. Pods that are not running have no entry. */
  readonly readings = new Map<string, Reading>();
  readonly #client: PodClient;
  readonly #onProgress: (read: number, total: number) => void;
  /** All members of a healthy ring share one list. 500 copies of 500 members would use a lot of memory. */
  readonly #lists = new Map<string, readonly ListedMember[]>();

  constructor(client: PodClient, onProgress: (read: number, total: number) => void) {
    this.#client = client;
    this.#onProgress = onProgress;
  }

  /** `allRings` must include `rings`, and is used to find pods that gossip on several ports. */
  readRings(
    rings: readonly CheckedRing[],
    allRings: readonly CheckedRing[],
    deadline: AbortSignal,
    renew: () => void,
  ): Promise<void> {
    const peersByPod = groupBy(allRings.flatMap(podPortsOf), ({ pod }) => pod.uid);
    const taskOf = ({ pod, port }: Peer, role: Role): Task => {
      const ports = peersByPod.get(pod.uid)?.map((peer) => peer.port) ?? [];
      return { pod, port, role: ports.length > 1 && port !== mainPort(ports) ? 'second_port' : role };
    };
    const tasks = rings.map(({ members, siblings }) => [
      ...members.map((peer) => taskOf(peer, 'member')),
      ...siblings.map((peer) => taskOf(peer, 'sibling')),
    ]);
    return this.#read(tasks, deadline, renew);
  }

  async readStrays(apps: readonly StrayApp[], deadline: AbortSignal, renew: () => void): Promise<void> {
    const tasks = apps
      .filter(({ isExempt }) => !isExempt)
      .map(({ peers, kind }) => {
        const role = kind === 'second_port' ? kind : 'member';
        return peers.filter(isRunning).map(({ pod, port }): Task => ({ pod, port, role }));
      });
    await this.#read(
      tasks.map((ofApp) => ofApp.slice(0, STRAY_SAMPLE)),
      deadline,
      renew,
    );
    const hasAnswered = (task: Task) => (this.readings.get(peerKey(task))?.kind ?? 'unread') !== 'unread';
    await this.#read(
      tasks.filter((ofApp) => ofApp.some(hasAnswered)).map((ofApp) => ofApp.slice(STRAY_SAMPLE)),
      deadline,
      renew,
    );
  }

  /** Each response renews the deadline. If it expires while a pod is read again, the earlier result is kept. */
  async #read(byRing: readonly (readonly Task[])[], deadline: AbortSignal, renew: () => void): Promise<void> {
    // Interleave the rings, so that a ring with unresponsive pods does not use up the time of the others.
    const tasks = byRing
      .flatMap((ofRing) => ofRing.filter(isRunning).map((task, turn) => ({ task, turn })))
      .sort((a, b) => a.turn - b.turn)
      .map(({ task }) => task);
    if (tasks.length === 0) return;
    let read = 0;
    this.#onProgress(read, tasks.length);
    await inLanes(tasks, LANES, async (task) => {
      const found = await readPodPages(this.#client, task, task.role, deadline);
      if (found.kind !== 'unread' || found.hasNoPage) renew();
      const reading = found.kind === 'read' ? { ...found, members: this.#shared(found.members) } : found;
      if (!deadline.aborted || !this.readings.has(peerKey(task))) this.readings.set(peerKey(task), reading);
      this.#onProgress(++read, tasks.length);
    });
  }

  #shared(members: readonly ListedMember[]): readonly ListedMember[] {
    const key = createHash('sha256').update(JSON.stringify(members)).digest('base64');
    return this.#lists.getOrInsert(key, members);
  }
}

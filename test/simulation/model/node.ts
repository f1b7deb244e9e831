/** A Kubernetes node: its clock, its disk, and the network namespaces of its pods. */

import { Disk } from './disk.ts';
import type { AppPod } from './pod.ts';
import type { Machine } from './process.ts';
import type { WatchLag } from './watch-stream.ts';
import type { World } from './world.ts';

const ADDRESSES = 250;

export class ClusterNode implements Machine {
  readonly world: World;
  /** Counted from 1. */
  readonly number: number;
  readonly name: string;
  readonly disk = new Disk();
  clockOffsetMs = 0;
  isPartitioned = false;
  /** Whether its gateway is cut off from the API server, although other nodes are not. */
  lacksApiRoute = false;
  /** What its kernel lacks for the rules. */
  kernelProblem: string | undefined;
  /** The pods that have a network namespace, by the name of its file. */
  readonly pods = new Map<string, AppPod>();
  /** Called when `pods` has changed. */
  readonly podListeners = new Set<() => void>();
  /** The resources whose watches lag more than usual at this node's gateway. */
  readonly watchLags = new Map<string, WatchLag>();
  #namespaces = 0;
  #lastAddress = 0;

  constructor(world: World, number: number) {
    this.world = world;
    this.number = number;
    this.name = `node${number}`;
  }

  /** Like the CNI plugin host-local, it goes round its range. */
  allocateAddress(): string {
    for (let tries = 0; tries < ADDRESSES; tries++) {
      this.#lastAddress = (this.#lastAddress % ADDRESSES) + 1;
      const address = `10.0.${this.number}.${this.#lastAddress}`;
      if (!this.world.network.has(address)) return address;
    }
    throw new Error(`${this.name} has no free address`);
  }

  addPod(pod: AppPod): void {
    this.pods.set(`/run/netns/cni-${++this.#namespaces}`, pod);
    for (const onChange of this.podListeners) onChange();
  }

  removePod(pod: AppPod): void {
    for (const [file, other] of this.pods) if (other === pod) this.pods.delete(file);
    for (const onChange of this.podListeners) onChange();
  }
}

/** The rings of this process, by name. This is the only place where fences are grouped. */

import type { Clock } from '../../base/process/clock.ts';
import type { FenceConfig } from '../../inputs/config/resolve.ts';
import { Discovery } from '../../inputs/discovery/discovery.ts';
import { createDnsLookup, type DnsLookup } from '../../inputs/discovery/dns.ts';
import type { PodLists } from '../../inputs/discovery/pod-lists.ts';
import type { MergeStore, StoredStep } from '../adoption/state-file.ts';
import type { RingLeader } from '../fence/leader.ts';
import type { FenceState } from '../fence/state.ts';
import type { RingReport } from './report.ts';
import { Ring } from './ring.ts';

/**
 * A ring that has no fence left is kept for its counters, which take 35 kB. This is the maximum number of such rings. A
 * node has far fewer rings at any one time, but ring names come and go for as long as the process runs.
 */
export const EMPTY_RINGS_MAX = 256;

interface RingsOptions {
  readonly clock: Clock;
  readonly dns?: DnsLookup;
  /** The pods of each ring, which only a gateway knows. */
  readonly pods?: Pick<PodLists, 'of'>;
  readonly leaderOf?: (ring: string) => RingLeader;
  /** Returns the manual stage changes that a ring's fences stored before this process started. */
  readonly storedStepsOf?: (ring: string) => readonly StoredStep[];
  /** Returns where merges are kept across restarts. Gateways have the GossipRing for that. */
  readonly mergeStore?: () => MergeStore | undefined;
}

export class Rings<Fence extends FenceState = FenceState> {
  /** Ordered from least to most recently used. */
  readonly #rings = new Map<string, Ring>();
  readonly #fences: Fence[] = [];
  readonly #options: RingsOptions;
  readonly #dns: DnsLookup;

  constructor(options: RingsOptions) {
    this.#options = options;
    this.#dns = options.dns ?? createDnsLookup({ clock: options.clock });
  }

  /** The fences of all rings, in the order in which they were added. It is always the same array. */
  get fences(): readonly Fence[] {
    return this.#fences;
  }

  /** Returns the ring of the fence that `config` describes, and creates it if necessary. */
  of(config: Pick<FenceConfig, 'cluster' | 'label'>): Ring {
    const { cluster } = config;
    const ring = this.#rings.get(cluster) ?? this.#create(cluster);
    this.#rings.delete(cluster);
    for (const { name } of this.listEmpty().slice(0, -EMPTY_RINGS_MAX)) this.#rings.delete(name);
    this.#rings.set(cluster, ring);
    return ring;
  }

  #create(cluster: string): Ring {
    const { clock, pods, leaderOf, storedStepsOf, mergeStore } = this.#options;
    const discovery = new Discovery(this.#dns, pods?.of(cluster));
    return new Ring({ cluster }, discovery, clock, leaderOf?.(cluster), storedStepsOf?.(cluster), mergeStore?.());
  }

  add(fence: Fence): void {
    this.#fences.push(fence);
    this.of(fence.config).add(fence);
  }

  /** Call it before the fence stops. Does nothing for a fence that was not added. */
  remove(fence: Fence): void {
    if (!this.#fences.includes(fence)) return;
    this.#fences.splice(this.#fences.indexOf(fence), 1);
    this.of(fence.config).remove(fence);
  }

  /** The rings that have a fence, sorted by name. */
  list(): readonly Ring[] {
    return [...this.#rings.values()].filter(({ fences }) => fences.length > 0).sort((a, b) => (a.id < b.id ? -1 : 1));
  }

  /** The rings that have no fence left, from least to most recently used. */
  listEmpty(): readonly Ring[] {
    return [...this.#rings.values()].filter(({ fences }) => fences.length === 0);
  }

  /** The report of each ring in `list`. */
  async reports(): Promise<readonly RingReport[]> {
    const reports: (RingReport | undefined)[] = [];
    for (const ring of this.list()) reports.push(await ring.report());
    return reports.filter((report) => report !== undefined);
  }
}

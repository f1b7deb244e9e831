/**
 * Finds the members and dskit instances that run in another ring's pod, in cases where their names do not reveal the
 * pod. A member counts as belonging to a pod only if both of these are true:
 * - A ping with the member's name, sent to the pod's address, gets a response.
 * - The gateway on the pod's node confirms that the pod has that address. That gateway reads the network plugin's
 *   results, because the API server lists outdated addresses after a power cut.
 *
 * An instance cannot be pinged, so it is identified only through a running member. The instance must either match that
 * member's name, or have sent a recent heartbeat from that member's address.
 */

import { Backoff } from '../../base/process/backoff.ts';
import { type Clock, wallTime } from '../../base/process/clock.ts';
import { BoundedTable } from '../../core/gossip/bounded.ts';
import { hostOf, instanceIds, type Tuple } from '../../core/gossip/gossip.ts';
import type { KvInstance } from '../../core/gossip/instances.ts';
import { isAliveOrSuspect, type MemberView } from '../../core/gossip/members.ts';
import { placeOf } from '../../core/gossip/merge/other-pods.ts';
import type { DirectoryPod, PodAddress, PodDirectory } from '../../core/gossip/merge/pod-directory.ts';
import { merged } from '../../inputs/discovery/resolver.ts';
import type { PushPullAnswer } from '../probe/push-pull.ts';
import { senderRowOf } from './repair/join-retries.ts';

/**
 * Each call of `poll` probes at most `pods` pods. It asks at most `tables` of them for their whole state, which can be
 * several megabytes.
 */
const PROBED_MAX = { pods: 16, tables: 2 } as const;
/** The maximum number of tracked pods. It equals the largest supported ring. */
const KEPT_MAX = 10_000;
/** The maximum number of names for one pod. Its app may choose a new name at each start. */
const NAMES_MAX = 64;
/**
 * The initial delay before a pod is probed again. The delay doubles up to PAUSE_MAX_MS. It is reset when a probe
 * confirms that another member name or instance ID belongs to the pod.
 */
const PAUSE_FIRST_MS = 2_000;
const PAUSE_MAX_MS = 5 * 60_000;
/**
 * A dskit instance counts as stopped if it has sent no heartbeat for this long. dskit sends a heartbeat every 5 to 15
 * s.
 */
export const STOPPED_MS = 30_000;
const SKEW_MS = 5_000;

type Member = Pick<MemberView, 'name' | 'address' | 'port' | 'state' | 'addressSinceMs'>;
type Instance = Pick<KvInstance, 'id' | 'ip' | 'state' | 'latestTimestamp' | 'firstSeenMs'>;

export interface NeighboursOptions {
  readonly ring: string;
  /** The gossip port to try at an address at which gossip lists no member. */
  readonly port: number;
  readonly pods: PodDirectory;
  readonly clock: Clock;
  members(): readonly Member[];
  instances(): readonly Instance[];
  /** Whether the address is on the allowlist, or has sent the ring's cluster label since `sinceMs`. */
  mayBeOurs(address: string, sinceMs?: number): boolean;
  respondsToName(member: Tuple): Promise<boolean>;
  /** Reads the state of the member at the address, with a push/pull that lists no members. */
  tableAt(address: string, port: number): Promise<PushPullAnswer>;
  /** Whether the gateway on the pod's node confirms that the pod has the address. */
  hasAddress(pod: DirectoryPod, address: string): Promise<boolean>;
  /** Called when the ring's gossip mentions a member that is proven to be foreign. */
  onForeignMemberSeen(foreignMember: Pick<Tuple, 'name' | 'address'>): void;
  /** Whether the ring's gossip has ever mentioned a member that was confirmed to belong to another ring. */
  hasSeenForeignMember(): boolean;
}

/** Another ring's pod at its current address. */
interface Neighbour extends PodAddress {
  readonly pod: DirectoryPod;
  /** The names of the pod's member, and the IDs of the pod's dskit instances. */
  readonly names: Set<string>;
  readonly backoff: Backoff;
  dueMs: number;
}

interface Unexplained {
  readonly members: readonly Member[];
  readonly instances: readonly Instance[];
}

export class Neighbours {
  readonly #options: NeighboursOptions;
  readonly #known = new BoundedTable<Neighbour>(KEPT_MAX);
  #places: readonly string[] = [];
  #isPolling = false;

  constructor(options: NeighboursOptions) {
    this.#options = options;
  }

  /**
   * Returns one key for each member and dskit instance that is proven to be foreign. `placeOf` builds the key from the
   * name and the address. This method returns the same array object until the keys change.
   */
  places(): readonly string[] {
    return this.#places;
  }

  /** Probes the other rings' pods that are due. Call it every few seconds. Never rejects. */
  async poll(): Promise<void> {
    if (this.#isPolling) return;
    this.#isPolling = true;
    // Ignore errors: a round can fail because a pod's network namespace disappears while its addresses are being read.
    await this.#round().catch(() => {});
    this.#isPolling = false;
  }

  async #round(): Promise<void> {
    const unexplained = this.#unexplained();
    this.#publish(unexplained);
    const budget = { tables: PROBED_MAX.tables as number };
    const asked = this.#dueFor(unexplained).map((neighbour) => this.#probe(neighbour, unexplained, budget));
    await Promise.allSettled(asked);
    if (asked.length > 0) this.#publish(this.#unexplained());
  }

  /**
   * Returns the members whose addresses do not belong to this ring, and the dskit instances that match none of this
   * ring's members.
   */
  #unexplained(): Unexplained {
    const { members, instances, mayBeOurs, clock } = this.#options;
    const all = members();
    const ours = new Set(
      all.flatMap((one) => (isAliveOrSuspect(one) && mayBeOurs(one.address) ? instanceIds(one.name) : [])),
    );
    const isOdd = (one: Instance): boolean => !mayBeOurs(one.ip ?? '') || hasStopped(one, clock.wallNow());
    return {
      members: all.filter(({ address, state }) => state !== 'left' && !mayBeOurs(address)),
      instances: instances().filter((one) => one.state !== 'LEFT' && !ours.has(one.id) && isOdd(one)),
    };
  }

  #dueFor({ members, instances }: Unexplained): readonly Neighbour[] {
    const { pods, clock } = this.#options;
    const places = new Set(this.#places);
    // If a member is named after a pod, the pod directory already shows which ring it belongs to. So there is no need
    // to contact that pod.
    const needsProof = (name: string, address = ''): boolean =>
      !places.has(placeOf(name, address)) && instanceIds(name).every((id) => pods.named(id).length === 0);
    const ofMembers = new Set(members.flatMap(({ name, address }) => (needsProof(name, address) ? address : [])));
    const ofInstances = new Set(instances.flatMap(({ id, ip }) => (needsProof(id, ip) ? ip : [])));
    const present = [
      ...pods.at(ofMembers),
      ...pods.at(ofInstances).flatMap(({ pod }) => pod.addresses.map((one) => ({ ...one, pod }))),
    ];
    const neighbours = present
      .filter((one) => this.#isNeighbour(one))
      .map((one) => {
        const neighbour = this.#known.get(one.address) ?? {
          ...one,
          names: new Set(),
          backoff: new Backoff(PAUSE_FIRST_MS, PAUSE_MAX_MS),
          dueMs: 0,
        };
        this.#known.put(one.address, neighbour, false);
        return neighbour;
      });
    const due = [...new Set(neighbours)].filter(({ dueMs }) => dueMs <= clock.now());
    return due.sort((a, b) => a.dueMs - b.dueMs).slice(0, PROBED_MAX.pods);
  }

  #isNeighbour({ pod: name, address, sinceMs }: Omit<Neighbour, 'names' | 'backoff' | 'dueMs'>): boolean {
    const { pods, ring, mayBeOurs } = this.#options;
    const pod = pods.get(name);
    const isThere =
      pod?.listing === 'placed' && pod.addresses.some((one) => one.address === address && !one.isPrevious);
    return isThere && pods.isOutside(ring, pod) && !mayBeOurs(address, sinceMs);
  }

  async #probe(neighbour: Neighbour, unexplained: Unexplained, budget: { tables: number }): Promise<void> {
    const { respondsToName, tableAt, hasAddress, clock } = this.#options;
    const { pod, address, names, sinceMs, backoff } = neighbour;
    const member = unexplained.members.findLast((one) => one.address === address && !names.has(one.name));
    const found = member !== undefined && (await respondsToName(member)) ? instanceIds(member.name) : [];
    if (found.length === 0 && unexplained.instances.some(({ ip }) => pod.addresses.some((one) => one.address === ip))) {
      if (budget.tables-- <= 0) return;
      const port = unexplained.members.findLast((one) => one.address === address)?.port ?? this.#options.port;
      const table = await tableAt(address, port);
      const { rows = [], instances = [] } = table.outcome === 'table' ? table : {};
      const name = senderRowOf(rows, port, (at) => at === address)?.Name;
      // Count only the instances that have sent a heartbeat since the pod got the address. The others may belong to the
      // pod that had the address before, and that pod may have been in our ring.
      const ownedFromMs = wallTime(clock, sinceMs) + SKEW_MS;
      const beating = instances.filter(
        (one) => one.state !== 'LEFT' && hostOf(one.address) === address && one.timestamp * 1_000 > ownedFromMs,
      );
      if (name !== undefined && (await respondsToName({ name, address, port })))
        found.push(...instanceIds(name), ...beating.map(({ id }) => id));
    }
    neighbour.dueMs = clock.now() + backoff.next();
    const ours = namedBefore(unexplained, address, sinceMs - STOPPED_MS);
    const theirs = found.filter((name) => !ours.includes(name)).slice(0, NAMES_MAX - names.size);
    if (theirs.every((name) => names.has(name)) || !(await hasAddress(pod, address))) return;
    for (const name of theirs) names.add(name);
    backoff.reset();
    neighbour.dueMs = clock.now() + backoff.next();
  }

  #publish({ members, instances }: Unexplained): void {
    const { pods, ring, clock } = this.#options;
    this.#known.prune((neighbour) => !this.#isNeighbour(neighbour));
    const isOurName = (name: string): boolean => pods.named(name).some(({ rings }) => rings.includes(ring));
    const placesAt = (addressesOf: (neighbour: Neighbour) => readonly string[]): ReadonlySet<string> =>
      new Set(
        this.#known
          .values()
          .flatMap((one) =>
            [...one.names].flatMap((name) =>
              isOurName(name) ? [] : addressesOf(one).map((address) => placeOf(name, address)),
            ),
          ),
      );
    const present = placesAt(({ address }) => [address]);
    const named = [...members, ...instances.map(({ id, ip = '' }) => ({ name: id, address: ip }))];
    const met = named.find(({ name, address }) => present.has(placeOf(name, address)));
    if (met !== undefined && !this.#places.includes(placeOf(met.name, met.address)))
      this.#options.onForeignMemberSeen(met);
    // After a node reboots, the other ring's pods have new addresses. Their stopped dskit instances are still listed at
    // the old addresses, which our own pods may have by now. So a name at an old address counts as foreign only while
    // our app still lists a stopped instance with that name and address.
    const previous = placesAt(({ pod }) =>
      this.#options.hasSeenForeignMember() ? pod.addresses.map(({ address }) => address) : [],
    );
    const stopped = instances
      .filter((one) => hasStopped(one, clock.wallNow()))
      .map(({ id, ip = '' }) => placeOf(id, ip));
    this.#places = merged([present, stopped.filter((place) => previous.has(place))], this.#places);
  }
}

function hasStopped({ latestTimestamp }: Instance, wallMs: number): boolean {
  return wallMs - latestTimestamp * 1_000 > STOPPED_MS;
}

/**
 * Returns the member names and instance IDs that our ring's gossip already listed at the address before `byMs`. A
 * foreign pod has that address now, but the caller does not attribute these names to it. Two Helm releases can use the
 * same member names, so each name might belong to a dead member of our own ring.
 */
function namedBefore({ members, instances }: Unexplained, address: string, byMs: number): readonly string[] {
  return [
    ...members.flatMap((one) => (one.address === address && one.addressSinceMs < byMs ? instanceIds(one.name) : [])),
    ...instances.flatMap(({ id, ip, firstSeenMs }) => (ip === address && firstSeenMs < byMs ? id : [])),
  ];
}

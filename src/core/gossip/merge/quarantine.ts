/**
 * Quarantine separates merged rings. It strips foreign members from gossip until our members' timeouts declare them
 * dead. This file computes the rules and evaluates them for a single entry. quarantine-messages.ts applies them to
 * packets and streams.
 * - Alive entries of foreign members are stripped in both directions, whoever sends them. A foreign member refutes its
 *   death with an alive message that has a higher incarnation, so a single unfiltered path would bring it back.
 * - Suspect, dead and left entries about foreign members pass, whoever sends them, so that the app can declare those
 *   members dead. Probes to and from foreign members are dropped, because the app considers a member alive as long as
 *   it responds.
 * - Suspect and dead messages from foreign members about our members are dropped.
 * - Foreign members' instances in hash rings are stripped too. No timeout removes the instances that our app already
 *   has, so the fence sends the app tombstones for them. No other member gets these tombstones, because the instances
 *   are still alive in their own cluster.
 */
import { createIdentity, type IdentityRules, NO_IDENTITY_RULES } from '../../policy/admission.ts';
import type { RingInstance } from '../../protocol/dskit-ring.ts';
import { type Message, NODE_STATE, type PushPullNode } from '../../protocol/messages.ts';
import {
  addressText,
  endpointKey,
  type FrameSource,
  hostOf,
  instanceIds,
  isFromPeer,
  type Tuple,
  tupleKey,
} from '../gossip.ts';
import type { ForeignInstances, Instances } from '../instances.ts';
import type { Member, Members } from '../members.ts';
import type { MergeWatch } from './alarms.ts';
import type { ForeignTable } from './foreign-table.ts';
import { NO_OTHER_PODS, type OtherPods, type PodScope, placeOf } from './other-pods.ts';

/** A foreign member's instance that is present in one of our app's hash rings. */
interface HeldInstance {
  /** The KV key of the hash ring. */
  readonly key: string;
  readonly id: string;
  /** `host:port`, as the instance wrote it. */
  readonly address: string;
  /** The instance's last heartbeat, in Unix seconds. */
  readonly timestamp: number;
}

/** Defines which members are stripped from gossip by quarantine. */
export interface QuarantineScope {
  /**
   * Set by `quarantine: true`. If true, quarantine strips every member that gossip shows to be foreign. It also strips
   * members whose name or address is not allowed (IdentityRules).
   */
  readonly byGossip: boolean;
  /** The pods of other rings. Quarantine always strips the members that run in these pods. */
  readonly pods: OtherPods;
  /** As in QuarantineRules. This array and the next are replaced only when their content changes. */
  readonly passingNames?: readonly string[] | undefined;
  readonly declaredLeft?: readonly string[] | undefined;
}

/** The rules of quarantine. They are structured-clone safe, so that they can be sent to the threads that apply them. */
export interface QuarantineRules {
  /** Members that belong to another cluster, or whose name or address is not allowed by `identity`. */
  readonly foreign: readonly Tuple[];
  /**
   * Members of ours that look foreign but must not be stripped. There are two kinds. Some share a name or an address
   * with a foreign member. Others have a name or an address that `identity` does not allow, but have sent our cluster
   * label.
   */
  readonly own: readonly Tuple[];
  /** A member that violates these rules is also foreign. */
  readonly identity: IdentityRules;
  /** A member with both the name and an address of another ring's pod is also foreign. Omitted without such pods. */
  readonly pods?: PodScope;
  /**
   * If set, quarantine also strips members and instances that are named after another ring's pod, whatever their
   * address (unconfirmed-pods.ts). The names in this list are exempt. If a member is stripped only because of its name,
   * the fence never tells the app that the member has left.
   */
  readonly passingNames?: readonly string[];
  /** The members in other rings' pods that the fence reports to its app as having left (foreign-removal.ts). */
  readonly declaredLeft?: readonly string[];
  /** The foreign instances that are present in our app's hash rings. Omitted if there are none. */
  readonly instances?: readonly HeldInstance[];
}

export const NO_QUARANTINE_RULES: QuarantineRules = { foreign: [], own: [], identity: NO_IDENTITY_RULES };

/**
 * Uses the quarantine rules to tell whether a member is foreign. If a name or an address matches both one of our
 * members and a foreign member, it counts as ours.
 */
export interface QuarantineSet {
  /** Whether an alive entry describes a foreign member. `address` is the raw bytes from gossip. */
  foreignAlive(name: string, address: Uint8Array, port: number): boolean;
  /** Whether to strip an alive entry with this address from the gossip that the app sends (OtherPods.isWithheld). */
  isWithheld(address: Uint8Array): boolean;
  /** The empty name, which old memberlist versions send in pings, is never foreign. */
  foreignName(name: string): boolean;
  /** Whether a foreign member has the address, given as text. */
  foreignAddress(address: string): boolean;
  /** Whether a foreign member has the address and port. This distinguishes members that share an address. */
  foreignEndpoint(address: string, port: number): boolean;
  /**
   * Whether the fence has told its app that this foreign member has left, although the member never announced that. The
   * app must not spread that news: if it reached the member's own ring, it would split that ring.
   */
  isDeclaredLeft(name: string): boolean;
  /**
   * Whether a row of a member table describes a foreign member that the fence has reported to its app as having left.
   * The app keeps such rows in its table for a while.
   */
  isDeclaredLeftRow(row: PushPullNode): boolean;
  readonly instances: ForeignInstances;
  /** Returns the foreign instances that our app has in the hash ring with this KV key. */
  held(key: string): readonly HeldInstance[];
}

export function isOtherPod(pods: OtherPods, name: string, address: string): boolean {
  return instanceIds(name).some((host) => pods.has(host, address));
}

/**
 * Builds a QuarantineSet from the rules. The `pods` argument must have been built from the `pods` field of those rules.
 * Lookups take constant time, except for name patterns.
 */
export function createQuarantine(
  { foreign, own, identity, passingNames, declaredLeft = [], instances = [] }: QuarantineRules,
  pods: OtherPods = NO_OTHER_PODS,
): QuarantineSet {
  const passing = passingNames && new Set(passingNames);
  const isStrippedName = (id: string): boolean => passing?.has(id) === false && pods.looksForeign(id);
  const { outside, outsideAddress, outsideName, hasRules } = createIdentity(identity);
  const tuples = new Set(foreign.map(tupleKey));
  const names = new Set(foreign.map(({ name }) => name));
  const addresses = new Set(foreign.map(({ address }) => address));
  const endpoints = new Set(foreign.map(({ address, port }) => endpointKey(address, port)));
  const ownTuples = new Set(own.map(tupleKey));
  const ownNames = new Set(own.map(({ name }) => name));
  const ownAddresses = new Set(own.map(({ address }) => address));
  const ownEndpoints = new Set(own.map(({ address, port }) => endpointKey(address, port)));
  const declaredLeftNames = new Set(declaredLeft);
  const held = Map.groupBy(instances, ({ key }) => key);
  return {
    foreignAlive(name, bytes, port) {
      if (tuples.size === 0 && !hasRules && !instanceIds(name).some(pods.hasName)) return false;
      const address = addressText(bytes);
      const key = tupleKey({ name, address, port });
      return (
        !ownTuples.has(key) &&
        (tuples.has(key) ||
          isOtherPod(pods, name, address) ||
          instanceIds(name).some(isStrippedName) ||
          outside(name, address) !== undefined)
      );
    },
    isWithheld: (bytes) => pods.scope?.unfencedApp !== undefined && pods.isWithheld(addressText(bytes)),
    foreignName: (name) => name !== '' && !ownNames.has(name) && (names.has(name) || outsideName(name)),
    foreignAddress: (address) => !ownAddresses.has(address) && (addresses.has(address) || outsideAddress(address)),
    foreignEndpoint(address, port) {
      const key = endpointKey(address, port);
      return endpoints.has(key) && !ownEndpoints.has(key);
    },
    isDeclaredLeft: (name) => declaredLeftNames.has(name),
    isDeclaredLeftRow: ({ Name, Addr, State }) =>
      State === NODE_STATE.left && isOtherPod(pods, Name, addressText(Addr)),
    instances: foreignInstances({ foreign, own }, pods, isStrippedName),
    held: (key) => held.get(key) ?? [],
  };
}

function foreignInstances(
  { foreign, own }: Pick<QuarantineRules, 'foreign' | 'own'>,
  pods: OtherPods,
  isStrippedName?: (id: string) => boolean,
): ForeignInstances {
  const ids = new Set(foreign.flatMap(({ name }) => instanceIds(name)));
  const places = new Set(foreign.flatMap(instanceKeys));
  const ownPlaces = new Set(own.flatMap(instanceKeys));
  const hasId = ids.size === 0 ? pods.hasName : (id: string): boolean => ids.has(id) || pods.hasName(id);
  return {
    isEmpty: ids.size === 0 && pods.scope === undefined,
    hasId,
    has(id, address) {
      if (!hasId(id)) return false;
      const host = hostOf(address);
      const key = placeOf(id, host);
      return isStrippedName?.(id) || (!ownPlaces.has(key) && (places.has(key) || pods.has(id, host)));
    },
  };
}

function instanceKeys({ name, address }: Tuple): string[] {
  return instanceIds(name).map((id) => placeOf(id, address));
}

/**
 * What quarantine does with an entry. `strip` removes a foreign member's alive entry, and `drop` removes any other
 * entry. The two differ only in how they are counted.
 */
export type EntryFate = 'pass' | 'strip' | 'drop';

export function fateOfMessage(message: Message, set: QuarantineSet): EntryFate {
  switch (message.type) {
    case 'alive':
      return set.foreignAlive(message.Node, message.Addr, message.Port) ? 'strip' : 'pass';
    case 'suspect':
    case 'dead':
      return set.foreignName(message.From) && !set.foreignName(message.Node) ? 'drop' : 'pass';
    case 'ping':
    case 'indirectPing':
      return set.foreignName(message.Node) || set.foreignName(message.SourceNode) ? 'drop' : 'pass';
    default:
      return 'pass';
  }
}

/**
 * Decides whether to remove a row of a push/pull. `mayAccuse` means that the table's writer is trusted to report our
 * members as suspect, dead or left.
 */
export function fateOfRow(
  { Name, Addr, Port, State }: PushPullNode,
  set: QuarantineSet,
  mayAccuse: boolean,
): EntryFate {
  if (State === NODE_STATE.alive) return set.foreignAlive(Name, Addr, Port) ? 'strip' : 'pass';
  return mayAccuse || set.foreignName(Name) ? 'pass' : 'drop';
}

/**
 * Decides whether a foreign member wrote the member table in a push/pull. If so, quarantine removes the rows that
 * report our members as suspect, dead or left.
 *
 * The writer is foreign if the peer's address is known to be foreign. However, a newly started fence knows no foreign
 * addresses, and a running fence forgets dead foreign members. Every table lists its own writer, so the fence also
 * looks at the rows:
 * - The writer counts as foreign if the table lists a foreign member at the peer's address.
 * - If the peer opened the connection, NAT may hide its address. Any alive foreign member in the table is then enough.
 *
 * In a merged ring, our own members list foreign members too. So those two rules do not apply if the peer sent our
 * cluster label, or if the table has an alive member of ours at the peer's address.
 *
 * The decision can be wrong in two ways. If a foreign member shares its address with one of ours, its reports about our
 * members may pass. If one of our members connects through NAT without the cluster label, its reports are removed for
 * as long as it lists foreign members.
 */
export class TableWriter {
  readonly #source: FrameSource;
  readonly #set: QuarantineSet;
  #showsForeignWriter = false;
  #showsOwnWriter: boolean;

  constructor(source: FrameSource, set: QuarantineSet) {
    this.#source = source;
    this.#set = set;
    // A peer that sent our cluster label is one of ours. A response carries no label of its own: its `labelState` is
    // copied from our request, so it proves nothing.
    this.#showsOwnWriter = source.labelState === 'own' && !source.answer;
  }

  read({ Name, Addr, Port, State }: PushPullNode): void {
    if (this.#showsOwnWriter) return;
    const { peer, answer } = this.#source;
    const isAlive = State === NODE_STATE.alive;
    // If the peer opened the connection, its source port is not its gossip port. So compare ports only in a response.
    const isAtPeer = (!answer || Port === peer.port) && addressText(Addr) === peer.address;
    // This row may describe the member that wrote the table. If the peer opened the connection, NAT may hide its
    // address, so any alive row could be the writer's. If the table is a response, only the row at the peer's address
    // can be the writer's. This matters when a restarted app joins through a load balancer. If the fence wrongly
    // decided that a foreign member wrote the response, it would remove the row that reports the app as dead. The app
    // must see that row in order to refute it.
    const mayBeWriter = isAtPeer || (isAlive && !answer);
    if (this.#set.foreignAlive(Name, Addr, Port)) this.#showsForeignWriter ||= mayBeWriter;
    else this.#showsOwnWriter = isAlive && isAtPeer;
  }

  /** Call this after passing every row of the member table to `read`. */
  isForeignWriter(): boolean {
    if (!isFromPeer(this.#source)) return false;
    const { address, port } = this.#source.peer;
    const isKnown = this.#set.foreignAddress(address) || this.#set.foreignEndpoint(address, port);
    return isKnown || (this.#showsForeignWriter && !this.#showsOwnWriter);
  }
}

/** A peer's report that a foreign instance has left passes. */
export function stripsInstance(
  { id, address, state }: Omit<RingInstance, 'tokens'>,
  set: QuarantineSet,
  byPeer: boolean,
): boolean {
  return set.instances.has(id, address) && !(byPeer && state === 'LEFT');
}

/**
 * The quarantine rules are cached for at most this long. The cache must expire, because the evidence that an address
 * sent our label can expire even if no gossip arrives.
 */
const RULES_AGE_MS = 1_000;

/**
 * The maximum age of the cached rules after a member is reclassified as ours or as foreign. It replaces RULES_AGE_MS.
 * The rules are not rebuilt immediately, because a flood of new names would then trigger a rebuild for every message.
 */
const CHANGED_AGE_MS = 100;

/**
 * CHANGED_AGE_MS is extended by one millisecond for every TUPLES_PER_MS foreign members. Rebuilding the quarantine
 * rules costs two or three microseconds per member, so the thread spends about 5% of its time on rebuilds.
 */
const TUPLES_PER_MS = 20;

type Tuples = ReadonlyMap<string, Tuple>;

/**
 * Returns the name patterns and CIDRs that quarantine checks members against. The result leaves out the addresses from
 * DNS. DNS lags behind the ring and lists only ready members, so relying on it would strip our own members. If `dns` is
 * set, the result leaves out the CIDRs too.
 */
function strippingRules({ cidrs, names, dns }: IdentityRules): IdentityRules {
  return { cidrs: dns === undefined ? cidrs : [], names };
}

interface RuledTables {
  readonly members: Members;
  readonly foreign: ForeignTable;
  readonly merge: MergeWatch;
  readonly instances: Instances;
}

/**
 * Returns a function that gives the current quarantine rules. That function returns the same object until the rules
 * change.
 *
 * A member counts as foreign if it appeared in another ring's gossip before it appeared in ours. A fence that has just
 * started cannot know which came first. So for a warm-up period after startup, gossip alone never puts a member in
 * quarantine.
 */
export function trackQuarantineRules(
  identityRules: () => IdentityRules,
  scopeAt: (nowMs: number) => QuarantineScope,
  { members, foreign, merge, instances }: RuledTables,
  proven: (address: string, nowMs: number) => boolean,
): (nowMs: number) => QuarantineRules {
  let known = identityRules();
  let scope: QuarantineScope = { byGossip: true, pods: NO_OTHER_PODS };
  let rules: QuarantineRules = { ...NO_QUARANTINE_RULES, identity: strippingRules(known) };
  let { outsideName } = createIdentity(rules.identity);
  let last: readonly [foreignTuples: Tuples, own: Tuples] = [new Map(), new Map()];
  let places = foreignInstances(rules, NO_OTHER_PODS);
  let madeMs = Number.NEGATIVE_INFINITY;
  let madeAt = -1;

  /**
   * Whether quarantine strips the member because of its name or address. A disallowed name is a reason to strip a
   * member, but an address that is missing from DNS is not. If both apply, the member's `outside` field reports only
   * 'address', so the name must be checked again here.
   */
  const strips = ({ outside, name }: Member): boolean =>
    outside === 'address' && known.dns !== undefined ? outsideName(name) : outside !== undefined;
  const collect = (nowMs: number): readonly [foreignTuples: Tuples, own: Tuples] => {
    const foreignTuples = new Map<string, Tuple>();
    const own = new Map<string, Tuple>();
    if (!scope.byGossip) return [foreignTuples, own];
    if (!merge.warmingUp(nowMs)) {
      for (const [key, sighting] of foreign.entries()) {
        if (merge.belongsToOtherCluster(key, sighting, nowMs)) foreignTuples.set(key, sighting);
      }
    }
    for (const member of members.all()) {
      if (!strips(member)) continue;
      const side = proven(member.address, nowMs) || members.isApp(member.name) ? own : foreignTuples;
      side.set(tupleKey(member), member);
    }
    if (foreignTuples.size > 0) addSharing(merge.ownTuples(), foreignTuples, own);
    return [foreignTuples, own];
  };

  return (nowMs) => {
    const latest = identityRules();
    const { byGossip, pods, passingNames, declaredLeft } = scopeAt(nowMs);
    // The allowed names and addresses (`latest`) change with every DNS response. Quarantine uses them only with
    // `quarantine: true` (`byGossip`), so ignore those changes otherwise.
    const isOtherScope =
      byGossip !== scope.byGossip ||
      pods !== scope.pods ||
      passingNames !== scope.passingNames ||
      declaredLeft !== scope.declaredLeft;
    if (isOtherScope || (byGossip && latest !== known)) {
      known = latest;
      scope = { byGossip, pods, passingNames, declaredLeft };
      rules = { ...rules, identity: byGossip ? strippingRules(latest) : NO_IDENTITY_RULES };
      outsideName = createIdentity(rules.identity).outsideName;
      madeMs = Number.NEGATIVE_INFINITY;
    }
    const changedAgeMs = CHANGED_AGE_MS + last[0].size / TUPLES_PER_MS;
    if (nowMs - madeMs < (madeAt === merge.changes ? RULES_AGE_MS : changedAgeMs)) return rules;
    madeAt = merge.changes;
    madeMs = nowMs;
    const made = collect(nowMs);
    const same = !isOtherScope && sameKeys(made[0], last[0]) && sameKeys(made[1], last[1]);
    if (!same) places = foreignInstances({ foreign: plain(made[0]), own: plain(made[1]) }, pods);
    const held = places.isEmpty ? [] : heldBy(instances, places);
    if (same && sameInstances(held, rules.instances ?? [])) return rules;
    last = made;
    const { identity } = rules;
    rules = {
      foreign: plain(made[0]),
      own: plain(made[1]),
      identity,
      ...(pods.scope && { pods: pods.scope, ...(passingNames && { passingNames }) }),
      ...(declaredLeft && { declaredLeft }),
      ...(held.length > 0 && { instances: held }),
    };
    return rules;
  };
}

/** Finds our members that share a name or an address with a foreign member, and adds them to `own`. */
function addSharing(ownTuples: Iterable<Tuple>, foreignTuples: Tuples, own: Map<string, Tuple>): void {
  const names = new Set(foreignTuples.values().map(({ name }) => name));
  const addresses = new Set(foreignTuples.values().map(({ address }) => address));
  for (const tuple of ownTuples) {
    if (!names.has(tuple.name) && !addresses.has(tuple.address)) continue;
    const key = tupleKey(tuple);
    if (!foreignTuples.has(key)) own.set(key, tuple);
  }
}

function heldBy(instances: Instances, places: ForeignInstances): HeldInstance[] {
  const held: HeldInstance[] = [];
  for (const { key, id, address, timestamp, state } of instances.all()) {
    if (state !== 'LEFT' && places.has(id, address)) held.push({ key, id, address, timestamp });
  }
  return held;
}

function sameInstances(some: readonly HeldInstance[], others: readonly HeldInstance[]): boolean {
  const text = ({ key, id, address, timestamp }: HeldInstance) => JSON.stringify([key, id, address, timestamp]);
  const known = new Set(others.map(text));
  return some.length === others.length && some.every((instance) => known.has(text(instance)));
}

function sameKeys(a: Tuples, b: Tuples): boolean {
  return a.size === b.size && a.keys().every((key) => b.has(key));
}

function plain(tuples: Tuples): Tuple[] {
  return Array.from(tuples.values(), ({ name, address, port }) => ({ name, address, port }));
}

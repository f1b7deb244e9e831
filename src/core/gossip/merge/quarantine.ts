/**
 * Quarantine parts merged rings: it strips the entries of other clusters' members (foreigners) from gossip, so that they die out. This
 * file has its rules and what they mean for one entry; quarantine-messages.ts applies them to packets and streams.
 *
 * - Alive entries of foreigners are stripped in both directions, whoever repeats them. A foreigner refutes its death with an alive message
 *   under a higher incarnation, so a single unfiltered path would bring it back.
 * - Suspect, dead and left entries about foreigners pass, whoever says them, so that the app can declare them dead. Probes of and by
 *   foreigners are dropped, because the app would consider one that answers alive for ever.
 * - Foreigners' suspect and dead messages about own members are dropped.
 * - Foreigners' instances in dskit's rings are stripped too. No time-out removes those that our app already has, so it is told that they
 *   left. Nobody else is told: to the other cluster they are alive.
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

/** A foreigner's instance that our app has in a dskit ring. */
interface HeldInstance {
  /** The KV key of the ring. */
  readonly key: string;
  readonly id: string;
  /** `host:port`, as the instance wrote it. */
  readonly address: string;
  /** Its last heartbeat, Unix seconds. */
  readonly timestamp: number;
}

/** Which members quarantine strips. */
export interface QuarantineScope {
  /** Whether it strips every member that gossip or the identity rules show as foreign (`quarantine: true`). */
  readonly byGossip: boolean;
  /** Members of these pods are always stripped. */
  readonly pods: OtherPods;
  /** If it is set, members and instances whose names look foreign are stripped too, except for these (unconfirmed-pods.ts). The same array until they change. */
  readonly passingNames?: readonly string[] | undefined;
  /** The names of those pods' members that the fence declares left to its app (identity/foreign-removal.ts). The same array until they change. */
  readonly declaredLeft?: readonly string[] | undefined;
}

/** The rules of quarantine. They are structured-clone safe, for the threads that apply them. */
export interface QuarantineRules {
  /** Members that belong to another cluster, or break the identity rules. */
  readonly foreign: readonly Tuple[];
  /** Own members that share a name or an address with a foreign one, or break the identity rules but showed the own label. */
  readonly own: readonly Tuple[];
  /** A member that breaks these is a foreigner as well. */
  readonly identity: IdentityRules;
  /** A member that has both the name and an address of another ring's pod is a foreigner as well. Left out when there are none. */
  readonly pods?: PodScope;
  /** As in QuarantineScope. The app is never told that a member left which is stripped for its name alone. */
  readonly passingNames?: readonly string[];
  /** As in QuarantineScope. */
  readonly declaredLeft?: readonly string[];
  /** Left out when there are none. */
  readonly instances?: readonly HeldInstance[];
}

export const NO_QUARANTINE_RULES: QuarantineRules = { foreign: [], own: [], identity: NO_IDENTITY_RULES };

/** Queries on the rules. An own member always takes precedence over a foreigner. */
export interface QuarantineSet {
  /** Whether an alive entry is a foreigner's. `address`: its bytes in gossip. */
  foreignAlive(name: string, address: Uint8Array, port: number): boolean;
  /** Whether a foreigner has the name. An empty one, as in the pings of old members, is nobody's. */
  foreignName(name: string): boolean;
  /** Whether a foreigner has the address (text). */
  foreignAddress(address: string): boolean;
  /** Whether a foreigner has the address and port: tells members apart that share an address. */
  foreignEndpoint(address: string, port: number): boolean;
  /**
   * Whether only the fence has declared the member left. The app must not pass that on: if it reached the member's own ring, it would split
   * that ring.
   */
  isDeclaredLeft(name: string): boolean;
  /** The same for a row of a member table, which the app goes on writing for a while. */
  isDeclaredLeftRow(row: PushPullNode): boolean;
  readonly instances: ForeignInstances;
  /** The foreigners' instances that our app has in the ring of a KV key. */
  held(key: string): readonly HeldInstance[];
}

/** Whether a member has both the name and an address of one of `pods`. */
export function isOtherPod(pods: OtherPods, name: string, address: string): boolean {
  return instanceIds(name).some((host) => pods.has(host, address));
}

/** `pods` are those of the rules' scope. Queries take constant time, except for name patterns. */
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
  const held = new Map<string, HeldInstance[]>();
  for (const instance of instances) {
    const ring = held.get(instance.key);
    if (ring === undefined) held.set(instance.key, [instance]);
    else ring.push(instance);
  }
  return {
    foreignAlive(name, bytes, port) {
      if (tuples.size === 0 && pods.scope === undefined && !hasRules) return false;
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
  const [places, ownPlaces] = [new Set(foreign.flatMap(instanceKeys)), new Set(own.flatMap(instanceKeys))];
  const hasId = (id: string): boolean => ids.has(id) || pods.hasName(id);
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

/** The keys of a member's instances in any ring. */
function instanceKeys({ name, address }: Tuple): string[] {
  return instanceIds(name).map((id) => placeOf(id, address));
}

/** Both `strip` (a foreigner's alive entry) and `drop` (anything else) take the entry out; they are counted apart. */
type EntryFate = 'pass' | 'strip' | 'drop';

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

/** Decides about a row of a push/pull. `mayAccuse` says that the table's writer is trusted when it reports one of our members as suspect or gone. */
export function fateOfRow(
  { Name, Addr, Port, State }: PushPullNode,
  set: QuarantineSet,
  mayAccuse: boolean,
): EntryFate {
  if (State === NODE_STATE.alive) return set.foreignAlive(Name, Addr, Port) ? 'strip' : 'pass';
  return mayAccuse || set.foreignName(Name) ? 'pass' : 'drop';
}

/**
 * Decides whether a foreigner wrote a push/pull. If the peer's address is known as a foreigner's, that decides. But a fence that has just
 * started knows no such address, and a running one forgets dead foreigners. Then the rows decide, because every table lists its writer. The
 * writer counts as foreign if a row has a foreigner at the peer's address or, if the peer dialled (perhaps through NAT), any living
 * foreigner. Our label, or a living member of ours at that address, overrides both.
 */
export class TableWriter {
  readonly #source: FrameSource;
  readonly #set: QuarantineSet;
  #showsForeignWriter = false;
  #showsOwnWriter: boolean;

  constructor(source: FrameSource, set: QuarantineSet) {
    this.#source = source;
    this.#set = set;
    // An answer has no label of its own.
    this.#showsOwnWriter = source.labelState === 'own' && !source.answer;
  }

  read({ Name, Addr, Port, State }: PushPullNode): void {
    if (this.#showsOwnWriter) return;
    const { peer, answer } = this.#source;
    const isAlive = State === NODE_STATE.alive;
    // The port of a peer that dialled says nothing.
    const isAtPeer = addressText(Addr) === peer.address && (!answer || Port === peer.port);
    // A restarted app may join through a load balancer, and must learn from the answer that it has a death to refute.
    const mayBeWriter = isAtPeer || (isAlive && !answer);
    if (this.#set.foreignAlive(Name, Addr, Port)) this.#showsForeignWriter ||= mayBeWriter;
    else this.#showsOwnWriter = isAlive && isAtPeer;
  }

  /** Call this once every row was read. */
  isForeigner(): boolean {
    if (!isFromPeer(this.#source)) return false;
    const { address, port } = this.#source.peer;
    const isKnown = this.#set.foreignAddress(address) || this.#set.foreignEndpoint(address, port);
    return isKnown || (this.#showsForeignWriter && !this.#showsOwnWriter);
  }
}

/** Whether an instance in a dskit ring is stripped. When a peer says that a foreigner's instance left, it passes. */
export function stripsInstance({ id, address, state }: RingInstance, set: QuarantineSet, byPeer: boolean): boolean {
  return set.instances.has(id, address) && !(byPeer && state === 'LEFT');
}

/** The longest that the rules are cached, in ms. Whether an address is proven can change without any gossip. */
const RULES_AGE_MS = 1_000;

/** How long they stay cached after a member changed between ours and foreign, in ms. A flood of new names must not rebuild them for every message. */
const CHANGED_AGE_MS = 100;

/**
 * The rules stay cached a millisecond longer for every this many foreigners. Each costs two or three microseconds, so rebuilding takes a
 * twentieth of the time.
 */
const TUPLES_PER_MS = 20;

type Tuples = ReadonlyMap<string, Tuple>;

/** The identity rules without DNS: it lags behind the ring and lists only members that are ready, so own members would be stripped. */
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
 * Returns a function that gives the current rules, as the same object until they change. During the warm-up, gossip alone makes no member
 * foreign, because the order of sightings is unknown (MergeWatch).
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
  let last: readonly [foreigners: Tuples, own: Tuples] = [new Map(), new Map()];
  let places = foreignInstances(rules, NO_OTHER_PODS);
  let madeMs = Number.NEGATIVE_INFINITY;
  let madeAt = -1;

  /** `outside` is 'address' for a member that breaks both rules, so with DNS the name has to be checked again. */
  const strips = ({ outside, name }: Member): boolean =>
    outside === 'address' && known.dns !== undefined ? outsideName(name) : outside !== undefined;
  const collect = (nowMs: number): readonly [foreigners: Tuples, own: Tuples] => {
    const foreigners = new Map<string, Tuple>();
    const own = new Map<string, Tuple>();
    if (!scope.byGossip) return [foreigners, own];
    if (!merge.warmingUp(nowMs)) {
      for (const [key, sighting] of foreign.entries()) {
        if (merge.isForeigner(key, sighting, nowMs)) foreigners.set(key, sighting);
      }
    }
    for (const member of members.all()) {
      if (!strips(member)) continue;
      const side = proven(member.address, nowMs) || members.isApp(member.name) ? own : foreigners;
      side.set(tupleKey(member), member);
    }
    if (foreigners.size > 0) addSharing(merge.ownTuples(), foreigners, own);
    return [foreigners, own];
  };

  return (nowMs) => {
    const latest = identityRules();
    const { byGossip, pods, passingNames, declaredLeft } = scopeAt(nowMs);
    // Without quarantine by gossip, rules that change with every answer of DNS change nothing here.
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

/** Adds the own members that share a name or an address with a foreigner. */
function addSharing(ownTuples: Iterable<Tuple>, foreigners: Tuples, own: Map<string, Tuple>): void {
  const names = new Set<string>();
  const addresses = new Set<string>();
  for (const { name, address } of foreigners.values()) {
    names.add(name);
    addresses.add(address);
  }
  for (const tuple of ownTuples) {
    if (!names.has(tuple.name) && !addresses.has(tuple.address)) continue;
    const key = tupleKey(tuple);
    if (!foreigners.has(key)) own.set(key, tuple);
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
  if (a.size !== b.size) return false;
  for (const key of a.keys()) if (!b.has(key)) return false;
  return true;
}

function plain(tuples: Tuples): Tuple[] {
  return Array.from(tuples.values(), ({ name, address, port }) => ({ name, address, port }));
}

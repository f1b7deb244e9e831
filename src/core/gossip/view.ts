/**
 * The state of the ring according to its gossip. Inspection updates this view from the frames that it reads, and the
 * rest of the fence queries it.
 */

import { createIdentity, type IdentityRules } from '../policy/admission.ts';
import type { KeyedInstance, KvPair } from '../protocol/dskit-ring.ts';
import type { SealForm } from '../protocol/encryption.ts';
import { type Message, NODE_STATE, type PushPullNode } from '../protocol/messages.ts';
import type { Work } from '../protocol/work.ts';
import { type AddressRules, trackAddressRules } from './address-rules.ts';
import { AdvertisedPort } from './advertised-port.ts';
import { type AppLabel, appLabelAfter } from './app-label.ts';
import type { AppStateSize } from './app-state-size.ts';
import { BoundedTable } from './bounded.ts';
import { formerAmong } from './former-members.ts';
import {
  addressText,
  type FrameSource,
  hostOf,
  instanceIds,
  isForeignGossip,
  isFromPeer,
  isOwnGossip,
  type Tuple,
  tupleOf,
} from './gossip.ts';
import { GossipFailures } from './history/gossip-failures.ts';
import { PeerHistory } from './history/peer-history.ts';
import { IndirectJoins } from './indirect-joins.ts';
import { Instances, type KvInstance, type KvKey } from './instances.ts';
import {
  type GossipSigns,
  type IsLocal,
  isAliveOrSuspect,
  type Member,
  type MemberState,
  Members,
  type MemberView,
  memberViews,
  SILENT_MS,
} from './members.ts';
import { type MergeAlarm, MergeWatch, WARM_UP_MS } from './merge/alarms.ts';
import { ForeignMembers, type ForeignTuple } from './merge/foreign-members.ts';
import { ForeignTable } from './merge/foreign-table.ts';
import { NO_OTHER_PODS, type OtherPods } from './merge/other-pods.ts';
import { foreignMembersInTable } from './merge/other-rings-table.ts';
import { OwnPods, type RingPods } from './merge/own-pods.ts';
import {
  createQuarantine,
  fateOfMessage,
  fateOfRow,
  isOtherPod,
  NO_QUARANTINE_RULES,
  type QuarantineRules,
  type QuarantineScope,
  type QuarantineSet,
  stripsInstance,
  trackQuarantineRules,
} from './merge/quarantine.ts';
import { type NamedAddress, UnconfirmedPods } from './merge/unconfirmed-pods.ts';
import { type MergeWarning, mergeWarnings } from './merge/warnings.ts';
import { MissedRefutations } from './missed-refutations.ts';
import { type Contact, contactOf, OpenJoins } from './open-joins.ts';
import { type IsUnfenced, OtherPorts } from './other-ports.ts';
import type { GossipedPartitionRing } from './partition-rings.ts';
import { isLargeTable, RepeatedTables } from './repeated-tables.ts';
import { SecondAddresses } from './second-addresses.ts';
import { ANY_PORT, SenderTable } from './senders.ts';
import { WrongAddresses } from './wrong-addresses.ts';

export interface GossipViewOptions {
  /** When the fence started, and with it the warm-up (MergeWatch). */
  readonly startedMs: number;
  /** Whether the app was already gossiping when the fence started. Defaults to false. */
  readonly foundRunning?: boolean | undefined;
  /** Defaults to WARM_UP_MS. Use 0 if the order of all frames is known, as in a capture. */
  readonly warmUpMs?: number;
  /**
   * The minimum time for which the view remembers a dead member, so that the safety check for a stage change can wait
   * for that member. The peer table (peers.ts) uses the same `windowMs`.
   */
  readonly windowMs?: number;
  /**
   * Converts a frame's time to the wall clock, which dskit's timestamps use. By default the two clocks are the same, as
   * in a capture.
   */
  wallTime?(ms: number): number;
  readonly identity: IdentityRules;
  /** How long a member or instance may look foreign before it causes a warning. */
  readonly graceMs: number;
  readonly limits?: Partial<RingLimits>;
  /** Whether the address sent our label within `memory.window` (peers.ts). */
  proven(address: string, nowMs: number): boolean;
  /** Whether an address and port are those of our own app. The default always returns false. */
  isLocal?: IsLocal;
  /**
   * Recognises the app's own listen address and port in listen mode. Undefined if peers cannot bypass the fence to
   * reach the app.
   */
  isAppPort?: IsLocal | undefined;
  /** Recognises the members that the app connects to without passing through the fence. By default there are none. */
  isUnfenced?: IsUnfenced;
  /** If true, our app does not see the entries that quarantine strips. Defaults to false. */
  quarantining?(): boolean;
  /**
   * Which members quarantine strips. By default, it strips every foreign member, whether gossip or the allowlist shows
   * that the member is foreign.
   */
  quarantineScope?(): { readonly byGossip: boolean; readonly pods: OtherPods };
  /** Set at a gateway. */
  readonly ringPods?: RingPods | undefined;
}

/** The size limits of the tables, in entries. */
interface RingLimits {
  readonly members: number;
  readonly foreignTuples: number;
  readonly foreignTuplesPerSender: number;
  readonly kvKeys: number;
  readonly instances: number;
  readonly alarms: number;
  readonly warnings: number;
}

/**
 * The largest known rings have a few thousand members. If two rings merge, the tables must also hold the members of the
 * foreign ring, which adds at most a few thousand more.
 */
const RING_LIMITS: RingLimits = {
  members: 10_000,
  foreignTuples: 16_384,
  foreignTuplesPerSender: 10_000,
  kvKeys: 1_000,
  instances: 10_000,
  alarms: 1_000,
  warnings: 1_000,
};

/**
 * The view has capacity for this many combinations of name and address for each member of our ring. A restarted member
 * has a new name or address, and the view still remembers the old combination for OWN_TUPLE_MS.
 */
const OWN_TUPLES_PER_MEMBER = 2;

const PRUNE_EVERY_MS = 30_000;

export interface PushPullHeader {
  readonly nodes: number;
  readonly userStateBytes: number;
  readonly join: boolean;
  /** The compressed size of the whole message. Undefined if it was not compressed. */
  readonly compressedBytes?: number | undefined;
}

/** A member table that was read completely. */
export interface ReadTable {
  readonly header: Pick<PushPullHeader, 'join'> & Partial<Pick<PushPullHeader, 'nodes'>>;
  /** The names of the members, up to TABLE_NAMES_MAX (read-gossip.ts). */
  readonly names: readonly string[];
  /** Whether any listed member has the address of the peer at the other end of the stream. */
  readonly listsPeer?: boolean;
}

export function createGossipView(options: GossipViewOptions): GossipView {
  return new GossipView(options);
}

/**
 * The view's tables have size limits, and the view counts their evictions. The view has no clock: frames carry their
 * time, and queries take the time as an argument.
 */
export class GossipView {
  readonly #options: GossipViewOptions;
  readonly #limits: RingLimits;
  readonly #senders: SenderTable;
  readonly #members: Members;
  readonly #foreign: ForeignTable;
  readonly #merge: MergeWatch;
  readonly #instances: Instances;
  readonly #otherPorts: OtherPorts;
  readonly #failures: GossipFailures;
  readonly #secondAddresses: SecondAddresses;
  readonly #unconfirmed = new UnconfirmedPods(() => this.#inApp());
  readonly #quarantineRules: (nowMs: number) => QuarantineRules;
  readonly #addressRules: (nowMs: number) => AddressRules;
  readonly #labelledPings: BoundedTable<number>;
  #identity: IdentityRules;
  #quarantine: { readonly rules: QuarantineRules; readonly set: QuarantineSet };
  #prunedMs = 0;
  #tableMs = 0;
  #heardMs = 0;
  #appLabel: AppLabel | undefined;
  #appDestination: string | undefined;
  #appStateSize: AppStateSize | undefined;
  #otherPodSighting: Contact | undefined;
  #declaredLeft: QuarantineScope['declaredLeft'];
  /** The member or dskit instance of another ring's pod that the fence last found in the app's state. */
  lastMet: { readonly name: string; readonly address: string; readonly atMs: number } | undefined;
  /** The suspected and proven foreign members that appear in our own ring's gossip. */
  readonly foreignMembers: ForeignMembers;
  /** Recognises the ring's own pods among the members that look foreign. */
  readonly ownPods: OwnPods;
  /** Detects that the app advertises a port that bypasses the fence. Undefined if no bypass is possible. */
  readonly advertisedPort: AdvertisedPort | undefined;
  /** The peers with which a join has not succeeded. */
  readonly openJoins = new OpenJoins();
  /** The joins that went through an address that belongs to no member. */
  readonly indirectJoins: IndirectJoins;
  /** The members in the app's last push/pull that was read. */
  #namesInApp: ReadonlySet<string> = new Set();
  readonly #appTables = new RepeatedTables();
  readonly #peerTables = new RepeatedTables();
  readonly history = new PeerHistory();
  readonly wrongAddresses: WrongAddresses;
  readonly missedRefutations = new MissedRefutations();
  /**
   * The last time that a peer sent us gossip of our own ring, or 0 if never. Gossip counts even if the fence could not
   * read it. Pings from fences do not count.
   */
  readonly heardMs = () => this.#heardMs;
  /** When a complete member table was last read, or 0 if never. The table of a joining member does not count. */
  readonly tableMs = () => this.#tableMs;
  /** Our own app's name; undefined until it is known. */
  readonly app = () => this.#members.app.name;
  /** The address that our own app advertises; undefined until it is known. */
  readonly appAddress = () => this.#members.get(this.#members.app.name ?? '')?.address;
  /** The label on our own app's last frame. */
  readonly appLabel = () => this.#appLabel;
  /** The address to which our own app sent its last frame. */
  readonly appDestination = () => this.#appDestination;
  /** The size of the state in our own app's last push/pull. */
  readonly appStateSize = () => this.#appStateSize;
  /** The last frame in which the app treated another ring's pod as an alive member. */
  readonly otherPodSighting = () => this.#otherPodSighting;
  /** Increases whenever gossip changes a member, an instance or a label. Pings and heartbeats do not count. */
  readonly changes = () =>
    this.#members.changes + this.#merge.changes + this.#instances.changes + this.#senders.changes;
  /** The number of members in gossip, in any state. */
  readonly size = () => this.#members.size;
  /** Returns the member that sends from this address without advertising it. */
  readonly secondAddress = (address: string) => this.#secondAddresses.of(address);
  /**
   * Returns the time of the last TCP ping with our label from this address to the app, or 0 if there was none. Only TCP
   * counts, because its source address cannot be spoofed. The sender is a member or that member's fence.
   */
  readonly labelledPingMs = (address: string) => this.#labelledPings.get(address) ?? 0;
  /** Returns the stored record of a member, not a copy. The caller must not keep it. */
  readonly member = (name: string): Member | undefined => this.#members.get(name);
  /** The instance IDs that several running processes use. */
  readonly duplicateIds = (nowMs: number) => this.#instances.duplicateIds.all(nowMs);
  readonly stateOf = (name: string) => this.#members.get(name)?.state;

  constructor(options: GossipViewOptions) {
    const limits = { ...RING_LIMITS, ...options.limits };
    const identity = createIdentity(options.identity);
    const { startedMs, warmUpMs = WARM_UP_MS, proven, isLocal = () => false, windowMs = 0 } = options;
    const senders = new SenderTable(limits.members * 2);
    const provenSince = (address: string, sinceMs: number, nowMs: number) =>
      proven(address, nowMs) && (senders.of(address, ANY_PORT)?.ownLabelMs ?? 0) >= sinceMs;
    const isConfirmed = (address: string, nowMs: number) => senders.isConfirmed(address) || proven(address, nowMs);
    const members = new Members({ limit: limits.members, identity, isLocal, isConfirmed, keptMs: windowMs });
    const foreign = new ForeignTable(limits);
    const ownTuples = limits.members * OWN_TUPLES_PER_MEMBER;
    const merge = new MergeWatch(
      { startedMs, warmUpMs, ownTuples, alarms: limits.alarms, provenSince, isConfirmed },
      foreign,
    );
    const instances = new Instances(limits, identity, (ms) => this.#wallTime(ms));
    const tables = { members, foreign, merge, instances };
    this.#options = options;
    this.#limits = limits;
    this.#identity = options.identity;
    this.#senders = senders;
    this.#labelledPings = new BoundedTable(limits.members);
    this.#members = members;
    this.#foreign = foreign;
    this.#merge = merge;
    this.#instances = instances;
    this.#otherPorts = new OtherPorts(members, options.isUnfenced ?? (() => false));
    this.advertisedPort = options.isAppPort && new AdvertisedPort(isLocal, options.isAppPort);
    this.#secondAddresses = new SecondAddresses(members, limits.members);
    this.indirectJoins = new IndirectJoins(members);
    this.#failures = new GossipFailures(this.history, members);
    this.wrongAddresses = new WrongAddresses(members, isLocal, limits.members);
    this.#addressRules = trackAddressRules(members, foreign, merge, () => this.#identity);
    const { quarantineScope = () => ({ byGossip: true, pods: NO_OTHER_PODS }) } = options;
    const scope = (nowMs: number): QuarantineScope => {
      const { byGossip, pods } = quarantineScope();
      const names = this.#unconfirmed.passing(pods, nowMs);
      // If the app was running before its fence started, the fence does not know the app's members until it has read a
      // member table.
      const passingNames = this.#tableMs === 0 && options.foundRunning === true ? undefined : names;
      return { byGossip, pods, passingNames, declaredLeft: this.#declaredLeft };
    };
    this.#quarantineRules = trackQuarantineRules(() => this.#identity, scope, tables, proven);
    this.#quarantine = { rules: NO_QUARANTINE_RULES, set: createQuarantine(NO_QUARANTINE_RULES) };
    const ownPods = new OwnPods({
      pods: options.ringPods,
      limit: limits.members,
      isListed: (address) => this.#identity.dns?.includes(address) === true,
      joinedMs(name, address) {
        const member = members.get(name);
        return member?.address === address ? member.addressSinceMs : undefined;
      },
    });
    this.ownPods = ownPods;
    this.foreignMembers = new ForeignMembers({ ...tables, senders, ownPods, addressRules: this.#addressRules });
  }

  /** Call this before the methods that record the frame's content. `form` is set if a key decrypted the frame. */
  frame(source: FrameSource, form: SealForm | undefined): void {
    this.#senders.frame(source, form);
    this.foreignMembers.frame(source);
    this.openJoins.frame(source);
    this.advertisedPort?.frame(source);
    this.#failures.frame(source);
    if (isFromPeer(source) && isOwnGossip(source)) this.#heardMs = source.atMs;
    this.#appLabel = appLabelAfter(this.#appLabel, source);
    if (!isFromPeer(source)) this.#appDestination = source.peer.address;
    if (source.atMs - this.#prunedMs >= PRUNE_EVERY_MS) this.#prune(source.atMs);
  }

  message(source: FrameSource, message: Message): void {
    if (message.type === 'ping' && source.direction === 'outbound' && !source.answer) {
      this.#otherPorts.pinged(source, message.Node);
      this.#noteOtherPod(source, { name: message.Node, ...source.peer });
    }
    if (message.type === 'ping' || message.type === 'indirectPing') this.#secondAddresses.ping(source, message);
    if (message.type === 'err') this.#failures.error(source, message.Error);
    const isOwn = isOwnGossip(source);
    if (!isOwn && !isForeignGossip(source)) return;
    if (message.type === 'alive') this.foreignMembers.alive(source, tupleOf(message.Node, message), 'alive');
    if (!isOwn) return;
    const byApp = !isFromPeer(source);
    if (message.type === 'ping' && byApp) this.#members.app.show(message.SourceNode);
    if (message.type === 'ping') this.wrongAddresses.ping(source, message);
    if (message.type === 'ping' && !byApp && !source.answer && source.kind === 'stream' && source.labelState === 'own')
      this.#labelledPings.put(source.peer.address, source.atMs, false);
    const set = this.quarantineSet(source.atMs);
    if (message.type === 'alive') this.#unconfirmed.note(tupleOf(message.Node, message), source.atMs, byApp);
    if (set !== undefined && fateOfMessage(message, set) !== 'pass') return;
    const said = { atMs: source.atMs, byApp };
    this.#failures.message(source, message);
    if (message.type === 'suspect' && !byApp && this.#members.isApp(message.Node))
      this.missedRefutations.record(source.peer.address, message.Node, message.Incarnation, source.atMs);
    if (message.type === 'alive') this.#members.alive(said, message);
    else if (message.type === 'suspect') this.#members.suspect(said, message);
    else if (message.type === 'dead') this.#members.dead(said, message);
  }

  /**
   * Records the header of a push/pull. Its rows follow in calls to `node`, unless this returns true because they need
   * not be read (repeated-tables.ts).
   */
  pushPull(source: FrameSource, header: PushPullHeader): boolean {
    const { join, userStateBytes, compressedBytes } = header;
    if (!isOwnGossip(source)) return false;
    const isRepeat = this.#isRepeatedTable(source, header);
    // The app knows the peer already, so this join needs no retry, even if inspection misses its response.
    if (join && !isRepeat) this.openJoins.join(source);
    if (isRepeat) this.openJoins.tableRead(source);
    if (join) this.#failures.join(source);
    this.#merge.ownTable(source.atMs);
    if (!isFromPeer(source)) this.#appStateSize = { atMs: source.atMs, bytes: userStateBytes, compressedBytes };
    return isRepeat;
  }

  #isRepeatedTable(source: FrameSource, { nodes, userStateBytes }: PushPullHeader): boolean {
    // A push/pull with any other peer may be a first join, a join through a load balancer, or the start of a merge.
    const isPeer = ({ name, address, state }: Member): boolean =>
      address === source.peer.address && state === 'alive' && this.#namesInApp.has(name);
    if (!isLargeTable(nodes, userStateBytes) || !this.#members.all().some(isPeer)) return false;
    const tables = isFromPeer(source) ? this.#peerTables : this.#appTables;
    return tables.isRepeat({ atMs: source.atMs, nodes, changes: this.changes() });
  }

  node(source: FrameSource, node: PushPullNode): void {
    if (node.State === NODE_STATE.alive && !isFromPeer(source)) this.#noteOtherPod(source, tupleOf(node.Name, node));
    const isOwn = isOwnGossip(source);
    if (!isOwn && !isForeignGossip(source)) return;
    if (node.State === NODE_STATE.alive) this.foreignMembers.alive(source, tupleOf(node.Name, node), 'pushPull');
    if (!isOwn) return;
    const set = this.quarantineSet(source.atMs);
    const byApp = !isFromPeer(source);
    if (node.State === NODE_STATE.alive) this.#unconfirmed.note(tupleOf(node.Name, node), source.atMs, byApp);
    if (set !== undefined && fateOfRow(node, set, byApp || this.#reportsLeave(node)) !== 'pass') return;
    if (node.State === NODE_STATE.suspect || node.State === NODE_STATE.dead)
      this.#failures.accusation({ Node: node.Name, Incarnation: node.Incarnation }, source.atMs);
    this.#members.row({ atMs: source.atMs, byApp }, node);
  }

  /** Called after the last row of a push/pull. */
  tableRead(source: FrameSource, { header: { join, nodes }, names, listsPeer = false }: ReadTable): void {
    this.openJoins.tableRead(source);
    if (!isOwnGossip(source)) return;
    this.indirectJoins.table(source, join, names, listsPeer);
    if (isFromPeer(source)) this.#secondAddresses.table(source, names, listsPeer);
    this.wrongAddresses.table(source, names);
    if (!isFromPeer(source) && names.length === nodes) {
      this.#failures.appTable(names, source.atMs);
      this.#namesInApp = new Set(names);
    }
    // The push/pull that starts a join lists little more than the joining member, so it does not count as a complete
    // table of the ring.
    if (join && !source.answer) return;
    this.#tableMs = source.atMs;
    if (!isFromPeer(source) || !source.answer) return;
    const { peer, atMs } = source;
    const foreignMembers = foreignMembersInTable({ peer, atMs, names }, this.#members.others());
    for (const { name } of foreignMembers) this.#members.noteBringer(name, peer);
  }

  /**
   * Records the app's member table after the fence has requested it. The table is treated like the app's response to a
   * peer.
   */
  appTable({ address, transport, atMs }: Contact, rows: readonly PushPullNode[]): void {
    const source: FrameSource = {
      atMs,
      transport,
      peer: { address, port: 0 },
      direction: 'inbound',
      kind: 'stream',
      labelState: 'none',
      label: new Uint8Array(0),
      rejected: false,
      answer: true,
    };
    this.#merge.ownTable(atMs);
    for (const row of rows) this.node(source, row);
    const names = rows.map(({ Name }) => Name);
    this.#members.keepOnly(new Set(names), atMs);
    this.#failures.appTable(names, atMs);
    this.#tableMs = atMs;
  }

  /**
   * `instances` are the dskit hash ring instances that the app knows. This method records those that belong to another
   * ring's pod, because quarantine can mark an instance as LEFT only if the fence knows the instance.
   */
  appInstances(instances: readonly KeyedInstance[], atMs: number): void {
    const pods = this.#otherPods();
    for (const instance of instances) {
      if (pods.has(instance.id, hostOf(instance.address)))
        this.#instances.noteAnswered(instance, atMs, this.#merge.warmingUp(atMs));
    }
  }

  *kv(source: FrameSource, pair: KvPair): Work {
    if (!isOwnGossip(source)) return;
    const byPeer = isFromPeer(source);
    const set = byPeer ? this.quarantineSet(source.atMs) : undefined;
    const wholeKind = byPeer ? 'whole_of_peer' : 'whole_of_app';
    yield* this.#instances.note(pair, source.atMs, this.#merge.warmingUp(source.atMs), {
      // Instances that quarantine strips from a peer's frame never reach our app, so the view leaves them out too.
      strips: (instance) => {
        const { id: name, address, state } = instance;
        if (state !== 'LEFT') this.#unconfirmed.note({ name, address: hostOf(address) }, source.atMs, !byPeer);
        return set !== undefined && stripsInstance(instance, set, true);
      },
      kind: source.kind === 'stream' ? wholeKind : 'change',
    });
  }

  members(nowMs: number): MemberView[] {
    this.#prune(nowMs);
    const former = new Set(this.#former(nowMs));
    const pods = this.#otherPods();
    const { outsideName } = createIdentity({ cidrs: [], names: this.#identity.names });
    return memberViews(this.#members, this.#senders, (member) => ({
      foreignLabel: this.foreignMembers.labelOf(member, nowMs),
      mayBeOwnPod: this.foreignMembers.mayBeOwnPod(member, nowMs),
      isOtherPod: pods.scope !== undefined && isOtherPod(pods, member.name, member.address),
      isFormer: former.has(member),
      isMisnamed: member.outside !== undefined && outsideName(member.name),
    }));
  }

  /**
   * Returns a look-up function for members and dskit instances. That function returns the evidence from gossip, as of
   * `nowMs`, for whether the member or instance belongs to our ring. It takes a name and an address, so it also works
   * for a member that only a peer knows. The view's tables are iterated only once, however often the function is
   * called.
   */
  signs(nowMs: number): (name: string, address: string | undefined) => GossipSigns {
    this.#prune(nowMs);
    const former = new Set(
      this.#former(nowMs).map((one) => ('id' in one ? `${one.ip} ${one.id}` : `${one.address} ${one.name}`)),
    );
    const foreign = this.foreignMembers.byPlace(nowMs);
    const pods = this.#otherPods();
    const { outside, outsideName } = createIdentity(this.#identity);
    const appIds = instanceIds(this.app() ?? '');
    const appAddress = this.appAddress();
    return (name, address) => {
      const isMisnamed = outsideName(name);
      if (address === undefined)
        return { foreignLabel: undefined, outside: isMisnamed ? 'name' : undefined, isMisnamed };
      const sighting = foreign.get(`${address} ${name}`);
      return {
        app: address === appAddress && appIds.includes(name),
        foreignLabel: sighting?.label,
        mayBeOwnPod: sighting?.mayBeOwnPod,
        isOtherPod: isOtherPod(pods, name, address),
        isFormer: former.has(`${address} ${name}`),
        outside: outside(name, address),
        isMisnamed,
      };
    };
  }

  isApp(name: string): boolean {
    return this.#members.isApp(name);
  }

  /**
   * Returns our other members at an address, in any state. Alive members come first, and then the most recently
   * mentioned.
   */
  at(address: string, nowMs: number): readonly Tuple[] {
    return this.#members
      .all()
      .filter((member) => member.address === address && !this.#members.isApp(member.name))
      .filter((member) => this.foreignMembers.labelOf(member, nowMs) === undefined)
      .sort((a, b) => Number(isAliveOrSuspect(b)) - Number(isAliveOrSuspect(a)) || b.lastSeenMs - a.lastSeenMs)
      .map(({ name, port }) => ({ name, address, port }));
  }

  onOtherPorts(nowMs: number): readonly Tuple[] {
    return this.#otherPorts.all(nowMs);
  }

  memberCounts(nowMs: number): Readonly<Record<MemberState, number>> {
    this.#prune(nowMs);
    const counts = { alive: 0, suspect: 0, dead: 0, left: 0 };
    for (const { state } of this.#members.all()) counts[state]++;
    return counts;
  }

  foreignTuples(nowMs: number): ForeignTuple[] {
    this.#prune(nowMs);
    return this.foreignMembers.tuples(nowMs);
  }

  instances(nowMs: number): { readonly keys: KvKey[]; readonly instances: KvInstance[] } {
    this.#prune(nowMs);
    return { keys: this.#instances.keys(), instances: this.#instances.all() };
  }

  partitionRings(): GossipedPartitionRing[] {
    return this.#instances.partitionRings.all();
  }

  /** The active alarms, the newest first. */
  alarms(nowMs: number): MergeAlarm[] {
    this.#prune(nowMs);
    return this.#merge.alarms();
  }

  alarmsRaised(): number {
    return this.#merge.raised;
  }

  /**
   * Returns a warning for each suspected merge, up to `limits.warnings`. With `includePending`, this includes members
   * and instances that have not yet looked foreign for `graceMs`. Warnings for which `skips` returns true are omitted,
   * and do not count towards that limit.
   */
  warnings(
    nowMs: number,
    { includePending, skips }: { includePending?: boolean; skips?: (warning: MergeWarning) => boolean } = {},
  ): MergeWarning[] {
    this.#prune(nowMs);
    const graceMs = includePending ? -1 : this.#options.graceMs;
    const removed = this.quarantineSet(nowMs)?.instances;
    const wallMs = this.#wallTime(nowMs);
    const options = { identity: this.#identity, graceMs, limit: this.#limits.warnings, removed, wallMs, skips };
    const former = new Set(this.#former(nowMs));
    const mayBeForeign = (one: Member | KvInstance) => !former.has(one);
    return mergeWarnings(
      this.#members.all().filter(mayBeForeign),
      this.#instances.all().filter(mayBeForeign),
      nowMs,
      options,
    );
  }

  /**
   * Whether the fence can detect a merge. To do so, it must either have allowlist rules (CIDRs, name patterns or listed
   * addresses), or have seen a foreign cluster label. Otherwise a merge of unlabelled rings looks as if our ring had
   * simply grown.
   */
  canTellMerges(): boolean {
    return this.hasIdentityRules() || this.#foreign.size > 0;
  }

  hasIdentityRules(): boolean {
    return createIdentity(this.#identity).hasRules;
  }

  warmingUp(nowMs: number): boolean {
    return this.#merge.warmingUp(nowMs);
  }

  /** The rules are at most about a second old, and the same object until they change. */
  quarantineRules(nowMs: number): QuarantineRules {
    return this.#quarantineRules(nowMs);
  }

  /** Whether quarantine strips the member because it runs in another ring's pod. */
  isOtherPod({ name, address }: Tuple, nowMs: number): boolean {
    return this.quarantineSet(nowMs) !== undefined && isOtherPod(this.#otherPods(), name, address);
  }

  /**
   * Records the members that the fence is about to report to its app as having left. Quarantine then keeps the app from
   * gossiping those reports to other members.
   */
  setDeclaredLeft(members: readonly Tuple[]): void {
    this.#declaredLeft = members.length === 0 ? undefined : members.map(({ name }) => name);
  }

  /** The rules are at most about a second old, and the same object until they change. */
  addressRules(nowMs: number): AddressRules {
    return this.#addressRules(nowMs);
  }

  /** Applies new identity rules to all known members and instances. This iterates over all of them. */
  setIdentity(rules: IdentityRules): void {
    const identity = createIdentity(rules);
    this.#identity = rules;
    this.#members.setIdentity(identity);
    this.#instances.setIdentity(identity);
  }

  /** The number of entries that were evicted or not stored, by table. */
  evictions() {
    return {
      members: this.#members.evictions,
      own_tuples: this.#merge.ownEvictions,
      foreign_tuples: this.#foreign.evictions,
      addresses: this.#senders.evictions,
      kv_keys: this.#instances.keyEvictions,
      instances: this.#instances.instanceEvictions,
    };
  }

  /**
   * Whether an entry of a push/pull reports that a known member has left.
   *
   * Under quarantine, this view normally ignores a peer's entries about failed members, because only the complete
   * push/pull shows whether those entries reach our app. The view applies them later, when the app's own push/pull
   * repeats them. An entry about a member that has left is the exception, and is applied immediately. The member itself
   * announced that it was leaving, and if our app restarted in the meantime, the app would never repeat the entry.
   */
  #reportsLeave({ Name, Addr, State }: PushPullNode): boolean {
    return State === NODE_STATE.left && this.#members.get(Name)?.address === addressText(Addr);
  }

  #otherPods(): OtherPods {
    return this.#options.quarantineScope?.().pods ?? NO_OTHER_PODS;
  }

  #wallTime(ms: number): number {
    return this.#options.wallTime?.(ms) ?? ms;
  }

  #former(nowMs: number): (Member | KvInstance)[] {
    const found = formerAmong({
      nowMs,
      tableMs: this.#tableMs,
      identity: this.#identity,
      members: this.#members.all(),
      instances: this.#instances.all(),
      heardMs: (address) => this.#senders.of(address, ANY_PORT)?.ownMs ?? 0,
    });
    if (found.length === 0) return found;
    const foreign = this.foreignMembers.byPlace(nowMs);
    const pods = this.#otherPods();
    return found.filter((one) => {
      const [name, address = ''] = 'id' in one ? [one.id, one.ip] : [one.name, one.address];
      const isForeign = foreign.get(`${address} ${name}`)?.mayBeOwnPod === false;
      return !isForeign && !isOtherPod(pods, name, address);
    });
  }

  #inApp(): NamedAddress[] {
    const instances = this.#instances.all().filter(({ state }) => state !== 'LEFT');
    return [...this.#members.aliveOrSuspect(), ...instances.map(({ id, ip }) => ({ name: id, address: ip }))];
  }

  #noteOtherPod(source: FrameSource, member: Tuple): void {
    if (!this.isOtherPod(member, source.atMs)) return;
    this.#otherPodSighting = contactOf(source);
    this.lastMet = { ...member, atMs: source.atMs };
  }

  /** Undefined while quarantine is off. */
  quarantineSet(atMs: number): QuarantineSet | undefined {
    if (this.#options.quarantining?.() !== true) return undefined;
    const rules = this.#quarantineRules(atMs);
    if (rules !== this.#quarantine.rules) this.#quarantine = { rules, set: createQuarantine(rules, this.#otherPods()) };
    return this.#quarantine.set;
  }

  #prune(nowMs: number): void {
    this.#prunedMs = nowMs;
    this.#members.prune(nowMs);
    this.#merge.prune(nowMs);
    this.#instances.prune(nowMs);
    this.#instances.match(this.#members.all(), this.#identity.dns, nowMs);
    this.#senders.prune(nowMs - SILENT_MS);
    this.#secondAddresses.prune(nowMs - SILENT_MS);
    this.foreignMembers.prune(nowMs - SILENT_MS);
    this.ownPods.prune(nowMs);
  }
}

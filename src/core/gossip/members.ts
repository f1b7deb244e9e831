/**
 * Tracks the members in our own gossip, as our app sees them. It follows memberlist's state.go (`aliveNode`,
 * `suspectNode`, `deadNode` and `mergeState`), without timers and refutation. The differences are:
 * - Our app's push/pull contains the app's own member table, so its entries are accepted unchanged.
 * - Our app's other messages are allowed to change a member's address, because the app only repeats what it has already
 *   accepted.
 * - A member that has been gone for REAPED_MS may return with any incarnation, as after state.go `resetNodes`.
 * - A suspect member stays suspect until gossip reports it as alive or dead.
 */
import type { Identity, Outside } from '../policy/admission.ts';
import type { LabelState } from '../policy/decide.ts';
import type { SealForm } from '../protocol/encryption.ts';
import { sameBytes } from '../protocol/label.ts';
import { NODE_META_MAX_BYTES } from '../protocol/limits.ts';
import { type MessageOf, NODE_STATE, type PushPullNode } from '../protocol/messages.ts';
import { BoundedTable } from './bounded.ts';
import { addressText, type FrameSource, NAME_MAX_CHARS } from './gossip.ts';
import { ANY_PORT, type SenderTable } from './senders.ts';

/**
 * Members forget a dead member after this long. This is GossipToTheDeadTime in memberlist's `DefaultLANConfig`
 * (config.go). The WAN value is 60 s.
 */
export const REAPED_MS = 30_000;

/** The minimum time for which a dead or left member is shown. */
export const GONE_MS = 10 * 60_000;

/**
 * A member expires if gossip has not mentioned it for this long. A push/pull lists all members, and happens every few
 * minutes even in rings of thousands.
 */
export const SILENT_MS = 60 * 60_000;

export type MemberState = keyof typeof NODE_STATE;
const STATES = Object.keys(NODE_STATE) as MemberState[];

export interface Member {
  /** Decoded with decodeText, which never turns two different byte sequences into the same string. */
  readonly name: string;
  readonly address: string;
  readonly port: number;
  readonly state: MemberState;
  readonly incarnation: number;
  /** The member's memberlist protocol versions. Undefined if no message had a complete Vsn field. */
  readonly protocol: Versions | undefined;
  /** The versions of the app's own protocol on top of memberlist. */
  readonly delegate: Versions | undefined;
  /** A copy of the member's metadata, truncated to NODE_META_MAX_BYTES. */
  readonly meta: Uint8Array;
  readonly firstSeenMs: number;
  /**
   * The time at which gossip began to list the member at `address`. Earlier frames from that address came from the
   * address's previous owner.
   */
  readonly addressSinceMs: number;
  /** When our own ring's gossip last mentioned the member. */
  readonly lastSeenMs: number;
  readonly stateSinceMs: number;
  /** Which kind of rule the member violates, if any: the rule for allowed addresses or the rule for allowed names. */
  readonly outside: Outside | undefined;
  /**
   * Whether the allowlist has ever allowed this member, with its name and its current address. `outside` says only
   * whether the member is allowed now. That does not show whether the member is ours, because DNS drops members that
   * are cut off or not ready.
   */
  readonly admitted: boolean;
  /**
   * True if the member dropped off the allowlist and gossip has not mentioned it since. The fence may have missed the
   * member's leave message, so reports ignore `outside` while this is set.
   */
  readonly mayHaveLeft?: boolean;
  /** The peer whose member table, which is another ring's, introduced this member (other-rings-table.ts). */
  readonly broughtBy: FrameSource['peer'] | undefined;
}

interface Versions {
  readonly min: number;
  readonly max: number;
  readonly current: number;
}

/** When a message was sent, and whether our own app wrote it. */
interface Said {
  readonly atMs: number;
  readonly byApp: boolean;
}

export interface MembersOptions {
  readonly limit: number;
  readonly identity: Identity;
  readonly isLocal: IsLocal;
  /**
   * Whether the address was confirmed in a way that cannot be spoofed. A flood of new names cannot evict a member at a
   * confirmed address.
   */
  isConfirmed(address: string, nowMs: number): boolean;
  /** The minimum time for which dead and left members are kept. */
  readonly keptMs?: number;
}

const NO_META = new Uint8Array(0);

type Writable = { -readonly [K in keyof Member]: Member[K] };
type Alive = Omit<MessageOf<'alive'>, 'type'>;
type Accusation = Omit<MessageOf<'suspect'>, 'type'>;

export class Members {
  readonly #options: MembersOptions;
  readonly #table: BoundedTable<Writable>;
  #identity: Identity;
  #tooLong = 0;
  #changes = 0;
  readonly app: AppName;

  constructor(options: MembersOptions) {
    this.#options = options;
    this.#identity = options.identity;
    this.app = new AppName(options.isLocal);
    this.#table = new BoundedTable(options.limit);
  }

  get size(): number {
    return this.#table.size;
  }

  /** The number of members that were evicted, or not stored because the table was full or the name too long. */
  get evictions(): number {
    return this.#table.evictions + this.#tooLong;
  }

  /** Increases whenever a member appears, disappears, moves or changes state, and when the identity rules change. */
  get changes(): number {
    return this.#changes + this.#table.evictions;
  }

  setIdentity(identity: Identity): void {
    this.#identity = identity;
    this.#changes++;
    for (const member of this.#table.values()) this.#judge(member);
  }

  isApp(name: string): boolean {
    return name === this.app.name;
  }

  get(name: string): Member | undefined {
    return this.#table.get(name);
  }

  /**
   * Returns the stored records, not copies. The caller must not change them, and must stop using them before the next
   * gossip message is applied.
   */
  all(): Member[] {
    return this.#table.values();
  }

  aliveOrSuspect(): Member[] {
    return this.#table.values().filter(isAliveOrSuspect);
  }

  alive(said: Said, message: Alive): void {
    if (hasBadVersions(message.Vsn)) return;
    const known = this.#table.get(message.Node);
    if (known === undefined) {
      this.#add(said, message, 'alive');
      return;
    }
    const address = addressText(message.Addr);
    const moved = known.address !== address || known.port !== message.Port;
    const gone = known.state === 'dead' || known.state === 'left';
    const reaped = gone && said.atMs - known.stateSinceMs > REAPED_MS;
    const mayMove = known.state === 'left' || reaped || said.byApp;
    if (moved && !mayMove) return;
    this.#touch(said, known);
    if (message.Incarnation <= known.incarnation && !moved && !reaped) return;
    this.#take(said, known, message, 'alive');
  }

  suspect({ atMs, byApp }: Said, { Node, Incarnation }: Accusation): void {
    const known = this.#table.get(Node);
    if (known === undefined || Incarnation < known.incarnation || known.state !== 'alive') return;
    // If another member suspects our app, ignore the message, because the app will refute it.
    if (this.isApp(Node) && !byApp) return;
    known.incarnation = Incarnation;
    this.#change(known, 'suspect', atMs);
  }

  dead({ atMs, byApp }: Said, { Node, Incarnation, From }: Accusation): void {
    const known = this.#table.get(Node);
    if (known === undefined || Incarnation < known.incarnation) return;
    if (known.state === 'dead' || known.state === 'left' || (this.isApp(Node) && !byApp)) return;
    known.incarnation = Incarnation;
    this.#change(known, From === Node ? 'left' : 'dead', atMs);
  }

  /** Applies a row of a push/pull. Like memberlist, it ignores unknown states. */
  row(said: Said, { Name, State, ...rest }: PushPullNode): void {
    const state = STATES[State];
    if (state === undefined) return;
    const known = this.#table.get(Name);
    if (said.byApp && known === undefined) this.#add(said, { Node: Name, ...rest }, state);
    else if (said.byApp && known !== undefined) this.#take(said, known, { Node: Name, ...rest }, state);
    else if (state === 'alive') this.alive(said, { Node: Name, ...rest });
    else {
      const { Incarnation } = rest;
      if (state === 'left') this.dead(said, { Node: Name, Incarnation, From: Name });
      // A member that a peer lists as dead only becomes suspect, so that it can refute the claim.
      else this.suspect(said, { Node: Name, Incarnation, From: '' });
      if (known !== undefined) this.#touch(said, known);
    }
  }

  /**
   * `names` is the app's full member table. If a member is missing from it, the app has declared that member dead and
   * forgotten it, so this marks the member as dead. Members that gossip has only just mentioned are left unchanged.
   */
  keepOnly(names: ReadonlySet<string>, atMs: number): void {
    for (const member of this.aliveOrSuspect())
      if (!names.has(member.name) && atMs - member.lastSeenMs > REAPED_MS) this.#change(member, 'dead', atMs);
  }

  /** Returns the members in any state, except our app and entries with an earlier name of our app. */
  others(): Member[] {
    const isApp = ({ name, address, port }: Member) => this.isApp(name) || this.#options.isLocal(address, port);
    return this.#table.values().filter((member) => !isApp(member));
  }

  /** Records that the member entered our gossip through another ring's member table. `peer` sent that table. */
  noteBringer(name: string, peer: FrameSource['peer']): void {
    const member = this.#table.get(name);
    if (member !== undefined) member.broughtBy ??= peer;
  }

  /** Removes members that died or left long ago, and members that gossip no longer mentions. */
  prune(nowMs: number): void {
    const before = this.#table.size;
    const goneMs = Math.max(GONE_MS, this.#options.keptMs ?? 0);
    this.#table.prune(({ state, stateSinceMs, lastSeenMs }) => {
      const goneLong = (state === 'dead' || state === 'left') && nowMs - stateSinceMs > goneMs;
      return goneLong || nowMs - lastSeenMs > SILENT_MS;
    });
    this.#changes += before - this.#table.size;
  }

  #add(said: Said, message: Alive, state: MemberState): void {
    if (message.Node.length > NAME_MAX_CHARS) {
      this.#tooLong++;
      return;
    }
    const member: Writable = {
      name: message.Node,
      address: '',
      port: 0,
      state,
      incarnation: 0,
      protocol: undefined,
      delegate: undefined,
      meta: NO_META,
      firstSeenMs: said.atMs,
      addressSinceMs: said.atMs,
      lastSeenMs: said.atMs,
      stateSinceMs: said.atMs,
      outside: undefined,
      admitted: false,
      mayHaveLeft: false,
      broughtBy: undefined,
    };
    this.#take(said, member, message, state);
  }

  #take(said: Said, member: Writable, message: Alive, state: MemberState): void {
    const address = addressText(message.Addr);
    if (address !== member.address) {
      member.address = address;
      member.addressSinceMs = said.atMs;
      this.#changes++;
      member.admitted = false;
      this.#judge(member);
    }
    if (member.port !== message.Port) this.#changes++;
    member.port = message.Port;
    member.incarnation = message.Incarnation;
    // Do not use `slice`: on a Buffer it returns a view of the frame.
    if (!sameBytes(member.meta, message.Meta))
      member.meta = Uint8Array.from(message.Meta.subarray(0, NODE_META_MAX_BYTES));
    const versions = versionsOf(message.Vsn);
    if (versions !== undefined) Object.assign(member, versions);
    this.#change(member, state, said.atMs);
    if (said.byApp && state === 'alive') this.app.named(member.name, address, member.port);
    this.#touch(said, member);
  }

  #judge(member: Writable): void {
    const outside = this.#identity.outside(member.name, member.address);
    if (outside !== member.outside) member.mayHaveLeft = outside === 'address' && member.admitted;
    member.outside = outside;
    member.admitted ||= member.outside === undefined;
  }

  #touch({ atMs }: Said, member: Writable): void {
    member.lastSeenMs = atMs;
    member.mayHaveLeft = false;
    this.#table.put(member.name, member, this.#options.isConfirmed(member.address, atMs));
  }

  #change(member: Writable, state: MemberState, atMs: number): void {
    if (member.state === state) return;
    member.state = state;
    member.stateSinceMs = atMs;
    this.#changes++;
  }
}

/** Whether the protocol versions are invalid. state.go `aliveNode` ignores messages with such versions. */
function hasBadVersions(versions: Uint8Array): boolean {
  const [min = 0, max = 0] = versions;
  return versions.length >= 3 && (min === 0 || max === 0 || min > max);
}

function versionsOf(bytes: Uint8Array): { readonly protocol: Versions; readonly delegate: Versions } | undefined {
  if (bytes.length < 6) return undefined;
  const [pMin = 0, pMax = 0, pCurrent = 0, dMin = 0, dMax = 0, dCurrent = 0] = bytes;
  return {
    protocol: { min: pMin, max: pMax, current: pCurrent },
    delegate: { min: dMin, max: dMax, current: dCurrent },
  };
}

/** Whether a member at this address and port is our own app. */
export type IsLocal = (address: string, port: number) => boolean;

/**
 * Determines our own app's member name. Normally the name is the SourceNode of the app's pings. Before memberlist
 * v0.2.0, pings have no SourceNode. In that case, this class looks for a member that the app reports as alive at the
 * app's own address, and takes that member's name.
 */
export class AppName {
  readonly #isLocal: IsLocal;
  #shown: string | undefined;
  #local: string | undefined;

  constructor(isLocal: IsLocal) {
    this.#isLocal = isLocal;
  }

  /** The app's member name, or undefined if the name is not known yet. */
  get name(): string | undefined {
    return this.#shown ?? this.#local;
  }

  /** Records the name from one of the app's pings. */
  show(name: string): void {
    if (name !== '' && name.length <= NAME_MAX_CHARS) this.#shown = name;
  }

  /**
   * Call this when the app reports a member as alive. If the member has the app's own address and port, its name is
   * recorded as the app's name. Do not call this for a peer's report, because a peer's claim about the app's address
   * proves nothing.
   */
  named(name: string, address: string, port: number): void {
    if (this.#isLocal(address, port)) this.#local = name;
    else if (this.#local === name) this.#local = undefined;
  }
}

/**
 * What the fence knows about a member or a hash ring instance, from gossip and from the rules for allowed addresses and
 * names. adoption/readiness/ownership.ts uses these fields to decide which ring the member or instance belongs to.
 */
export interface GossipSigns {
  readonly app?: boolean | undefined;
  /** If the member or instance belongs to another cluster, that cluster's label. */
  readonly foreignLabel: Uint8Array | undefined;
  /**
   * Whether it is one of the ring's pods, or is too new to tell, although it was mentioned under a foreign cluster
   * label (own-pods.ts). If so, `foreignLabel` must not be reported.
   */
  readonly mayBeOwnPod?: boolean | undefined;
  /** Whether the member or hash ring instance has the same name and address as a pod of another ring. */
  readonly isOtherPod?: boolean | undefined;
  /** Whether the member or hash ring instance belonged to our ring and has died (former-members.ts). */
  readonly isFormer?: boolean | undefined;
  /** `address` if the address is not allowed, and otherwise `name` if the name is not. */
  readonly outside?: Outside | undefined;
  readonly isMisnamed?: boolean | undefined;
}

/** A member, together with what the fence has learned from the frames that came from the member's address. */
export interface MemberView extends Member, Omit<GossipSigns, 'outside'> {
  readonly app: boolean;
  /**
   * Which kind of cluster label the member's own frames carry, such as ours, a foreign one or none. Undefined if the
   * member has sent us no frames, or if it shares its address with other members.
   */
  readonly labelState: LabelState | undefined;
  /**
   * The associated data that the member uses when it encrypts. Undefined if the member has sent us no frames, if it
   * shares its address with other members, or if no key decrypted its frames.
   */
  readonly sealForm: SealForm | undefined;
  /** When gossip from the member itself last arrived. */
  readonly lastHeardMs: number | undefined;
  /** True if there is evidence that the member has a fence. Undefined means unknown. */
  readonly fenced: true | undefined;
}

export function isAliveOrSuspect({ state }: { readonly state: MemberState | undefined }): boolean {
  return state === 'alive' || state === 'suspect';
}

/**
 * A full member table mentions every member in it. So if the last mention of a member is older than the table, the
 * member is missing from the table. The mention must be older by more than this margin, which is several times the
 * duration of a push/pull.
 */
const FORGOTTEN_MS = 60_000;

/**
 * Whether the member is silent and missing from the ring's member tables. If so, the member died without the fence
 * noticing, for example because our app restarted too.
 */
export function hasVanished(
  { lastSeenMs, lastHeardMs = 0 }: Pick<MemberView, 'lastSeenMs' | 'lastHeardMs'>,
  tableMs: number,
): boolean {
  return Math.max(lastSeenMs, lastHeardMs) < tableMs - FORGOTTEN_MS;
}

/** Returns a copy of each member. */
export function memberViews(
  members: Members,
  senders: SenderTable,
  signsOf: (member: Member) => GossipSigns,
): MemberView[] {
  const atAddress = new Map<string, number>();
  for (const { address } of members.all()) atAddress.set(address, (atAddress.get(address) ?? 0) + 1);
  return Array.from(members.all(), (member) => {
    // If no other member shares the address, every frame from there is this member's.
    const isAlone = atAddress.get(member.address) === 1;
    const shown =
      (isAlone ? senders.of(member.address, ANY_PORT) : undefined) ?? senders.of(member.address, member.port);
    const app = members.isApp(member.name);
    const signs = signsOf(member);
    // The fields are copied one by one, because a spread with extra fields is many times slower.
    return {
      name: member.name,
      address: member.address,
      port: member.port,
      state: member.state,
      incarnation: member.incarnation,
      protocol: member.protocol,
      delegate: member.delegate,
      meta: member.meta,
      firstSeenMs: member.firstSeenMs,
      addressSinceMs: member.addressSinceMs,
      lastSeenMs: member.lastSeenMs,
      stateSinceMs: member.stateSinceMs,
      outside: member.outside,
      admitted: member.admitted,
      broughtBy: member.broughtBy,
      app,
      labelState: shown?.labelState,
      sealForm: shown?.sealForm,
      lastHeardMs: shown === undefined || shown.ownMs === 0 ? undefined : shown.ownMs,
      fenced: app || shown?.fenced === true ? true : undefined,
      foreignLabel: signs.foreignLabel,
      mayBeOwnPod: signs.mayBeOwnPod,
      isOtherPod: signs.isOtherPod,
      isFormer: signs.isFormer,
      isMisnamed: signs.isMisnamed,
    };
  });
}

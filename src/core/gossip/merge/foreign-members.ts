/**
 * Tracks members of other clusters in our own gossip: which members look foreign and must be pinged by name, which are
 * proven foreign, and which label they use. MergeWatch raises the resulting alarms.
 */
import { sameBytes } from '../../protocol/label.ts';
import type { AddressRules } from '../address-rules.ts';
import { BoundedTable } from '../bounded.ts';
import { endpointKey, type FrameSource, instanceIds, isForeignGossip, type Tuple, tupleKey } from '../gossip.ts';
import { isAliveOrSuspect, type Members } from '../members.ts';
import { ANY_PORT, type SenderTable } from '../senders.ts';
import type { MergeWatch } from './alarms.ts';
import { type ForeignSighting, type ForeignTable, type Mention, type MentionedBy, mentionIn } from './foreign-table.ts';
import type { OwnPods } from './own-pods.ts';

/** The last frame with a foreign label from an address. */
interface ForeignLabel {
  readonly label: Uint8Array;
  readonly shownIn: Mention;
}

/**
 * A member that may be foreign: our own gossip lists it, but a frame with a foreign cluster label came from its
 * address. This is unrelated to memberlist's `suspect` state.
 */
interface Suspect extends ForeignLabel, Tuple {}

export interface ForeignTuple extends ForeignSighting {
  /** Whether the member still counts as ours. */
  readonly own: boolean;
  /** As in GossipSigns. */
  readonly mayBeOwnPod: boolean;
}

interface ForeignMembersOptions {
  readonly members: Members;
  readonly senders: SenderTable;
  readonly foreign: ForeignTable;
  readonly merge: MergeWatch;
  readonly ownPods: OwnPods;
  addressRules(nowMs: number): AddressRules;
}

/**
 * The maximum number of addresses for which a foreign label is stored. Anyone can spoof a datagram, so a label from a
 * datagram never evicts a label from a connection.
 */
const LABELS_MAX = 2_048;

export class ForeignMembers {
  readonly #options: ForeignMembersOptions;
  /** Keyed by endpointKey. The port is ANY_PORT if the frame's source port does not identify the member. */
  readonly #labels = new BoundedTable<ForeignLabel>(LABELS_MAX);
  /** The sender and other details of the current frame. All members that the frame mentions share this one object. */
  #last: { readonly source: FrameSource; readonly mention: Mention } | undefined;

  constructor(options: ForeignMembersOptions) {
    this.#options = options;
  }

  /** Records the label of a frame. Responses on a stream are skipped, because they carry no label. */
  frame(source: FrameSource): void {
    if (!isForeignGossip(source) || source.answer) return;
    const { kind, transport, peer, atMs } = source;
    const isDatagram = kind === 'packet' && transport === 'native';
    const key = endpointKey(peer.address, isDatagram ? peer.port : ANY_PORT);
    const known = this.#labels.get(key);
    if (known !== undefined && known.shownIn.atMs > atMs) return;
    const isSame = known !== undefined && sameBytes(known.label, source.label);
    const label = isSame ? known.label : Uint8Array.from(source.label);
    this.#labels.put(key, { label, shownIn: mentionIn(source, 'frame') }, !isDatagram);
  }

  /**
   * Records that a frame reports the member `tuple` as alive. Call this only for our own ring's gossip, or for a peer's
   * frame with a foreign cluster label.
   */
  alive(source: FrameSource, tuple: Tuple, message: MentionedBy): void {
    const { merge } = this.#options;
    if (this.#last?.source !== source || this.#last.mention.message !== message) {
      this.#last = { source, mention: mentionIn(source, message) };
    }
    const { mention } = this.#last;
    if (isForeignGossip(source)) merge.foreignAlive(tuple, source.label, mention);
    else merge.ownAlive(tuple, mention);
  }

  /**
   * Returns the alive members that may be foreign. A member is a suspect if, since gossip listed it at its current
   * address, that address has sent only a foreign cluster label. This is not yet proof. One of our members may have
   * died, and its address may have been reused before gossip noticed. The fence must therefore ping each suspect by
   * name (address-owners.ts).
   */
  suspects(nowMs: number): readonly Suspect[] {
    if (this.#labels.size === 0) return [];
    const { members, senders, addressRules } = this.#options;
    const { shared } = addressRules(nowMs);
    const found: Suspect[] = [];
    for (const member of members.aliveOrSuspect()) {
      const { name, address, port, addressSinceMs } = member;
      if (members.isApp(name)) continue;
      const shownAt = (from: number): ForeignLabel | undefined => {
        const shown = this.#labels.get(endpointKey(address, from));
        if (shown === undefined || shown.shownIn.atMs < addressSinceMs) return undefined;
        return (senders.of(address, from)?.ownRequestMs ?? 0) < addressSinceMs ? shown : undefined;
      };
      // If several members share the address, only a datagram's source port shows which of them sent the frame.
      const shown = shownAt(port) ?? (shared.includes(address) ? undefined : shownAt(ANY_PORT));
      if (shown !== undefined && this.labelOf(member, nowMs) === undefined)
        found.push({ name, address, port, ...shown });
    }
    return found;
  }

  /**
   * Call this when a member from `suspects()` responds to a ping that names it. A foreign cluster label came from the
   * member's address. The response shows that the member is still at that address, which proves that the member sent
   * the label.
   */
  answered(suspect: Tuple, nowMs: number): void {
    const key = tupleKey(suspect);
    const still = this.suspects(nowMs).find((other) => tupleKey(other) === key);
    if (still !== undefined) this.#options.merge.prove(still, still.label, still.shownIn);
  }

  /**
   * Records a report that the fence at `address` made at `atMs`. The report says that the app behind that fence is the
   * member `name`, and uses the cluster label `label`. If `label` is undefined, the member belongs to our ring.
   */
  guarded(name: string, address: string, label: Uint8Array | undefined, atMs: number): void {
    const { members, foreign, merge, ownPods, addressRules } = this.#options;
    if (foreign.size > 0 || label !== undefined) ownPods.recordFence(name, address, label === undefined, atMs);
    const member = members.get(name);
    // Ignore the other fence's report if gossip listed the member at this address only afterwards. Such a report
    // describes the previous owner of the address.
    if (member?.address !== address || atMs < member.addressSinceMs || members.isApp(name)) return;
    if (label === undefined) merge.clearFenceProof(member);
    else if (isAliveOrSuspect(member) && !addressRules(atMs).shared.includes(address)) {
      const { port } = member;
      const where = { direction: 'outbound', transport: 'unknown', kind: 'stream', peer: { address, port } } as const;
      merge.prove(member, label, { atMs, ...where, answer: true, rejected: false, message: 'fence', by: 'peer' });
    }
  }

  /** Returns the label of a foreign member's cluster, or undefined for a member of ours. */
  labelOf(member: Tuple, nowMs: number): Uint8Array | undefined {
    const { foreign, merge } = this.#options;
    return foreign.size === 0 ? undefined : merge.foreignLabel(tupleKey(member), nowMs);
  }

  /** Whether the member was mentioned under a foreign label, but is or may be one of the ring's pods. */
  mayBeOwnPod(member: Tuple, nowMs: number): boolean {
    const { foreign, ownPods } = this.#options;
    const sighting = foreign.size === 0 ? undefined : foreign.get(tupleKey(member));
    return sighting !== undefined && ownPods.mayInclude(sighting, nowMs);
  }

  /**
   * Returns the foreign members, keyed by "address name" of each member and of its dskit instances. The key needs both
   * parts, because one of our members may have the same address or the same name.
   */
  byPlace(nowMs: number): ReadonlyMap<string, ForeignTuple> {
    const { members, foreign, merge } = this.#options;
    const places = new Map<string, ForeignTuple>();
    if (foreign.size === 0) return places;
    const ours = new Set(members.aliveOrSuspect().flatMap((one) => (this.labelOf(one, nowMs) ? [] : one.address)));
    for (const tuple of this.tuples(nowMs)) {
      const { name, address, own } = tuple;
      const member = members.get(name);
      const isMember = member?.address === address;
      // Shortly after startup, the fence does not know all of our members yet. So a member that only another ring's
      // gossip has mentioned may still be ours. Skip such members during that time.
      if (own || (!isMember && merge.warmingUp(nowMs))) continue;
      if (isMember && this.labelOf(member, nowMs) !== undefined) places.set(`${address} ${name}`, tuple);
      if (!ours.has(address)) for (const id of instanceIds(name)) places.set(`${address} ${id}`, tuple);
    }
    return places;
  }

  /** Returns all members that were mentioned in gossip with a foreign cluster label. */
  tuples(nowMs: number): ForeignTuple[] {
    const { foreign, merge, ownPods } = this.#options;
    return Array.from(foreign.entries(), ([key, sighting]) => {
      const { name, address, port, label, firstMs, lastMs, broughtBy } = sighting;
      const own = !merge.belongsToOtherCluster(key, sighting, nowMs);
      const mayBeOwnPod = ownPods.mayInclude(sighting, nowMs);
      return { name, address, port, label, firstMs, lastMs, broughtBy, own, mayBeOwnPod };
    });
  }

  prune(beforeMs: number): void {
    this.#labels.prune(({ shownIn }) => shownIn.atMs < beforeMs);
  }
}

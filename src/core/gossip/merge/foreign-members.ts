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

/** The last frame with a foreign label from an address. */
interface ForeignLabel {
  readonly label: Uint8Array;
  readonly shownIn: Mention;
}

/**
 * A member that is in our own gossip, although its address has sent a foreign label. This is unrelated to memberlist's
 * `suspect` state.
 */
interface Suspect extends ForeignLabel, Tuple {}

/** A member that was mentioned under a foreign label. */
export interface ForeignTuple extends ForeignSighting {
  /** Whether the member still counts as ours. */
  readonly own: boolean;
}

interface ForeignMembersOptions {
  readonly members: Members;
  readonly senders: SenderTable;
  readonly foreign: ForeignTable;
  readonly merge: MergeWatch;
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
  /** The Mention of the current frame, shared by all members in that frame. */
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
   * Records that a frame reports `tuple` as alive. The frame must be our own gossip, or a peer's frame with a foreign
   * label.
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
   * Returns the suspects. An alive member is a suspect if its address has sent only a foreign label since gossip listed
   * the member at that address. This is not yet proof: a member of ours may have died, and its address may have been
   * reused before gossip noticed. The fence must therefore ping each suspect by name (address-owners.ts).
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
      // At a shared address, only a datagram's source port identifies the member.
      const shown = shownAt(port) ?? (shared.includes(address) ? undefined : shownAt(ANY_PORT));
      if (shown !== undefined && this.labelOf(member, nowMs) === undefined)
        found.push({ name, address, port, ...shown });
    }
    return found;
  }

  /**
   * Call this when a suspect responds to a ping for its name. The response proves that the foreign label from its
   * address is the member's own.
   */
  answered(suspect: Tuple, nowMs: number): void {
    const key = tupleKey(suspect);
    const still = this.suspects(nowMs).find((other) => tupleKey(other) === key);
    if (still !== undefined) this.#options.merge.prove(still, still.label, still.shownIn);
  }

  /**
   * Records what the peer's fence at `address` reported at `atMs`: that its app is the member `name`, and that this
   * member belongs to the cluster with `label`. If `label` is undefined, the member belongs to our cluster.
   */
  guarded(name: string, address: string, label: Uint8Array | undefined, atMs: number): void {
    const { members, merge, addressRules } = this.#options;
    const member = members.get(name);
    // If the report dates from before gossip listed the member at this address, it describes the address's previous
    // owner.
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

  /**
   * Returns the labels of foreign members and their dskit instances, keyed by "address name". The key needs both parts,
   * because one of our members may have the same address or the same name.
   */
  labelsByPlace(nowMs: number): ReadonlyMap<string, Uint8Array> {
    const { members, foreign, merge } = this.#options;
    const labels = new Map<string, Uint8Array>();
    if (foreign.size === 0) return labels;
    const ours = new Set(members.aliveOrSuspect().flatMap((one) => (this.labelOf(one, nowMs) ? [] : one.address)));
    for (const { name, address, label, own } of this.tuples(nowMs)) {
      const member = members.get(name);
      const isMember = member?.address === address;
      // During the warm-up, skip a member that our own gossip has not listed. The fence does not know all of our
      // members yet, so it may be one of ours that another cluster's gossip mentions.
      if (own || (!isMember && merge.warmingUp(nowMs))) continue;
      if (isMember && this.labelOf(member, nowMs) !== undefined) labels.set(`${address} ${name}`, label);
      if (!ours.has(address)) for (const id of instanceIds(name)) labels.set(`${address} ${id}`, label);
    }
    return labels;
  }

  /** Returns all members that were mentioned under a foreign label. */
  tuples(nowMs: number): ForeignTuple[] {
    const { foreign, merge } = this.#options;
    return Array.from(foreign.entries(), ([key, sighting]) => {
      const { name, address, port, label, firstMs, lastMs, broughtBy } = sighting;
      const own = !merge.belongsToOtherCluster(key, sighting, nowMs);
      return { name, address, port, label, firstMs, lastMs, broughtBy, own };
    });
  }

  prune(beforeMs: number): void {
    this.#labels.prune(({ shownIn }) => shownIn.atMs < beforeMs);
  }
}

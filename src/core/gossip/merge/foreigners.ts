/**
 * Tracks members of other clusters in our own gossip: which members look foreign and must be pinged by name, which are proven foreign, and
 * under which label. MergeWatch raises the resulting alarms.
 */
import { sameBytes } from '../../protocol/label.ts';
import type { AddressRules } from '../address-rules.ts';
import { BoundedTable } from '../bounded.ts';
import { endpointKey, type FrameSource, instanceIds, isForeignGossip, type Tuple, tupleKey } from '../gossip.ts';
import { isLiving, type Members } from '../members.ts';
import { ANY_PORT, type SenderTable } from '../senders.ts';
import type { MergeWatch } from './alarms.ts';
import { type ForeignSighting, type ForeignTable, type Mention, type MentionedBy, mentionIn } from './foreign-table.ts';

/** The last frame of an address under a foreign label. */
interface ForeignLabel {
  readonly label: Uint8Array;
  readonly shownIn: Mention;
}

/** A member of our own gossip whose address has shown a foreign label. This is not memberlist's `suspect` state. */
interface Suspect extends ForeignLabel, Tuple {}

/** A member that was named under a foreign label. */
export interface ForeignTuple extends ForeignSighting {
  /** Whether it counts as ours nevertheless. */
  readonly own: boolean;
}

interface ForeignersOptions {
  readonly members: Members;
  readonly senders: SenderTable;
  readonly foreign: ForeignTable;
  readonly merge: MergeWatch;
  addressRules(nowMs: number): AddressRules;
}

/**
 * How many addresses' foreign labels are remembered. A label that was seen on a connection is not evicted for one from a datagram, which
 * anybody can spoof.
 */
const LABELS_MAX = 2_048;

export class Foreigners {
  readonly #options: ForeignersOptions;
  /** By endpointKey: by address alone where the port says nothing. */
  readonly #labels = new BoundedTable<ForeignLabel>(LABELS_MAX);
  /** The Mention of the current frame, which all members that it names share. */
  #last: { readonly source: FrameSource; readonly mention: Mention } | undefined;

  constructor(options: ForeignersOptions) {
    this.#options = options;
  }

  /** Notes the label of a frame. An answer on a stream has none of its own. */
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

  /** `source`, which is our own gossip or a peer's under a foreign label, names `tuple` alive. */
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
   * Living members at whose address only a foreign label was shown since gossip lists them there. That proves nothing yet: a member of ours
   * may have died and its address gone to somebody else before gossip knows. So each has to be asked by name (address-owners.ts).
   */
  suspects(nowMs: number): readonly Suspect[] {
    if (this.#labels.size === 0) return [];
    const { members, senders, addressRules } = this.#options;
    const { shared } = addressRules(nowMs);
    const found: Suspect[] = [];
    for (const member of members.living()) {
      const { name, address, port, addressSinceMs } = member;
      if (members.isApp(name)) continue;
      const shownAt = (from: number): ForeignLabel | undefined => {
        const shown = this.#labels.get(endpointKey(address, from));
        if (shown === undefined || shown.shownIn.atMs < addressSinceMs) return undefined;
        return (senders.of(address, from)?.ownRequestMs ?? 0) < addressSinceMs ? shown : undefined;
      };
      // Behind a shared address only the port of a datagram tells the members apart.
      const shown = shownAt(port) ?? (shared.includes(address) ? undefined : shownAt(ANY_PORT));
      if (shown !== undefined && this.labelOf(member, nowMs) === undefined)
        found.push({ name, address, port, ...shown });
    }
    return found;
  }

  /** Call when a suspected member answered a ping by name. That proves that the foreign label at its address is its own. */
  answered(suspect: Tuple, nowMs: number): void {
    const key = tupleKey(suspect);
    const still = this.suspects(nowMs).find((other) => tupleKey(other) === key);
    if (still !== undefined) this.#options.merge.prove(still, still.label, still.shownIn);
  }

  /**
   * Records that the fence at `address` reported at `atMs` that it guards the member `name` for the cluster with `label`, or for our
   * cluster if `label` is undefined.
   */
  guarded(name: string, address: string, label: Uint8Array | undefined, atMs: number): void {
    const { members, merge, addressRules } = this.#options;
    const member = members.get(name);
    // A report from before gossip listed the member at that address is about somebody else.
    if (member?.address !== address || atMs < member.addressSinceMs || members.isApp(name)) return;
    if (label === undefined) merge.clearFenceProof(member);
    else if (isLiving(member) && !addressRules(atMs).shared.includes(address)) {
      const { port } = member;
      const where = { direction: 'outbound', transport: 'unknown', kind: 'stream', peer: { address, port } } as const;
      merge.prove(member, label, { atMs, ...where, answer: true, rejected: false, message: 'fence', by: 'peer' });
    }
  }

  /** The label of a member's cluster; undefined for a member of ours. */
  labelOf(member: Tuple, nowMs: number): Uint8Array | undefined {
    const { foreign, merge } = this.#options;
    return foreign.size === 0 ? undefined : merge.foreignLabel(tupleKey(member), nowMs);
  }

  /** The labels of other clusters' members and of their dskit instances, by "address name". Either of the two alone may be ours too. */
  labelsByPlace(nowMs: number): ReadonlyMap<string, Uint8Array> {
    const { members, foreign, merge } = this.#options;
    const labels = new Map<string, Uint8Array>();
    if (foreign.size === 0) return labels;
    const ours = new Set(members.living().flatMap((one) => (this.labelOf(one, nowMs) ? [] : one.address)));
    for (const { name, address, label, own } of this.tuples(nowMs)) {
      const member = members.get(name);
      const isMember = member?.address === address;
      // Another cluster's gossip may name members of ours, which the fence does not know yet during the warm-up.
      if (own || (!isMember && merge.warmingUp(nowMs))) continue;
      if (isMember && this.labelOf(member, nowMs) !== undefined) labels.set(`${address} ${name}`, label);
      if (!ours.has(address)) for (const id of instanceIds(name)) labels.set(`${address} ${id}`, label);
    }
    return labels;
  }

  /** All members that were named under a foreign label. */
  tuples(nowMs: number): ForeignTuple[] {
    const { foreign, merge } = this.#options;
    return Array.from(foreign.entries(), ([key, sighting]) => {
      const { name, address, port, label, firstMs, lastMs, broughtBy } = sighting;
      const own = !merge.isForeigner(key, sighting, nowMs);
      return { name, address, port, label, firstMs, lastMs, broughtBy, own };
    });
  }

  prune(beforeMs: number): void {
    this.#labels.prune(({ shownIn }) => shownIn.atMs < beforeMs);
  }
}

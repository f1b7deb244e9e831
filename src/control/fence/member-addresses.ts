/**
 * A member can have several addresses: the one that it advertises, the one that it sends from, and the one that DNS or
 * the API server lists. Reports use this file to recognise a member at any of these addresses. The allowlist,
 * quarantine and the safety checks do not use this file.
 *
 * Two kinds of evidence link a member to an address from DNS or the API server:
 * - A fence of this ring at that address confirms the exact name, address and port that its app advertises.
 * - A recent ping or member table from that address names the member as its sender. This evidence is weaker. It shows
 *   that the member has not split off from the ring, but not that the member belongs to this ring.
 */
import { instanceIds, type Tuple, tupleKey } from '../../core/gossip/gossip.ts';
import type { KvInstance } from '../../core/gossip/instances.ts';
import { isAliveOrSuspect, type Member } from '../../core/gossip/members.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import { isHostLocal, type WrongAddress } from '../../core/gossip/wrong-addresses.ts';
import { withWrongAddress } from '../../core/gossip/wrong-instance-addresses.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { ownershipOf } from '../adoption/readiness/ownership.ts';
import { type MissingMember, missingAmong } from '../identity/missing-members.ts';
import type { FenceState } from './state.ts';

/**
 * When a member gossips from an address that DNS or the API server lists, the fence assumes for this long that the
 * member runs there.
 */
const SENDER_VALID_MS = 600_000;

/**
 * An alive member that advertises a different address than DNS or the API server lists for it. The cause is a host
 * port, NAT or a second interface.
 */
export interface MemberBehindNat extends Tuple {
  readonly listedAddress: string;
  /**
   * Whether a fence of this ring at `listedAddress` confirms that the member runs there. If false, the only evidence is
   * that the member has gossiped from that address.
   */
  readonly isConfirmed: boolean;
}

export class MemberAddresses {
  /**
   * The addresses that DNS or the API server lists, but that belong to no alive member. An address belongs to a member
   * if the member advertises it, or is known to run there behind NAT.
   */
  readonly missing: readonly MissingMember[];
  readonly behindNat: readonly MemberBehindNat[];
  /** The other members that advertise a wrong address. */
  readonly wrong: readonly WrongAddress[];
  readonly #fence: FenceState;
  readonly #behindNat: ReadonlyMap<string, MemberBehindNat>;
  #verifiedIds: ReadonlySet<string> | undefined;
  #addressesByName: ReadonlyMap<string, readonly string[]> | undefined;

  constructor(fence: FenceState) {
    const { gossip } = fence.inspection;
    this.#fence = fence;
    this.behindNat = membersBehindNat(fence.adoption.evidence.evidence(), gossip, fence.context.now());
    const occupied = new Set(this.behindNat.map(({ listedAddress }) => listedAddress));
    this.missing = fence.adoption.missing().filter(({ address }) => !occupied.has(address));
    this.wrong = gossip?.wrongAddresses.all(fence.context.now()) ?? [];
    this.#behindNat = new Map(this.behindNat.map((member) => [tupleKey(member), member]));
  }

  behindNatOf(member: Tuple): MemberBehindNat | undefined {
    return this.#behindNat.size === 0 ? undefined : this.#behindNat.get(tupleKey(member));
  }

  /**
   * Whether `name` and `address` both belong to this fence's app. `name` is a member name or the ID of a hash ring
   * instance.
   */
  isApp(name: string, address: string): boolean {
    const { inspection, adoption } = this.#fence;
    const app = inspection.gossip?.app();
    if (app === undefined || !instanceIds(app).includes(name)) return false;
    return address === inspection.gossip?.appAddress() || adoption.own.has(address);
  }

  /**
   * Whether there is a harmless explanation for seeing `name` at `address`, so that it is no sign of another ring.
   * `name` identifies a member or a hash ring instance. Two things must be true:
   * - The member or instance is known to have that address.
   * - It is this fence's app, or it has an allowed address.
   */
  explains(name: string, address: string): boolean {
    if (this.isApp(name, address)) return true;
    this.#addressesByName ??= this.#indexAddresses();
    return this.#addressesByName.get(name)?.includes(address) ?? false;
  }

  /** Whether the ID belongs to an alive member that has sent the ring's label or has a fence of the ring. */
  isVerifiedMemberId(id: string): boolean {
    this.#verifiedIds ??= new Set(
      this.#fence.adoption.evidence
        .evidence()
        .flatMap((row) =>
          isAliveOrSuspect(row) && ownershipOf(row, row).is === 'own' ? instanceIds(row.name ?? '') : [],
        ),
    );
    return this.#verifiedIds.has(id);
  }

  /**
   * Returns the running hash ring instances that have registered an address at which the other members cannot reach
   * them.
   */
  wrongInstances(instances: readonly KvInstance[], members: readonly Member[]): ReadonlySet<KvInstance> {
    const { adoption, context } = this.#fence;
    const elsewhere = members.filter((member) => isAliveOrSuspect(member) && !adoption.own.has(member.address));
    const remoteIds = new Set(elsewhere.flatMap(({ name }) => instanceIds(name)));
    const leadsHere = ({ id, ip }: KvInstance): boolean =>
      ip !== undefined &&
      remoteIds.has(id) &&
      adoption.own.has(ip) &&
      !this.isApp(id, ip) &&
      !context.admission().admits(ip);
    return withWrongAddress(instances, members, context.now(), leadsHere);
  }

  #indexAddresses(): ReadonlyMap<string, readonly string[]> {
    const { admits } = this.#fence.context.admission();
    const index = new Map<string, string[]>();
    const add = (name: string, addresses: readonly string[]): void => {
      for (const id of instanceIds(name)) index.getOrInsert(id, []).push(...addresses);
    };
    for (const { name, address, listedAddress } of this.behindNat) add(name, [address, listedAddress]);
    for (const { name, advertised, sendsFrom } of this.wrong) {
      const allowed = sendsFrom.filter((address) => admits(address));
      if (allowed.length > 0) add(name, [advertised, ...allowed]);
    }
    return index;
  }
}

export function membersBehindNat(
  evidence: readonly Evidence[],
  gossip: GossipView | undefined,
  nowMs: number,
): MemberBehindNat[] {
  const vacant = missingAmong(evidence);
  if (gossip === undefined || vacant.length === 0) return [];
  const listed = new Set(evidence.flatMap((row) => (row.listed ? row.address : [])));
  return vacant.flatMap(({ address: listedAddress, fence }) => {
    const { member: guarded, advertises } = fence?.outcome === 'unknown' ? fence : {};
    const sent = gossip.secondAddress(listedAddress);
    const sender = sent !== undefined && nowMs - sent.atMs <= SENDER_VALID_MS ? sent.member : undefined;
    // The fence at the listed address is the most reliable source for which member runs there now.
    const name = guarded ?? sender?.name;
    const member = name === undefined ? undefined : gossip.member(name);
    if (member === undefined || !isAliveOrSuspect(member) || isHostLocal(member.address)) return [];
    const isConfirmed = formatEndpoint(member) === advertises;
    // A member that gossips from `listedAddress` does not always run there. If DNS or the API server also lists the
    // address that the member advertises, its traffic is merely masqueraded as `listedAddress`. The member that belongs
    // at `listedAddress` may then still be missing.
    const isSender = sender !== undefined && tupleKey(sender) === tupleKey(member) && !listed.has(member.address);
    if (!isConfirmed && !isSender) return [];
    return { name: member.name, address: member.address, port: member.port, listedAddress, isConfirmed };
  });
}

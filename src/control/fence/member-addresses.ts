/**
 * A member can have several addresses: the one that it advertises, the one that it sends from, and the one under which
 * a source lists it. Reports use this to recognise one member under all of them. Admission and quarantine do not.
 */
import { instanceIds, type Tuple, tupleKey } from '../../core/gossip/gossip.ts';
import { isLiving } from '../../core/gossip/members.ts';
import type { GossipView } from '../../core/gossip/view.ts';
import { isHostLocal, type WrongAddress } from '../../core/gossip/wrong-addresses.ts';
import { formatEndpoint } from '../../core/protocol/address.ts';
import type { Evidence } from '../adoption/readiness/evidence.ts';
import { type MissingMember, missingAmong } from '../identity/missing-members.ts';
import type { FenceState } from './state.ts';

/** A living member that advertises another address than the listed one, such as its node's with a host port. */
export interface MemberBehindNat extends Tuple {
  readonly listedAddress: string;
  /** Whether the ring's fence at the listed address confirms it. Otherwise only the member's gossip from there show it. */
  readonly isConfirmed: boolean;
}

export class MemberAddresses {
  /** The listed addresses that no living member has under any of its addresses. */
  readonly missing: readonly MissingMember[];
  readonly behindNat: readonly MemberBehindNat[];
  /** The other members that advertise a wrong address. */
  readonly wrong: readonly WrongAddress[];
  readonly #fence: FenceState;
  readonly #behindNat: ReadonlyMap<string, MemberBehindNat>;
  #addressesByName: ReadonlyMap<string, readonly string[]> | undefined;

  constructor(fence: FenceState) {
    const { gossip } = fence.inspection;
    this.#fence = fence;
    this.behindNat = membersBehindNat(fence.adoption.evidence.evidence(), gossip);
    const occupied = new Set(this.behindNat.map(({ listedAddress }) => listedAddress));
    this.missing = fence.adoption.missing().filter(({ address }) => !occupied.has(address));
    this.wrong = gossip?.wrongAddresses.all(fence.context.now()) ?? [];
    this.#behindNat = new Map(this.behindNat.map((member) => [tupleKey(member), member]));
  }

  behindNatOf(member: Tuple): MemberBehindNat | undefined {
    return this.#behindNat.size === 0 ? undefined : this.#behindNat.get(tupleKey(member));
  }

  /** Whether a member or an instance has the name of this fence's app, and one of its addresses. */
  isApp(name: string, address: string): boolean {
    const { inspection, adoption } = this.#fence;
    const app = inspection.gossip?.app();
    if (app === undefined || !instanceIds(app).includes(name)) return false;
    return address === inspection.gossip?.appAddress() || adoption.own.has(address);
  }

  /**
   * Whether a member or an instance with this name is known to have the address, and to be this fence's app or to have
   * an allowed address too. The address is then no sign of another cluster. Neither a name nor an address suffices alone.
   */
  explains(name: string, address: string): boolean {
    if (this.isApp(name, address)) return true;
    this.#addressesByName ??= this.#indexAddresses();
    return this.#addressesByName.get(name)?.includes(address) ?? false;
  }

  #indexAddresses(): ReadonlyMap<string, readonly string[]> {
    const { admits } = this.#fence.context.admission();
    const index = new Map<string, readonly string[]>();
    const add = (name: string, addresses: readonly string[]): void => {
      for (const id of instanceIds(name)) index.set(id, [...(index.get(id) ?? []), ...addresses]);
    };
    for (const { name, address, listedAddress } of this.behindNat) add(name, [address, listedAddress]);
    for (const { name, advertised, sendsFrom } of this.wrong) {
      const allowed = sendsFrom.filter((address) => admits(address));
      if (allowed.length > 0) add(name, [advertised, ...allowed]);
    }
    return index;
  }
}

export function membersBehindNat(evidence: readonly Evidence[], gossip: GossipView | undefined): MemberBehindNat[] {
  return gossip === undefined ? [] : missingAmong(evidence).flatMap((row) => memberAt(row, gossip) ?? []);
}

/** The living member that runs at a listed address although it advertises another one. */
function memberAt({ address, fence }: Evidence, gossip: GossipView): MemberBehindNat | undefined {
  const { member: guarded, advertises } = fence?.outcome === 'unknown' ? fence : {};
  // The fence at the listed address knows best which member runs there now.
  const sender = gossip.secondAddress(address)?.member;
  const name = guarded ?? sender?.name;
  const member = name === undefined ? undefined : gossip.member(name);
  if (member === undefined || !isLiving(member) || isHostLocal(member.address)) return undefined;
  const isConfirmed = formatEndpoint(member) === advertises;
  if (!isConfirmed && (sender === undefined || tupleKey(sender) !== tupleKey(member))) return undefined;
  return { name: member.name, address: member.address, port: member.port, listedAddress: address, isConfirmed };
}

/**
 * Tracks addresses that members send from but do not advertise, such as a host's second address, a NAT gateway or a
 * load balancer.
 */
import type { MessageOf } from '../protocol/messages.ts';
import { BoundedTable } from './bounded.ts';
import { addressText, type FrameSource, isFromPeer, type Tuple } from './gossip.ts';
import { isAliveOrSuspect, type Members } from './members.ts';

export interface SecondAddress {
  /**
   * The member that sends from this address. Undefined if a push/pull came from the address, but no frame showed which
   * of the members listed in it was the sender.
   */
  readonly member: Tuple | undefined;
  /** When a frame last confirmed this record. */
  readonly atMs: number;
}

export class SecondAddresses {
  readonly #members: Members;
  /**
   * Keyed by address. Addresses seen on a TCP connection are protected from eviction. Those seen in a datagram are not,
   * because anybody can forge a datagram's source.
   */
  readonly #table: BoundedTable<SecondAddress>;

  constructor(members: Members, limit: number) {
    this.#members = members;
    this.#table = new BoundedTable(limit);
  }

  of(address: string): SecondAddress | undefined {
    return this.#table.get(address);
  }

  /**
   * If a ping came from an address that its sender does not advertise, records the source address as a second address
   * of that member. The name and advertised address inside the ping must both match a known member, because another
   * ring may have a member with the same name.
   */
  ping(source: FrameSource, { SourceNode, SourceAddr }: MessageOf<'ping' | 'indirectPing'>): void {
    if (!isFromPeer(source) || source.labelState === 'foreign') return;
    const member = this.#other(SourceNode);
    if (member === undefined || member.address === source.peer.address) return;
    if (member.address === addressText(SourceAddr)) this.#note(source, member);
  }

  /**
   * Handles a peer's push/pull that reached our app. `names` are the members that the push/pull lists. `listsPeer` is
   * true if one of those members advertises the push/pull's source address. A push/pull always lists its own sender. So
   * if `listsPeer` is false, one of the listed members sends from an address that it does not advertise.
   */
  table(source: FrameSource, names: readonly string[], listsPeer: boolean): void {
    const { address } = source.peer;
    if (listsPeer) {
      this.#table.delete(address);
      return;
    }
    const writers = names.flatMap((name) => this.#other(name) ?? []);
    if (writers.length > 0) this.#note(source, writers.length === 1 ? writers[0] : this.of(address)?.member);
  }

  prune(beforeMs: number): void {
    this.#table.prune(({ atMs }) => atMs < beforeMs);
  }

  /** Returns the member with this name if it is alive or suspect, and is not our own app. */
  #other(name: string): Tuple | undefined {
    const member = this.#members.get(name);
    if (member === undefined || !isAliveOrSuspect(member) || this.#members.isApp(name)) return undefined;
    return { name, address: member.address, port: member.port };
  }

  #note({ peer, atMs, kind }: FrameSource, member: Tuple | undefined): void {
    this.#table.put(peer.address, { member, atMs }, kind === 'stream');
  }
}

/**
 * Tracks addresses that members send from but do not advertise, such as a host's second address, a NAT gateway or a
 * load balancer.
 */
import type { MessageOf } from '../protocol/messages.ts';
import { BoundedTable } from './bounded.ts';
import { addressText, type FrameSource, isFromPeer, type Tuple } from './gossip.ts';
import { isAliveOrSuspect, type Members } from './members.ts';

export interface SecondAddress {
  /** Undefined if a member table came from the address, but no frame showed which of its members wrote it. */
  readonly member: Tuple | undefined;
  /** When a frame last confirmed this record. */
  readonly atMs: number;
}

export class SecondAddresses {
  readonly #members: Members;
  /** Addresses that were seen on a connection are protected, because anybody can forge the source of a datagram. */
  readonly #table: BoundedTable<SecondAddress>;

  constructor(members: Members, limit: number) {
    this.#members = members;
    this.#table = new BoundedTable(limit);
  }

  of(address: string): SecondAddress | undefined {
    return this.#table.get(address);
  }

  /**
   * A ping carries its sender's name and advertised address, and this records that sender. Both must match a known
   * member, because another ring may have a member with the same name.
   */
  ping(source: FrameSource, { SourceNode, SourceAddr }: MessageOf<'ping' | 'indirectPing'>): void {
    if (!isFromPeer(source) || source.labelState === 'foreign') return;
    const member = this.#other(SourceNode);
    if (member === undefined || member.address === source.peer.address) return;
    if (member.address === addressText(SourceAddr)) this.#note(source, member);
  }

  /**
   * Records that a peer's member table reached our app. Every table lists the member that wrote it. `listsPeer` is true
   * if a row has the address that the table came from.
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

  /** Returns the alive member with this name, unless it is our own app. */
  #other(name: string): Tuple | undefined {
    const member = this.#members.get(name);
    if (member === undefined || !isAliveOrSuspect(member) || this.#members.isApp(name)) return undefined;
    return { name, address: member.address, port: member.port };
  }

  #note({ peer, atMs, kind }: FrameSource, member: Tuple | undefined): void {
    this.#table.put(peer.address, { member, atMs }, kind === 'stream');
  }
}

/**
 * Finds the members that may advertise a wrong address. The pings and push/pulls of such a member still come from its
 * real address. Pings name their sender only since memberlist v0.2.0.
 */
import type { MessageOf } from '../protocol/messages.ts';
import { BoundedTable } from './bounded.ts';
import { addressText, type FrameSource, isFromPeer } from './gossip.ts';
import { type IsLocal, isAliveOrSuspect, type Members, SILENT_MS } from './members.ts';

/** A member that has not pinged the app for this long counts as gone. */
export const PINGING_MS = 60_000;
/** A member that has stayed alive for this long can be reached at its advertised address. */
const REACHED_AFTER_MS = 15_000;
/** How many source addresses are remembered for a member that advertises our app's address. */
const SENDERS_MAX = 16;

export interface WrongAddress {
  /** The member's name, as received from the network. It is not escaped. */
  readonly name: string;
  readonly advertised: string;
  /** The addresses that the member sends from, which may be its real addresses. Empty for our own app. */
  readonly sendsFrom: readonly string[];
  /** False if NAT could forward the advertised address to the member. Its failures may then have any other cause. */
  readonly isCertain: boolean;
}

type Sighting = WrongAddress & { readonly atMs: number };

/** Whether it is a loopback, link-local or unspecified address, which no other host can dial. */
export function isHostLocal(address: string): boolean {
  return /^(127\.|169\.254\.|0\.0\.0\.0$|::1?$|fe80:)/.test(address);
}

export class WrongAddresses {
  readonly #members: Members;
  /** The last ping from each member. */
  readonly #pings: BoundedTable<Sighting>;
  /** The members on other hosts that advertise our app's address and port, such as the address of docker0. */
  readonly #atOwnAddress: BoundedTable<Sighting>;
  readonly #isLocal: IsLocal;
  #joiningName: string | undefined;

  constructor(members: Members, isLocal: IsLocal, limit: number) {
    this.#members = members;
    this.#isLocal = isLocal;
    this.#pings = new BoundedTable(limit);
    this.#atOwnAddress = new BoundedTable(limit);
  }

  /**
   * Records the member list of a push/pull. The list always includes its sender. So if every member in a peer's list
   * has our app's address and port, the peer itself advertises that address and port. The app's pings to such a peer
   * never leave the app's own host.
   */
  table(source: FrameSource, names: readonly string[]): void {
    if (isFromPeer(source)) this.#tableOfPeer(source, names);
    else if (names.length === 1) this.#joiningName = names[0];
  }

  /**
   * Returns the app's name. Until the app has sent a ping, `Members` assumes that any member at a local address is the
   * app, which may be wrong. So this method prefers the name from a push/pull in which the app listed only itself.
   */
  appName(): string | undefined {
    return this.#joiningName ?? this.#members.app.name;
  }

  /** Records a ping from a member. The address must match too, because another ring may use the same name. */
  ping(source: FrameSource, { SourceNode: name, SourceAddr }: MessageOf<'ping'>): void {
    const { peer, atMs } = source;
    const advertised = isFromPeer(source) ? this.#members.get(name)?.address : undefined;
    if (advertised === undefined || advertised !== addressText(SourceAddr) || this.#members.isApp(name)) return;
    const isCertain = isHostLocal(advertised);
    this.#pings.put(name, { name, advertised, sendsFrom: [peer.address], isCertain, atMs }, false);
  }

  /** When the member last pinged the app from any address, or 0 if never. */
  pingedMs(name: string): number {
    return this.#pings.get(name)?.atMs ?? 0;
  }

  all(nowMs: number): readonly WrongAddress[] {
    const pinging = this.#pings.values().filter((ping) => this.#isSuspicious(ping, nowMs));
    return [...pinging, ...this.#sharingOwnAddress(nowMs)];
  }

  #isSuspicious({ name, advertised, sendsFrom, isCertain, atMs }: Sighting, nowMs: number): boolean {
    if (nowMs - atMs > PINGING_MS || sendsFrom.some((sender) => sender === advertised || isHostLocal(sender)))
      return false;
    const member = this.#members.get(name);
    if (member?.address !== advertised || member.state === 'left') return false;
    const hasJustRefuted = member.stateSinceMs > member.firstSeenMs && nowMs - member.stateSinceMs < REACHED_AFTER_MS;
    return isCertain || member.state !== 'alive' || hasJustRefuted;
  }

  #tableOfPeer({ peer, atMs }: FrameSource, names: readonly string[]): void {
    const app = this.#members.get(this.#members.app.name ?? '');
    const hasOwnAddress = (name: string): boolean => {
      const member = this.#members.get(name);
      if (member === undefined) return false;
      const { address, port } = member;
      return this.#isLocal(address, port) || (address === app?.address && port === app.port);
    };
    if (!names.every(hasOwnAddress)) return;
    for (const member of names.flatMap((name) => this.#members.get(name) ?? [])) {
      const { name, address } = member;
      // Our app may join itself, directly or through a load balancer.
      const isFromHere = peer.address === address || this.#isLocal(peer.address, member.port);
      if (isFromHere || name === this.appName() || !isAliveOrSuspect(member)) continue;
      const senders = new Set([peer.address, ...(this.#atOwnAddress.get(name)?.sendsFrom ?? [])]);
      const sendsFrom = [...senders].slice(0, SENDERS_MAX);
      this.#atOwnAddress.put(name, { name, advertised: address, sendsFrom, isCertain: true, atMs }, false);
    }
  }

  /** Such a member is soon declared dead, but its misconfiguration remains. So it is listed until it is reachable. */
  #sharingOwnAddress(nowMs: number): readonly WrongAddress[] {
    if (this.#atOwnAddress.size === 0) return [];
    // A corrected member may return under another name, at one of the addresses in `sendsFrom`.
    const reached = new Set(this.#members.aliveOrSuspect().map(({ address }) => address));
    this.#atOwnAddress.prune(({ name, advertised, sendsFrom, atMs }) => {
      const hasMoved = (this.#members.get(name)?.address ?? advertised) !== advertised;
      const isFixed = hasMoved || sendsFrom.some((address) => reached.has(address));
      return isFixed || name === this.appName() || nowMs - atMs > SILENT_MS;
    });
    return this.#atOwnAddress.values();
  }
}

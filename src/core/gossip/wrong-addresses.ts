/**
 * Finds the members that advertise an address at which they cannot be reached. The pings and push/pulls of such a
 * member still come from its real address.
 */
import type { MessageOf } from '../protocol/messages.ts';
import { BoundedTable } from './bounded.ts';
import { addressText, type FrameSource, isFromPeer } from './gossip.ts';
import { type IsLocal, isAliveOrSuspect, type Members, SILENT_MS } from './members.ts';

/**
 * Time limits for detecting a wrong address:
 * - `lasts`: how long pings from a different address must continue before the member is reported.
 * - `kept`: how long the member is still reported after the last such ping.
 * - `reached`: how long a member must stay alive to count as reachable.
 */
export const WRONG_ADDRESS_MS = { lasts: 20_000, kept: 60_000, reached: 15_000 } as const;

/**
 * A member is reported only after this many of its pings came from an address that it does not advertise. Two pings are
 * not enough, because each may have arrived while memberlist briefly marked the member as suspect.
 */
const PINGS_MIN = 3;

export interface WrongAddress {
  /** The member's name, as received from the network. It is not escaped. */
  readonly name: string;
  readonly advertised: string;
  /** The addresses that the member sends from, which may be its real addresses. Empty for our own app. */
  readonly sendsFrom: readonly string[];
}

/** How many source addresses are remembered for a member that advertises our app's address. */
const SENDERS_MAX = 16;

/** Whether it is a loopback, link-local or unspecified address, which no other host can dial. */
export function isHostLocal(address: string): boolean {
  return /^(127\.|169\.254\.|0\.0\.0\.0$|::1?$|fe80:)/.test(address);
}

export class WrongAddresses {
  readonly #members: Members;
  readonly #table: BoundedTable<
    WrongAddress & { readonly firstMs: number; readonly lastMs: number; readonly pings: number }
  >;
  /**
   * The members on other hosts that advertise our app's address and port. This happens with an address that exists on
   * every host, such as that of docker0.
   */
  readonly #atOwnAddress: BoundedTable<WrongAddress & { readonly atMs: number }>;
  readonly #isLocal: IsLocal;
  /**
   * The app's name, taken from a push/pull in which the app listed only itself. After the app restarts, such a
   * push/pull reveals the app's new name before the first ping does.
   */
  #joiningName: string | undefined;

  constructor(members: Members, isLocal: IsLocal, limit: number) {
    this.#members = members;
    this.#isLocal = isLocal;
    this.#table = new BoundedTable(limit);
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
      // Our app may join itself, directly or through a load balancer. Its push/pull then lists only its own address,
      // which is not a sign of a wrong address.
      const isFromHere = peer.address === address || this.#isLocal(peer.address, member.port);
      if (isFromHere || name === this.appName() || !isAliveOrSuspect(member)) continue;
      const senders = new Set([peer.address, ...(this.#atOwnAddress.get(name)?.sendsFrom ?? [])]);
      const sendsFrom = [...senders].slice(0, SENDERS_MAX);
      this.#atOwnAddress.put(name, { name, advertised: address, sendsFrom, atMs }, false);
    }
  }

  /**
   * Records a ping from our own ring. NAT alone can make the ping's source address differ from the sender's advertised
   * address. So the advertised address counts as wrong only if the app keeps treating the sender as failed.
   */
  ping(source: FrameSource, { SourceNode: name, SourceAddr }: MessageOf<'ping'>): void {
    const { peer, atMs } = source;
    const member = isFromPeer(source) ? this.#members.get(name) : undefined;
    if (member === undefined || this.#members.isApp(name)) return;
    const advertised = addressText(SourceAddr);
    const isUnreachable = isHostLocal(advertised) || member.state === 'suspect' || member.state === 'dead';
    const known = this.#table.get(name);
    const isReached = !isUnreachable && atMs - member.stateSinceMs >= WRONG_ADDRESS_MS.reached;
    if (advertised === peer.address || isReached) this.#table.delete(name);
    else if (advertised === member.address && isUnreachable && !isHostLocal(peer.address)) {
      const firstMs = known !== undefined && atMs - known.lastMs <= WRONG_ADDRESS_MS.kept ? known.firstMs : atMs;
      this.#table.put(
        name,
        {
          name,
          advertised,
          sendsFrom: [peer.address],
          firstMs,
          lastMs: atMs,
          pings: firstMs === atMs ? 1 : (known?.pings ?? 0) + 1,
        },
        false,
      );
    }
  }

  all(nowMs: number): readonly WrongAddress[] {
    this.#table.prune(({ lastMs }) => nowMs - lastMs > WRONG_ADDRESS_MS.kept);
    const pinging = this.#table
      .values()
      .filter(({ firstMs, lastMs, pings }) => pings >= PINGS_MIN && lastMs - firstMs >= WRONG_ADDRESS_MS.lasts);
    return [...pinging, ...this.#sharingOwnAddress(nowMs)];
  }

  /**
   * Returns the members that advertise our app's address. Such a member is soon declared dead, but its misconfiguration
   * remains. Its record is therefore kept until it becomes reachable.
   */
  #sharingOwnAddress(nowMs: number): readonly WrongAddress[] {
    if (this.#atOwnAddress.size === 0) return [];
    // After someone corrects a member's configuration, the member may return under another name. So also drop its
    // record once any alive member advertises one of the addresses in `sendsFrom`.
    const reached = new Set(this.#members.aliveOrSuspect().map(({ address }) => address));
    this.#atOwnAddress.prune(({ name, advertised, sendsFrom, atMs }) => {
      const hasMoved = (this.#members.get(name)?.address ?? advertised) !== advertised;
      const isFixed = hasMoved || sendsFrom.some((address) => reached.has(address));
      return isFixed || name === this.appName() || nowMs - atMs > SILENT_MS;
    });
    return this.#atOwnAddress.values();
  }
}

/** Finds the members that advertise an address at which they cannot be reached. Such a member goes on pinging, from the address that it really has. */
import type { MessageOf } from '../protocol/messages.ts';
import { BoundedTable } from './bounded.ts';
import { addressText, type FrameSource, isFromPeer } from './gossip.ts';
import type { Members } from './members.ts';

/** How long such pings must have gone on, how long after the last one the member is still named, and how long a member must stay alive to show that it is reached, ms. */
export const WRONG_ADDRESS_MS = { lasts: 20_000, kept: 60_000, reached: 15_000 } as const;

/** Two pings may each have met a brief suspicion. */
const PINGS_MIN = 3;

export interface WrongAddress {
  /** Not escaped. */
  readonly name: string;
  readonly advertised: string;
  /** Undefined for our own app. */
  readonly sendsFrom: string | undefined;
}

/** Whether it is a loopback, link-local or unspecified address, which no other host can dial. */
export function isHostLocal(address: string): boolean {
  return /^(127\.|169\.254\.|0\.0\.0\.0$|::1?$|fe80:)/.test(address);
}

export class WrongAddresses {
  readonly #members: Members;
  readonly #table: BoundedTable<
    WrongAddress & { readonly firstMs: number; readonly lastMs: number; readonly pings: number }
  >;

  constructor(members: Members, limit: number) {
    this.#members = members;
    this.#table = new BoundedTable(limit);
  }

  /** Notes a ping of our own gossip. NAT may lead from an advertised address to its member. It does not if the app goes on taking that member for failed. */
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
          sendsFrom: peer.address,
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
    return this.#table
      .values()
      .filter(({ firstMs, lastMs, pings }) => pings >= PINGS_MIN && lastMs - firstMs >= WRONG_ADDRESS_MS.lasts);
  }
}

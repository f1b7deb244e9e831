/**
 * Detects that an app in listen mode advertises its own port instead of the fence's, so that its peers bypass the
 * fence.
 *
 * The only evidence is a member table that the app sends. The table does not say which entry is the app's, but an alive
 * member at the app's own listen address and port must be the app. If the app advertises any other address, nothing can
 * be concluded, because that address may lead to the fence through NAT or a published port.
 */
import { formatEndpoint } from '../protocol/address.ts';
import { NODE_STATE, type PushPullNode } from '../protocol/messages.ts';
import { addressText, type FrameSource, isFromPeer, isOwnGossip, type Tuple } from './gossip.ts';
import type { IsLocal } from './members.ts';

type Endpoint = Omit<Tuple, 'name'>;

/**
 * How long a packet from a member counts as proof that gossip reaches the fence. On average, an app receives a ping
 * every 1 to 5 seconds.
 */
export const REACHED_MS = 60_000;
/** How long to wait for a packet from a member before reporting that gossip bypasses the fence. */
export const FIRST_PACKET_MS = 5_000;

/** Receives the rows of one member table written by the app. */
export interface AppTableReader {
  row(node: PushPullNode): void;
  /** Called after the last row. */
  end(atMs: number): void;
}

export class AdvertisedPort {
  readonly #isFence: IsLocal;
  readonly #isApp: IsLocal;
  #found: { readonly endpoint: Endpoint; readonly sinceMs: number } | undefined;
  #reachedMs = Number.NEGATIVE_INFINITY;

  /** `isFence` matches the fence's listen address, and `isApp` matches the app's. */
  constructor(isFence: IsLocal, isApp: IsLocal) {
    this.#isFence = isFence;
    this.#isApp = isApp;
  }

  /**
   * Records that gossip reached the fence. Only packets count, because members send packets only to advertised
   * addresses. A stream does not count, because it may be a join, and a join can go to any configured address.
   */
  frame(source: FrameSource): void {
    if (source.kind === 'packet' && isFromPeer(source) && isOwnGossip(source)) this.#reachedMs = source.atMs;
  }

  /** Whether members gossiped with the app through the fence within REACHED_MS. */
  isReached(nowMs: number): boolean {
    return nowMs - this.#reachedMs <= REACHED_MS;
  }

  readTable(): AppTableReader {
    let listsFence = false;
    let endpoint: Endpoint | undefined;
    return {
      row: ({ State, Addr, Port: port }) => {
        if (State !== NODE_STATE.alive) return;
        const address = addressText(Addr);
        if (this.#isFence(address, port)) listsFence = true;
        else if (this.#isApp(address, port)) endpoint = { address, port };
      },
      end: (atMs) => {
        // The table may list both the fence's endpoint and the app's. In that case, the row with the app's port is left
        // over from an earlier run of the app, or belongs to another member on this host.
        this.#found = listsFence ? undefined : endpoint && { endpoint, sinceMs: this.#found?.sinceMs ?? atMs };
      },
    };
  }

  /**
   * Returns the app's advertised endpoint if that endpoint bypasses the fence. Returns undefined while packets still
   * reach the fence, for example because a firewall rule redirects the app's port.
   *
   * The result does not expire, because a bypassed fence may never see gossip again. It stays valid until the app sends
   * its next member table.
   */
  pastFence(nowMs: number): Endpoint | undefined {
    if (this.#found === undefined || this.isReached(nowMs)) return undefined;
    return nowMs - this.#found.sinceMs >= FIRST_PACKET_MS ? this.#found.endpoint : undefined;
  }
}

export interface Bypass {
  readonly advertised: Endpoint;
  /** Describes the fence's endpoint, which the app should advertise instead of `advertised`. */
  readonly fence: string;
}

export function advertisedPortText({ advertised, fence }: Bypass): string {
  return `the app advertises ${formatEndpoint(advertised)}, so gossip bypasses the fence, and foreign members can join on that port. Configure the app to advertise ${fence}. Consul can only advertise the port that it binds, so use transparent mode on its host (docs/install/hosts.md).`;
}

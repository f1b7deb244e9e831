/**
 * Detects that a listen fence's app advertises the port that it binds, so that members gossip with it past the fence.
 *
 * Only a member table that the app wrote can show this. A table does not mark its writer's row, but a living member at the address and
 * port where the app listens can only be the app. Any other address may lead to the fence by NAT or a published port, and is no evidence.
 */
import { formatEndpoint } from '../protocol/address.ts';
import { NODE_STATE, type PushPullNode } from '../protocol/messages.ts';
import { addressText, type FrameSource, isFromPeer, isOwnGossip, type Tuple } from './gossip.ts';
import type { IsLocal } from './members.ts';

type Endpoint = Omit<Tuple, 'name'>;

/** How long a member's packet proves that gossip reaches the fence, in ms. On average an app is pinged every 1 to 5 seconds. */
export const REACHED_MS = 60_000;
/** How long the finding waits for such a packet, in ms. */
export const FIRST_PACKET_MS = 5_000;

/** Takes the rows of one member table that the app wrote. */
export interface AppTableReader {
  row(node: PushPullNode): void;
  /** Every row was read. */
  end(atMs: number): void;
}

export class AdvertisedPort {
  readonly #isFence: IsLocal;
  readonly #isApp: IsLocal;
  #found: { readonly endpoint: Endpoint; readonly sinceMs: number } | undefined;
  #reachedMs = Number.NEGATIVE_INFINITY;

  /** The arguments recognise where the fence listens, and where the app does. */
  constructor(isFence: IsLocal, isApp: IsLocal) {
    this.#isFence = isFence;
    this.#isApp = isApp;
  }

  /** Members send packets only to an advertised address. A stream proves nothing, because a join goes to any address that it is given. */
  frame(source: FrameSource): void {
    if (source.kind === 'packet' && isFromPeer(source) && isOwnGossip(source)) this.#reachedMs = source.atMs;
  }

  /** Whether members lately gossiped with the app through the fence. */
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
        // If the table has both, the other row is the app's former self, or another member of this machine.
        this.#found = listsFence ? undefined : endpoint && { endpoint, sinceMs: this.#found?.sinceMs ?? atMs };
      },
    };
  }

  /**
   * What the app advertises, if that leads past the fence. It stands until the app's next table, because the fence may see no more gossip.
   * Undefined while packets arrive all the same, as they do where a firewall rule redirects the app's port to the fence.
   */
  pastFence(nowMs: number): Endpoint | undefined {
    if (this.#found === undefined || this.isReached(nowMs)) return undefined;
    return nowMs - this.#found.sinceMs >= FIRST_PACKET_MS ? this.#found.endpoint : undefined;
  }
}

export interface Bypass {
  readonly advertised: Endpoint;
  /** What the app should advertise instead, in words. */
  readonly fence: string;
}

export function advertisedPortText({ advertised, fence }: Bypass): string {
  return `the app advertises ${formatEndpoint(advertised)}, so gossip bypasses the fence, and foreign members can join on that port. Configure the app to advertise ${fence}. Consul can only advertise the port that it binds, so use transparent mode on its host (docs/install/hosts.md).`;
}

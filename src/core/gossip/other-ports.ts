/**
 * Finds members that gossip on a port that the nftables rules do not cover. The rules match the app's datagrams by
 * source port, so datagrams always pass through the fence. However, the rules match the app's connections only by the
 * peer's port, so connections to these members bypass the fence.
 */
import { formatEndpoint } from '../protocol/address.ts';
import { escapeText } from '../protocol/codec/text.ts';
import { BoundedTable } from './bounded.ts';
import { type FrameSource, NAME_MAX_CHARS, type Tuple } from './gossip.ts';
import type { Members } from './members.ts';

/** Whether the app's connections to this address and port bypass the fence. */
export type IsUnfenced = (address: string, port: number) => boolean;

/** How long a ping counts as evidence that the app knows the member. */
export const PINGED_MS = 60_000;
const PINGED_MAX = 64;

export class OtherPorts {
  readonly #members: Members;
  readonly #isUnfenced: IsUnfenced;
  /**
   * The members that the app has pinged. `#members` alone is not enough: it is built from the gossip that the fence
   * allows, so it misses foreign members that the app joined directly. The app's pings are then the only evidence of
   * them.
   */
  readonly #pinged = new BoundedTable<Tuple & { readonly atMs: number }>(PINGED_MAX);

  constructor(members: Members, isUnfenced: IsUnfenced) {
    this.#members = members;
    this.#isUnfenced = isUnfenced;
  }

  /** Records that the app sent a ping to the member `name`, whether or not the fence allowed it. */
  pinged({ peer: { address, port }, atMs }: FrameSource, name: string): void {
    if (name.length > NAME_MAX_CHARS || !this.#isUnfenced(address, port)) return;
    this.#pinged.put(name, { name, address, port, atMs }, false);
  }

  /** Returns the alive members on ports that bypass the fence, sorted by port. */
  all(nowMs: number): Tuple[] {
    this.#pinged.prune(({ name, atMs }) => nowMs - atMs > PINGED_MS || this.#members.get(name) !== undefined);
    return [...this.#members.aliveOrSuspect(), ...this.#pinged.values()]
      .filter(({ name, address, port }) => this.#isUnfenced(address, port) && !this.#members.isApp(name))
      .map(({ name, address, port }) => ({ name, address, port }))
      .sort((a, b) => a.port - b.port);
  }
}

/** The name is undefined if only DNS or the API server lists the member. */
type MemberOnPort = Omit<Tuple, 'name'> & { readonly name: string | undefined };

const NAMED_MAX = 3;
/** The most ports that `transparent.peerPorts` accepts. */
export const PEER_PORTS_MAX = 16;

/** A gossip port of the ring's pods that a gateway cannot intercept in one pod. */
export type RefusedPort =
  | { readonly port: number; readonly cause: 'proxy_port' | 'app_port' | 'well_known' | 'limit' }
  | { readonly port: number; readonly cause: 'other_ring'; readonly otherRing: string };

/** The gossip ports that a gateway has found on the ring's pods, other than those in the fence's settings. */
export interface RingPorts {
  readonly intercepted: readonly number[];
  readonly refused: readonly RefusedPort[];
}

export const NO_RING_PORTS: RingPorts = { intercepted: [], refused: [] };

/** Returns one escaped line about the refused ports, or an empty list if there are none. */
export function refusedPortsNote(refused: readonly RefusedPort[]): string[] {
  const [first] = refused;
  if (first === undefined) return [];
  const more = refused.length > 1 ? ` and ${refused.length - 1} more` : '';
  const advice = first.cause === 'limit' ? 'Use fewer different gossip ports' : 'Move those pods to another port';
  return [
    `pods of this ring gossip on port ${first.port}${more}, which the fence cannot intercept: ${whyRefused(first)}. The app's connections to those pods do not get the ring's cluster label, so members can be cut off and rings can merge. ${advice}.`,
  ];
}

function whyRefused(refused: RefusedPort): string {
  switch (refused.cause) {
    case 'other_ring':
      return `this pod uses port ${refused.port} for the ring ${escapeText(refused.otherRing)}`;
    case 'proxy_port':
      return `a fence in this pod uses port ${refused.port} as its transparent.proxyPort`;
    case 'app_port':
      return `this pod declares port ${refused.port} for something other than gossip`;
    case 'well_known':
      return `port ${refused.port} is a well-known port, which the app may need for other services`;
    case 'limit':
      return `a fence intercepts at most ${PEER_PORTS_MAX} ports besides its own`;
  }
}

/**
 * Returns one escaped line about `members`, which must not be empty. `peerPorts` are the ports that are already
 * configured.
 */
export function otherPortsText(members: readonly MemberOnPort[], peerPorts: readonly number[]): string {
  const named = members
    .slice(0, NAMED_MAX)
    .map((member) =>
      member.name === undefined ? formatEndpoint(member) : `${escapeText(member.name)} ${formatEndpoint(member)}`,
    );
  const more = members.length > NAMED_MAX ? ` and ${members.length - NAMED_MAX} more` : '';
  const ports = [...new Set([...peerPorts, ...members.map(({ port }) => port)])].sort((a, b) => a - b);
  const advice =
    ports.length > PEER_PORTS_MAX
      ? `The members use ${ports.length} ports besides the fenced port, and transparent.peerPorts allows at most ${PEER_PORTS_MAX}: configure the members to advertise fewer different ports`
      : `Set transparent.peerPorts: [${ports.join(', ')}], reinstall the nftables rules and restart the fence`;
  return `the app's connections to ${named.join(', ')}${more} bypass the fence. These connections get no cluster label, so rings can merge. ${advice}.`;
}

/**
 * Members that gossip on a port which the kernel rules do not know. The app's datagrams pass the fence wherever they go, because they leave
 * from the gossip port. Its connections are recognised by the peer's port alone, so those to such a member pass no fence.
 */
import { formatEndpoint } from '../protocol/address.ts';
import { escapeText } from '../protocol/codec/text.ts';
import { BoundedTable } from './bounded.ts';
import { type FrameSource, NAME_MAX_CHARS, type Tuple } from './gossip.ts';
import type { Members } from './members.ts';

/** Whether the app's connections to this address and port go around the fence. */
export type IsUnfenced = (address: string, port: number) => boolean;

/** How long a ping counts as evidence that the app has the member, in ms. */
export const PINGED_MS = 60_000;
const PINGED_MAX = 64;

export class OtherPorts {
  readonly #members: Members;
  readonly #isUnfenced: IsUnfenced;
  /** An app that has joined only foreigners names them in no gossip that passes. But it pings them. */
  readonly #pinged = new BoundedTable<Tuple & { readonly atMs: number }>(PINGED_MAX);

  constructor(members: Members, isUnfenced: IsUnfenced) {
    this.#members = members;
    this.#isUnfenced = isUnfenced;
  }

  /** The app sent a ping to the member `name`, whether the fence passed it or not. */
  pinged({ peer: { address, port }, atMs }: FrameSource, name: string): void {
    if (name.length > NAME_MAX_CHARS || !this.#isUnfenced(address, port)) return;
    this.#pinged.put(name, { name, address, port, atMs }, false);
  }

  /** The living members on such ports, sorted by port. */
  all(nowMs: number): Tuple[] {
    this.#pinged.prune(({ name, atMs }) => nowMs - atMs > PINGED_MS || this.#members.get(name) !== undefined);
    return [...this.#members.living(), ...this.#pinged.values()]
      .filter(({ name, address, port }) => this.#isUnfenced(address, port) && !this.#members.isApp(name))
      .map(({ name, address, port }) => ({ name, address, port }))
      .sort((a, b) => a.port - b.port);
  }
}

const NAMED_MAX = 3;
/** The most ports that `transparent.peerPorts` accepts. */
export const PEER_PORTS_MAX = 16;

/** One line, escaped, about `members` (at least one). `peerPorts`: those that are set already. */
export function otherPortsText(members: readonly Tuple[], peerPorts: readonly number[]): string {
  const named = members.slice(0, NAMED_MAX).map((member) => `${escapeText(member.name)} ${formatEndpoint(member)}`);
  const more = members.length > NAMED_MAX ? ` and ${members.length - NAMED_MAX} more` : '';
  const ports = [...new Set([...peerPorts, ...members.map(({ port }) => port)])].sort((a, b) => a - b);
  const advice =
    ports.length > PEER_PORTS_MAX
      ? `The ring has ${ports.length} other ports, and transparent.peerPorts allows at most ${PEER_PORTS_MAX}: publish the members on fewer ports`
      : `Set transparent.peerPorts: [${ports.join(', ')}], reinstall the nftables rules and restart the fence`;
  return `the app's connections to ${named.join(', ')}${more} bypass the fence, so they get no cluster label, and rings can merge through them. ${advice}.`;
}

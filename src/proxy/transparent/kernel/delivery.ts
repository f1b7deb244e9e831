/**
 * Tests whether a host lets a fence carry its members' gossip. Other programs can prevent that at any time, and the self-test (self-test.ts) does not
 * notice: a firewall's rule against spoofing drops what the fence hands to the app, and br_netfilter keeps a bridge's packets from the fence.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { type Clock, every } from '../../../process/clock.ts';
import { formatAddress, isV4Mapped, parseAddress } from '../../../protocol/address.ts';
import { sameBytes } from '../../../protocol/label.ts';
import { boundAddress, sockaddr } from '../sockaddr.ts';
import { setTransparent } from '../sockets.ts';
import { markSocket, SOCK_DGRAM, type Syscalls } from '../syscalls.ts';
import { findBridgeClash, interfacesIn } from './host-clashes.ts';

/** How often one member's address is tested, ms. Consul declares a member dead some 5 s after its last answer. */
export const DELIVERY_TEST_MS = 1_000;
/** A test datagram arrives at once, or not at all. It is sent several times, because a full conntrack table drops single ones. */
const TRIES_MAX = 10;
const RETRY_MS = 20;

export interface DeliveryOptions {
  readonly clock: Clock;
  members(): readonly string[];
  /** Resolves to what blocks the gossip of this member, if anything does. A rejection means that the test could not be made. */
  test(member: string): Promise<string | undefined>;
  onResult(blockage: string | undefined): void;
}

/** Tests the members in turn, and stays with one that is blocked. Returns a function that stops the tests. */
export function watchDelivery({ clock, members, test, onResult }: DeliveryOptions): () => void {
  let turn = 0;
  let blocked: string | undefined;
  let isTesting = false;
  return every(clock, DELIVERY_TEST_MS, async () => {
    const all = members();
    const isStillMember = blocked !== undefined && all.includes(blocked);
    const member = isStillMember ? blocked : all[turn++ % all.length];
    if (member === undefined || isTesting) return;
    isTesting = true;
    try {
      const blockage = await test(member);
      blocked = blockage === undefined ? undefined : member;
      onResult(blockage);
    } catch {
      blocked = undefined;
    }
    isTesting = false;
  });
}

/** Sends a datagram from the member's address to this host, as the fence does for the app. Nothing leaves the host. Rejects for the host's own address. */
export async function testDelivery(calls: Syscalls, member: string): Promise<string | undefined> {
  const peer = parseAddress(member) as Uint8Array;
  const family = isV4Mapped(peer) ? 4 : 6;
  const sockets: number[] = [];
  const open = () => sockets[sockets.push(calls.socket(family, SOCK_DGRAM)) - 1] as number;
  try {
    // To connect only looks up the route, and so the address by which this host gossips with the member.
    const route = open();
    if (calls.connect(route, sockaddr(peer, 1)) < 0) throw new Error(`there is no route to ${member}`);
    const own = boundAddress(calls, route).address;
    if (sameBytes(own, peer)) throw new Error(`${member} is this host`);
    const cidr = { address: formatAddress(own), prefix: family === 4 ? 32 : 128, family: `ipv${family}` } as const;
    const bridged = findBridgeClash(`-${family}`, interfacesIn([cidr]));
    if (bridged !== undefined) return bridged;

    const [receiver, sender] = [open(), open()];
    calls.bind(receiver, sockaddr(own, 0));
    setTransparent(calls, sender, family);
    markSocket(calls, sender, calls.marks.fence);
    calls.bind(sender, sockaddr(peer, 0));
    const to = sockaddr(own, boundAddress(calls, receiver).port);
    for (let tries = 0; tries < TRIES_MAX; tries++) {
      if (tries > 0) await sleep(RETRY_MS);
      calls.sendto(sender, Buffer.of(0), 1, to);
      if (calls.peek(receiver) > 0) return undefined;
    }
    return `this host's firewall drops packets on lo that have a member's address (${member}), as a VPN's rule against spoofing does: let it accept everything on lo`;
  } finally {
    for (const fd of sockets) calls.close(fd);
  }
}

/**
 * Tests whether a host lets the fence forward the members' gossip. Other programs can block that gossip at any time, in
 * two ways that the self-test (self-test.ts) does not detect. First, an anti-spoofing firewall rule can drop the
 * packets that the fence delivers to the app. Second, br_netfilter can stop bridged packets before they reach the
 * fence.
 */
import { networkInterfaces } from 'node:os';
import { setTimeout as sleep } from 'node:timers/promises';
import { type Clock, every } from '../../../base/process/clock.ts';
import type { PeerRecord } from '../../../core/gossip/peers.ts';
import { formatAddress, isV4Mapped, parseAddress } from '../../../core/protocol/address.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import { boundAddress, sockaddr } from '../sockaddr.ts';
import { setTransparent } from '../sockets.ts';
import { markSocket, SOCK_DGRAM, SocketGroup, type Syscalls } from '../syscalls.ts';
import { findBridgeClash, interfacesIn } from './host-clashes.ts';

/**
 * The interval between tests. The kernel fallback must take over within Consul's probe interval of 1 s. Otherwise the
 * app can suspect a member and also miss its refutation, which memberlist broadcasts for less than a second.
 */
export const DELIVERY_TEST_MS = 250;
/** Normally one member's address is tested. If that test fails, up to this many members are tested at once. */
export const TESTED_MAX = 8;
/**
 * The maximum number of times that a test datagram is sent. A datagram arrives immediately or not at all. Retries are
 * still needed, because a full conntrack table drops individual datagrams.
 */
const TRIES_MAX = 10;
const RETRY_MS = 10;
/** How long a test takes if it fails. */
export const FAILED_TEST_MS = (TRIES_MAX - 1) * RETRY_MS;
/** How long the list of the host's interfaces is cached. Listing 100 containers' interfaces takes about 7 ms. */
const INTERFACES_FRESH_MS = 5_000;

type Interfaces = ReturnType<typeof networkInterfaces>;

export interface DeliveryOptions {
  readonly clock: Clock;
  /**
   * Returns the member addresses to test. They normally come from DNS or gossip. After a boot, they come from the state
   * file. With `whenDown: closed`, they come only from DNS.
   */
  members(): readonly string[];
  /**
   * Returns the fence's peer records. While no member is known, the addresses that the app has sent gossip to are
   * tested instead. A new fence can wait a minute for its first member table, and it never reads one if it lacks the
   * gossip keys.
   */
  peers(): readonly Pick<PeerRecord, 'address' | 'lastSentMs'>[];
  /** Resolves to what blocks this member's gossip, if anything does. Rejects if the test could not run. */
  test(member: string): Promise<string | undefined>;
  onResult(blockage: string | undefined): void;
}

/**
 * Starts the periodic tests, and returns a function that stops them. Gossip counts as blocked only if the test fails
 * for every tested member. A firewall rule for individual addresses must not take the fence out of service, and members
 * relay probes for each other anyway.
 */
export function watchDelivery({ clock, members, peers, test, onResult }: DeliveryOptions): () => void {
  let turn = 0;
  /** The member that last passed the test. No other member is tested while it keeps passing. */
  let passing: string | undefined;
  let isTesting = false;
  const addresses = (): readonly string[] => {
    const known = members();
    if (known.length > 0) return known;
    const destinations = peers().filter(({ lastSentMs }) => lastSentMs > 0);
    return [...new Set(destinations.map(({ address }) => address))];
  };
  const testAll = async (some: readonly string[]) => {
    const results = await Promise.allSettled(some.map(test));
    return results.flatMap((one, i) => (one.status === 'fulfilled' ? { member: some[i], blockage: one.value } : []));
  };
  const testSome = async (all: readonly string[]) => {
    const known = await testAll(all.filter((member) => member === passing));
    if (known.some(({ blockage }) => blockage === undefined)) return known;
    return testAll(all.slice(0, TESTED_MAX).map(() => all[turn++ % all.length] as string));
  };
  return every(clock, DELIVERY_TEST_MS, async () => {
    if (isTesting) return;
    isTesting = true;
    const results = await testSome(addresses());
    passing = results.find(({ blockage }) => blockage === undefined)?.member;
    if (results.length > 0) onResult(passing === undefined ? results[0]?.blockage : undefined);
    isTesting = false;
  });
}

export function createDeliveryTest(calls: Syscalls, clock: Clock): DeliveryOptions['test'] {
  let cached: { readonly atMs: number; readonly interfaces: Interfaces } | undefined;
  return async (member) => {
    if (cached === undefined || clock.now() - cached.atMs >= INTERFACES_FRESH_MS)
      cached = { atMs: clock.now(), interfaces: networkInterfaces() };
    return testDelivery(calls, member, cached.interfaces);
  };
}

/**
 * Sends a datagram from the member's address to this host, as the fence does when it delivers to the app. Nothing
 * leaves the host. Rejects if `member` is the host's own address.
 */
async function testDelivery(calls: Syscalls, member: string, interfaces: Interfaces): Promise<string | undefined> {
  const peer = parseAddress(member) as Uint8Array;
  const family = isV4Mapped(peer) ? 4 : 6;
  using sockets = new SocketGroup(calls);
  // Connecting a UDP socket only looks up the route. That reveals the local address that this host uses to gossip
  // with the member.
  const route = sockets.open(family, SOCK_DGRAM);
  if (calls.connect(route, sockaddr(peer, 1)) < 0) throw new Error(`there is no route to ${member}`);
  const own = boundAddress(calls, route).address;
  if (sameBytes(own, peer)) throw new Error(`${member} is this host`);
  const cidr = { address: formatAddress(own), prefix: family === 4 ? 32 : 128, family: `ipv${family}` } as const;
  const bridged = findBridgeClash(`-${family}`, interfacesIn([cidr], interfaces));
  if (bridged !== undefined) return bridged;

  const receiver = sockets.open(family, SOCK_DGRAM);
  const sender = sockets.open(family, SOCK_DGRAM);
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
  return `this host's firewall drops packets on lo that have a member's source address (${member}). A VPN's anti-spoofing rule can cause this. Allow all traffic on lo`;
}

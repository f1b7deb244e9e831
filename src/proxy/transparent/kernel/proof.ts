/**
 * Tests each path that gossip takes through a gateway's rules in a pod. The self-test (self-test.ts) covers only the
 * datagrams that go to the fence.
 *
 * No probe or reply leaves the pod. A probe either goes to the pod's own address, or the rules drop it just before it
 * would leave (port-watch.ts). The kernel itself replies to all probes, so it does not matter how busy the fence or the
 * app is.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { parseAddress } from '../../../core/protocol/address.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import { listenersOn } from '../listeners.ts';
import type { TransparentOptions } from '../options.ts';
import { boundAddress, sockaddr } from '../sockaddr.ts';
import { setTransparent } from '../sockets.ts';
import { type Family, markSocket, SOCK_DGRAM, SOCK_RAW, SOCK_STREAM, SocketGroup, type Syscalls } from '../syscalls.ts';
import { markText } from './layout.ts';
import { neighbourOf, type OwnAddress, ownAddresses, PortWatch } from './port-watch.ts';
import { LOOPBACK, mtuOf, TEST_ADDRESSES, type TestProblem } from './self-test.ts';
import { IPPROTO_TCP, sendSynProbe } from './syn-probe.ts';

/**
 * How many times the test polls for replies. Replies arrive immediately, unless the kernel defers its work. The limit
 * is a count instead of a duration, so that time in which the process gets no CPU does not count.
 */
const POLLS_MAX = 15;
const POLL_MS = 20;
/**
 * The test takes the first PEERS_MAX + 1 members and probes all of them except the pod itself. Traffic with other pods
 * counts as blocked only if it is blocked for all probed members, because a firewall rule for one address must not
 * disable the fence.
 */
const PEERS_MAX = 4;

export interface ProofOptions extends Pick<TransparentOptions, 'port' | 'proxyPort' | 'tcpSource'> {
  /**
   * The system calls for the pod's network namespace. `proveRules` opens all of its sockets with them synchronously,
   * before it returns its promise.
   */
  readonly calls: Syscalls;
  /** The families that the fence listens on. */
  readonly families: readonly Family[];
  /**
   * The IP families to test. Other families are skipped, because a firewall often blocks a family that the app does not
   * gossip in.
   */
  readonly gossipFamilies: readonly Family[];
  /** The IP addresses of the ring's members, which may include this pod's own address. */
  readonly members: readonly string[];
  /** Runs the fence's self-test (self-test.ts). The result has the problem of each IP family that failed. */
  selfTest(): Promise<ReadonlyMap<Family, TestProblem>>;
}

interface Probe {
  /** The problem to report if the probe is lost. */
  readonly problem: string;
  hasArrived(): boolean;
}

/**
 * Resolves to a description of the traffic that does not get through, or to undefined if everything does. Rejects if
 * the test cannot run, or would be inconclusive.
 */
export async function proveRules(options: ProofOptions): Promise<string | undefined> {
  const { calls, families, gossipFamilies } = options;
  refuseUnclearTest(options);
  const addresses = ownAddresses(
    calls,
    families.filter((family) => gossipFamilies.includes(family)),
  );
  const inFamily = (family: Family, problem: string | undefined) => (problem ? [`IPv${family}: ${problem}`] : []);
  const [misrouted] = addresses.flatMap((address) => inFamily(address.family, routeProblem(calls, address)));
  if (misrouted !== undefined) return misrouted;
  const lost = await findLostProbe(options, addresses);
  if (lost !== undefined) return lost;
  return selfTestProblem(
    await options.selfTest(),
    addresses.map(({ family }) => family),
  );
}

/** Returns the first problem in one of `families`. Throws if there is none, but one of them could not be tested. */
export function selfTestProblem(
  problems: ReadonlyMap<Family, TestProblem>,
  families: readonly Family[],
): string | undefined {
  const relevant = [...problems].filter(([family]) => families.includes(family));
  for (const [family, { kind, reason }] of relevant) if (kind === 'broken') return `IPv${family}: ${reason}`;
  const [, untested] = relevant[0] ?? [];
  if (untested !== undefined) throw new Error(untested.reason);
  return undefined;
}

/** Whether another gateway process is serving this pod too. */
export function hasSecondGateway({
  calls,
  families,
  proxyPort,
}: Pick<ProofOptions, 'calls' | 'families' | 'proxyPort'>): boolean {
  return (listenersOn(calls, proxyPort) ?? []).length > families.length;
}

/** Throws if the test would be inconclusive, because a probe could be lost even with working rules. */
function refuseUnclearTest(options: ProofOptions): void {
  if (hasSecondGateway(options)) throw new Error('another gateway has the same ports open');
  const listeners = [options.port, options.proxyPort].flatMap((port) => listenersOn(options.calls, port) ?? []);
  if (listeners.some(({ isFull }) => isFull)) throw new Error('a listen backlog is full');
}

/**
 * Checks the routes to a neighbouring address and to a distant host. The app's traffic and the fence's traffic carry
 * different fwmarks. The app's traffic must be routed to the loopback interface, so that it reaches the fence. The
 * fence's traffic must take the same route as unmarked traffic. Two routes count as the same if they have the same MTU.
 */
function routeProblem(calls: Syscalls, { family, bytes }: OwnAddress): string | undefined {
  const mtuTo = (address: Uint8Array, mark: number) => mtuOf(calls, family, sockaddr(address, 1), mark);
  const ofLoopback = mtuTo(parseAddress(LOOPBACK[family]) as Uint8Array, 0);
  for (const peer of [neighbourOf(bytes), parseAddress(TEST_ADDRESSES[family]) as Uint8Array]) {
    const unmarked = mtuTo(peer, 0);
    if (unmarked === undefined) continue;
    if (mtuTo(peer, calls.marks.toFence) !== ofLoopback)
      return `the app's traffic (fwmark ${markText(calls.marks.toFence)}) is not routed to the fence`;
    if (mtuTo(peer, calls.marks.fence) !== unmarked)
      return `the fence's traffic (fwmark ${markText(calls.marks.fence)}) is not routed to the peers`;
  }
  return undefined;
}

/** Sends all probes at once. Resolves to the `problem` text of the first probe that does not arrive. */
async function findLostProbe(options: ProofOptions, addresses: readonly OwnAddress[]): Promise<string | undefined> {
  using sockets = new SocketGroup(options.calls);
  let waiting = addresses.flatMap((address) => sendProbes(options, address, sockets));
  for (let polls = 0; ; polls++) {
    waiting = waiting.filter((probe) => !probe.hasArrived());
    if (waiting.length === 0 || polls === POLLS_MAX) return waiting[0]?.problem;
    await sleep(POLL_MS);
  }
}

function canDialAny(watch: PortWatch, own: OwnAddress, peers: readonly Uint8Array[]): boolean {
  try {
    return peers.some((peer) => watch.canDial(own, peer) !== false);
  } finally {
    watch.close();
  }
}

/** Sends the probes for one address, and adds each socket that it opens to `sockets`. Throws a SystemError. */
function sendProbes(
  { calls, port, proxyPort, tcpSource, members }: ProofOptions,
  { family, bytes }: OwnAddress,
  sockets: SocketGroup,
): readonly Probe[] {
  const open = (type: number, mark: number, address = bytes): number => {
    const fd = sockets.open(family, type, type === SOCK_RAW ? IPPROTO_TCP : 0);
    markSocket(calls, fd, mark);
    if (address !== bytes) setTransparent(calls, fd, family);
    calls.bind(fd, sockaddr(address, 0));
    return fd;
  };
  const portOf = (fd: number): number => boundAddress(calls, fd).port;
  /** Sends a SYN from a raw socket. Without `sourcePort`, a TCP socket is opened just to reserve a free port. */
  const sendSyn = (mark: number, sourcePort = portOf(open(SOCK_STREAM, 0))): Probe['hasArrived'] => {
    // For probes to the app, a reset counts as a reply too. If the app is not listening yet, the kernel's reset takes
    // the same path back as the app's reply would.
    const mayBeRefused = mark !== calls.marks.toFence;
    return sendSynProbe(calls, open(SOCK_RAW, mark), { family, address: bytes, sourcePort, port, mayBeRefused });
  };
  const sendDatagram = (sources: readonly Uint8Array[]): Probe['hasArrived'] => {
    const receiver = open(SOCK_DGRAM, 0);
    const to = sockaddr(bytes, portOf(receiver));
    for (const from of sources) calls.sendto(open(SOCK_DGRAM, calls.marks.fence, from), Buffer.of(0), 1, to);
    return () => calls.peek(receiver) > 0;
  };
  const probes: [string, Probe['hasArrived']][] = [
    ['TCP connections do not reach the fence', sendSyn(calls.marks.toFence)],
    ["the fence's UDP packets are blocked", sendDatagram([bytes])],
    ["the fence's TCP connections are blocked", sendSyn(calls.marks.fence)],
  ];
  if (tcpSource !== 'pod') {
    // The fence connects to the app with a peer's address as the source. The rules must therefore mark the app's
    // replies, so that they are routed back to the fence. To test this, send a probe from the proxy port. The rules
    // should mark the reply to this probe in the same way. If the mark is missing, they drop the reply (pod-hooks.ts).
    probes.push(["the app's TCP replies do not reach the fence", sendSyn(calls.marks.asPeer, proxyPort)]);
  }
  const peers = members
    .filter((member) => member.includes(':') === (family === 6))
    .slice(0, PEERS_MAX + 1)
    .flatMap((member) => parseAddress(member) ?? [])
    .filter((peer) => !sameBytes(peer, bytes));
  if (peers.length > 0) {
    const canDial = canDialAny(new PortWatch(calls, [port]), { family, bytes }, peers);
    probes.push(
      ["packets that the fence forwards with a member's source address do not reach the app", sendDatagram(peers)],
      ["the fence's TCP connections to other members do not leave the pod", () => canDial],
    );
  }
  return probes.map(([problem, hasArrived]) => ({ problem: `IPv${family}: ${problem}`, hasArrived }));
}

/**
 * Tests whether the kernel rules are in place, since a fence lacks the capability to read them. The test sends a
 * datagram over lo to a documentation address, with the packet mark of intercepted traffic. Working rules deliver the
 * datagram to the proxy socket with its destination unchanged. The datagram never leaves lo.
 */
import { randomFillSync } from 'node:crypto';
import { parseAddress } from '../../../core/protocol/address.ts';
import { sameBytes } from '../../../core/protocol/label.ts';
import { MAGIC } from '../hold/messages.ts';
import { sockaddr } from '../sockaddr.ts';
import { routeMtu, setTransparent } from '../sockets.ts';
import { markSocket, SO_BINDTODEVICE, SOCK_DGRAM, SOL_SOCKET, SocketGroup, type Syscalls } from '../syscalls.ts';
import { markText } from './layout.ts';

/** RFC 5737 and RFC 3849: addresses reserved for documentation. */
export const TEST_ADDRESSES = { 4: '192.0.2.1', 6: '2001:db8::1' } as const;

export const LOOPBACK = { 4: '127.0.0.1', 6: '::1' } as const;

/** The length of a nonce. It is long enough that no gossip frame is mistaken for one. */
export const NONCE_BYTES = 24;
/** The first bytes of every nonce. */
const MARK = new TextEncoder().encode('selftest');
/** The length of the nonce prefix that identifies a fence. All self-tests of that fence use the same prefix. */
const FENCE_BYTES = 16;
/**
 * During a gateway handover, the old and the new process share the proxy port, so each may receive the other's test
 * datagrams and must resend them. If the other process has exited, its datagrams would circulate forever. So this
 * process resends at most this many between two of its own tests.
 */
export const RESENDS_MAX = 64;

/** Returns a function that generates a new nonce for each test of one fence. */
export function createNonces(): () => Uint8Array {
  const fence = randomFillSync(Buffer.alloc(FENCE_BYTES));
  fence.set(MARK);
  // Without MAGIC, the rules of 0.4.0 would assume that this fence renews no lease, and turn off the kernel fallback.
  fence.writeUInt32BE(MAGIC, MARK.length);
  return () => {
    const nonce = randomFillSync(new Uint8Array(NONCE_BYTES));
    nonce.set(fence);
    return nonce;
  };
}

export interface TestProblem {
  /** `untested` says nothing about the rules. Its cause is, for example, a lack of file descriptors. */
  readonly kind: 'broken' | 'untested';
  readonly reason: string;
}

export const NOT_ARRIVED: TestProblem = { kind: 'broken', reason: 'intercepted traffic does not arrive' };

/** The result of a test for one family. Either its datagram came back, or `problem` explains why it did not. */
export interface TestResult {
  readonly family: 4 | 6;
  readonly nonce: Uint8Array;
  readonly problem?: TestProblem;
}

/** Runs the tests of one fence, in the engine thread. */
export class SelfTests {
  readonly #send: (family: 4 | 6, nonce: Uint8Array) => TestProblem | undefined;
  readonly #tell: (result: TestResult) => void;
  #latest: Uint8Array | undefined;
  #resends = 0;

  /** `send` sends a test datagram (sendSelfTest). `tell` receives each result. */
  constructor(send: (family: 4 | 6, nonce: Uint8Array) => TestProblem | undefined, tell: (result: TestResult) => void) {
    this.#send = send;
    this.#tell = tell;
  }

  begin(families: readonly (4 | 6)[], nonce: Uint8Array): void {
    this.#latest = nonce;
    this.#resends = 0;
    for (const family of families) {
      const problem = this.#send(family, nonce);
      if (problem !== undefined) this.#tell({ family, nonce, problem });
    }
  }

  /**
   * Handles a datagram that is NONCE_BYTES long and was sent to one of TEST_ADDRESSES. Returns false if the datagram is
   * not a test, in which case the caller must evaluate it as gossip.
   *
   * On an overloaded machine, a datagram may come back after the next test has begun. This method still reports it, and
   * the nonce shows which test it belongs to.
   *
   * While one gateway takes over from another, the datagram may belong to the other process. This method then resends
   * it from another port, so that the kernel chooses between the two processes again.
   */
  take(family: 4 | 6, payload: Uint8Array): boolean {
    if (!sameBytes(payload.subarray(0, MARK.length), MARK)) return false;
    const latest = this.#latest?.subarray(0, FENCE_BYTES);
    if (latest !== undefined && sameBytes(payload.subarray(0, FENCE_BYTES), latest)) {
      this.#tell({ family, nonce: Uint8Array.from(payload) });
    } else if (this.#resends++ < RESENDS_MAX) {
      this.#send(family, Uint8Array.from(payload));
    }
    return true;
  }
}

/** Sends a test datagram. If it is already certain that the datagram cannot come back, returns the reason. */
export function sendSelfTest(calls: Syscalls, family: 4 | 6, port: number, nonce: Uint8Array): TestProblem | undefined {
  const address = parseAddress(TEST_ADDRESSES[family]) as Uint8Array;
  const to = sockaddr(address, port);
  using sockets = new SocketGroup(calls);
  try {
    const reference = mtuOf(calls, family, sockaddr(parseAddress(LOOPBACK[family]) as Uint8Array, port), 0);
    // Check that marked traffic is routed to lo. No other interface has the same MTU as lo, so compare the route's MTU
    // with lo's. The test datagram cannot check the routing, because its socket is bound to lo whatever the routing
    // rules say.
    if (mtuOf(calls, family, to, calls.marks.toFence) !== reference)
      return { kind: 'broken', reason: `the routing rule for fwmark ${markText(calls.marks.toFence)} is missing` };
    const fd = sockets.open(family, SOCK_DGRAM);
    calls.setBytes(fd, SOL_SOCKET, SO_BINDTODEVICE, Buffer.from('lo\0'));
    markSocket(calls, fd, calls.marks.toFence);
    return calls.sendto(fd, nonce, nonce.length, to) < 0
      ? { kind: 'broken', reason: `the test datagram was refused: ${calls.errno()}` }
      : undefined;
  } catch (error) {
    return { kind: 'untested', reason: (error as Error).message };
  }
}

/** Returns a failed test's problem as a reason why the fence is not ready. */
export function whyNotReady(family: 4 | 6, { kind, reason }: TestProblem): string {
  const rules = `the nftables or routing rules for IPv${family}`;
  if (kind === 'untested') return `${rules} cannot be tested: ${reason}`;
  return `${rules} are not in place: ${reason} (\`ringfence intercept\` installs them)`;
}

/**
 * Returns the MTU of the route to `to` for traffic with `mark`, or undefined if there is no route. It connects a UDP
 * socket, and sends nothing.
 */
export function mtuOf(calls: Syscalls, family: 4 | 6, to: Uint8Array, mark: number): number | undefined {
  using sockets = new SocketGroup(calls);
  const fd = sockets.open(family, SOCK_DGRAM);
  // If the mark routes the packet to lo, the kernel uses the destination address as the source address too. That
  // address does not belong to the network namespace, so an IPv4 `connect` would fail without IP_TRANSPARENT.
  setTransparent(calls, fd, family);
  markSocket(calls, fd, mark);
  return calls.connect(fd, to) < 0 ? undefined : routeMtu(calls, fd, family);
}

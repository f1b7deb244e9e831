/** The proof that the kernel rules stand, on a machine so busy that a test's datagram comes back when the next test has begun. */

import { MessageChannel } from 'node:worker_threads';
import t from 'tap';
import { selfTestProblem } from '../../../../src/proxy/transparent/kernel/proof.ts';
import {
  createNonces,
  NONCE_BYTES,
  NOT_ARRIVED,
  RESENDS_MAX,
  SelfTests,
  sendSelfTest,
  TEST_ADDRESSES,
  type TestProblem,
  type TestResult,
  whyNotReady,
} from '../../../../src/proxy/transparent/kernel/self-test.ts';
import { type Syscalls, SystemError } from '../../../../src/proxy/transparent/syscalls.ts';
import { EngineFence } from '../../../../src/proxy/transparent/thread/engine.ts';
import type { EngineFenceStart, ToFence } from '../../../../src/proxy/transparent/thread/messages.ts';
import { makeContext, rejected } from '../../harness.ts';
import { pause } from '../../sockets.ts';
import { createPacketPathKit } from '../kernel-kit.ts';

const FAMILIES = [4, 6] as const;

/** A fence as the main thread has it; `nonces`: of the tests that it had begun. */
function mainThread() {
  const nonces: Uint8Array[] = [];
  const post = (message: ToFence) => {
    if (message.type === 'self_test') nonces.push(message.nonce);
  };
  const thread = { up: Promise.resolve(undefined), running: () => true };
  const none = () => undefined;
  const events = {
    onRejection: none,
    onFault: none,
    onRingKey: none,
    onInspect: none,
    onUnclearPeer: none,
    onDeath: none,
  };
  const home = { thread, post, closed: async () => undefined };
  return { nonces, fence: new EngineFence(home, events, {} as EngineFenceStart) };
}

t.test('an answer that came in time counts, however late it is read', async (t) => {
  const { fence, nonces } = mainThread();
  const { port1, port2 } = new MessageChannel();
  port1.on('message', (message) => fence.take(message));
  const testing = fence.selfTest(FAMILIES);
  for (const family of FAMILIES) port2.postMessage({ type: 'self_test', family, nonce: nonces[0] });
  // This thread gets no core for as long as a test may take.
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_100);
  t.equal((await testing).size, 0);
  port1.close();
});

t.test("rules are not said to be missing because the engine's thread stands still", async (t) => {
  const { fence, nonces } = mainThread();
  const testing = fence.selfTest(FAMILIES);
  await pause(1_100);
  const nonce = nonces[0] as Uint8Array;
  // As the thread answers when it goes on: the datagram that came back, then the end of the overdue test.
  fence.take({ type: 'self_test', family: 4, nonce });
  for (const family of FAMILIES) fence.take({ type: 'self_test', family, nonce, problem: NOT_ARRIVED });
  t.strictSame([...(await testing)], [[6, NOT_ARRIVED]]);
});

t.test('a late datagram proves nothing, and is not taken for gossip of an outsider', async (t) => {
  const { fence, nonces } = mainThread();
  const tell = (result: TestResult) => fence.take({ type: 'self_test', ...result });
  const first = fence.selfTest(FAMILIES);
  for (const family of FAMILIES) tell({ family, nonce: nonces[0] as Uint8Array, problem: NOT_ARRIVED });
  t.strictSame([...(await first).keys()], FAMILIES);

  const told: TestResult[] = [];
  const tests = new SelfTests(
    () => undefined,
    (result) => told.push(result),
  );
  const made = makeContext({ stage: 'label' });
  const local = { has: () => false, inbound: () => true };
  const comesBack = (nonce: Uint8Array = new Uint8Array(0)) => {
    const onTestDatagram = (family: 4 | 6) => tests.take(family, nonce);
    const path = createPacketPathKit(made.context, local, { onTestDatagram });
    for (const family of FAMILIES) {
      const ends = { address: TEST_ADDRESSES[family], port: 7946 };
      path.handle({ source: ends, destination: ends, payload: nonce });
    }
  };
  const second = fence.selfTest(FAMILIES);
  for (const nonce of nonces) tests.begin(FAMILIES, nonce);
  comesBack(nonces[0]);
  t.strictSame(rejected(made.reading()), {}, 'nothing is rejected, and nobody warned');
  for (const result of told.splice(0)) tell(result);
  for (const family of FAMILIES) tell({ family, nonce: nonces[1] as Uint8Array, problem: NOT_ARRIVED });
  t.strictSame([...(await second).values()], [NOT_ARRIVED, NOT_ARRIVED], 'the rules may have gone since');

  const third = fence.selfTest(FAMILIES);
  tests.begin(FAMILIES, nonces[2] as Uint8Array);
  comesBack(nonces[2]);
  for (const result of told) tell(result);
  t.equal((await third).size, 0, 'what comes back in time proves that they stand');

  comesBack(new Uint8Array(NONCE_BYTES));
  t.strictSame(rejected(made.reading()), { 'inbound native packet peer_not_admitted': 2 }, "nobody else's is taken");
});

t.test('a test of another process, which takes over, is neither told nor judged', (t) => {
  const told: TestResult[] = [];
  const tests = new SelfTests(
    () => undefined,
    (result) => told.push(result),
  );
  t.ok(tests.take(4, createNonces()()));
  const own = createNonces();
  tests.begin([4], own());
  t.ok(tests.take(4, createNonces()()));
  t.strictSame(told, []);
  t.ok(tests.take(4, own()));
  t.equal(told.length, 1);
  t.notOk(tests.take(4, new Uint8Array(NONCE_BYTES)), 'gossip is');
  t.end();
});

t.test('a test of another process is sent again, but not for ever', async (t) => {
  const sent: Uint8Array[] = [];
  const tests = new SelfTests(
    (_family, nonce) => void sent.push(nonce),
    () => undefined,
  );
  const other = createNonces()();
  for (let i = 0; i < 2 * RESENDS_MAX; i++) tests.take(4, other);
  t.strictSame(sent, new Array(RESENDS_MAX).fill(other));
  tests.begin([], createNonces()());
  tests.take(4, other);
  t.equal(sent.length, RESENDS_MAX + 1);
});

t.test('a test that cannot run does not blame the rules', async (t) => {
  const socket = () => {
    throw new SystemError('socket', 'EMFILE');
  };
  const problem = sendSelfTest({ socket } as unknown as Syscalls, 4, 7946, createNonces()()) as TestProblem;
  t.equal(whyNotReady(4, problem), 'the nftables or routing rules for IPv4 cannot be tested: socket: EMFILE');
  t.equal(
    whyNotReady(6, NOT_ARRIVED),
    'the nftables or routing rules for IPv6 are not in place: intercepted traffic does not arrive (`ringfence intercept` installs them)',
  );
  const problems = new Map([
    [4, problem],
    [6, NOT_ARRIVED],
  ] as const);
  t.throws(() => selfTestProblem(problems, [4]), /EMFILE/, 'a gateway does not remove the fence for it');
  t.equal(selfTestProblem(problems, [4, 6]), 'IPv6: intercepted traffic does not arrive');
  t.equal(selfTestProblem(problems, []), undefined);
});

import t from 'tap';
import { APP_RETRIES_WITHIN_MS, FailureProbes } from '../../../src/control/health/failure-probes.ts';
import type { PingResult, ProbeTarget } from '../../../src/control/probe/prober.ts';
import type { FailureDetails, FailureKind } from '../../../src/core/gossip/history/kinds.ts';
import { PeerHistory } from '../../../src/core/gossip/history/peer-history.ts';

const START_MS = 1_000_000;
const PEER = { address: '10.0.0.3', port: 7946 };
const ANSWERED: PingResult = { outcome: 'answered', label: undefined };
const ABSENT: PingResult = { outcome: 'silent', because: 'absent' };
const STALLED: PingResult = { outcome: 'silent', because: 'timeout' };
const PUSH_PULL = { result: 'stalled', bytes: 2_000 } as const;
const RETRIES_S = APP_RETRIES_WITHIN_MS / 1_000;

/** One attempt of the app has just failed. */
function scene<Kind extends FailureKind>(kind: Kind, detail: FailureDetails[Kind], small: PingResult, large = small) {
  const state = { nowMs: START_MS, isSending: true, isFenceDown: false, pings: 0, small, large };
  const history = new PeerHistory();
  const ping = async ({ paddedBytes }: ProbeTarget) => {
    state.pings++;
    return paddedBytes === undefined ? state.small : state.large;
  };
  const probes = new FailureProbes({
    clock: { now: () => state.nowMs },
    history,
    isFenceDown: async () => state.isFenceDown,
    round: () => ({ packet: ping, stream: ping }),
  });
  const member = { ...PEER, name: 'm-3', state: 'alive', stateSinceMs: 0, incarnation: 1 } as const;
  const memberAt = () => ({ ...member, lastHeardMs: state.isSending ? state.nowMs : 0 });
  const fail = () => history.fail(kind, PEER, state.nowMs, detail);
  /** Resolves with whether the series is lasting. */
  const pass = async (seconds: number, each = () => {}) => {
    for (let passed = 0; passed < seconds; passed += 5) {
      state.nowMs += 5_000;
      each();
      history.review(state.nowMs, { memberAt, isExpected: () => true });
      await probes.tick();
    }
    return history.lasting(kind).length > 0;
  };
  fail();
  return { state, fail, pass };
}

t.test(
  'one failed dial is confirmed by a ping every ten seconds, and cleared by any accepted connection',
  async (t) => {
    const { state, pass } = scene('dial', { cause: 'timeout' }, ABSENT);
    t.strictSame([await pass(25), await pass(15), await pass(260), state.pings], [false, true, true, 30]);
    state.small = { outcome: 'unable' };
    t.ok(await pass(600), 'without pings, nothing shows that it is over');
    state.small = { outcome: 'silent' };
    t.notOk(await pass(10));
    const { pings } = state;
    await pass(600);
    t.equal(state.pings, pings, 'it does nothing at rest');
  },
);

t.test("failures while the member's fence is down do not count", async (t) => {
  const { state, fail, pass } = scene('dial', { cause: 'timeout' }, ABSENT);
  state.isFenceDown = true;
  t.notOk(await pass(120, fail));
  state.isFenceDown = false;
  t.strictSame([await pass(15, fail), await pass(45, fail)], [false, true]);
});

t.test('a member that shows no sign of life is not pinged', async (t) => {
  const { state, fail, pass } = scene('dial', { cause: 'timeout' }, ABSENT);
  state.isSending = false;
  t.strictSame([await pass(600, fail), state.pings], [false, 0]);
});

t.test('one failed push/pull is confirmed if only large pings fail', async (t) => {
  t.ok(await scene('exchange', PUSH_PULL, ANSWERED, STALLED).pass(30));
  t.notOk(await scene('exchange', PUSH_PULL, STALLED).pass(600), "the member ignores all of the fence's pings");
  t.notOk(await scene('exchange', { ...PUSH_PULL, bytes: 100 }, ANSWERED, STALLED).pass(600), 'it was a ping');
  const { state, pass } = scene('exchange', PUSH_PULL, ANSWERED);
  t.strictSame([await pass(600), state.pings], [false, RETRIES_S / 10], 'it has not happened again');
});

t.test('a large ping clears failed push/pulls only after the app has had time to fail again', async (t) => {
  const { state, fail, pass } = scene('exchange', PUSH_PULL, ANSWERED);
  t.ok(await pass(60, fail));
  t.ok(await pass(RETRIES_S - 10));
  state.large = STALLED;
  t.ok(await pass(3_600));
  state.large = ANSWERED;
  t.notOk(await pass(RETRIES_S + 10));
});

t.test('an answered UDP ping clears lost datagrams, unless the app keeps losing them', async (t) => {
  const { state, fail, pass } = scene('lostDatagram', undefined, ANSWERED);
  t.ok(await pass(600, fail));
  state.small = STALLED;
  t.ok(await pass(600));
  state.small = ANSWERED;
  t.notOk(await pass(10));
});

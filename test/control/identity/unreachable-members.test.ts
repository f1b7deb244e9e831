import t from 'tap';
import { UnreachableMembers } from '../../../src/control/identity/unreachable-members.ts';
import type { PingResult } from '../../../src/control/probe/prober.ts';
import type { MemberState } from '../../../src/core/gossip/members.ts';

const START_MS = 1_000_000;
const PEER = { address: '10.0.0.3', port: 7946 };
const ABSENT: PingResult = { outcome: 'silent', because: 'absent' };

/** The app's connection to m-3 has just failed. */
function scene() {
  const member = { ...PEER, name: 'm-3', state: 'alive' as MemberState, incarnation: 1, lastHeardMs: START_MS - 1 };
  const state = {
    nowMs: START_MS,
    isSending: true,
    result: ABSENT as PingResult,
    pings: 0,
    walks: 0,
    isFenceDown: false,
  };
  const watch = new UnreachableMembers({
    clock: { now: () => state.nowMs },
    isFenceDown: async () => state.isFenceDown,
    members() {
      state.walks++;
      return [{ ...member }];
    },
    round: () => ({
      packet: undefined,
      async stream() {
        state.pings++;
        return state.result;
      },
      close() {},
    }),
  });
  const fail = () => watch.recordFailure({ peer: PEER, startedMs: state.nowMs });
  const pass = async (seconds: number, each = () => {}) => {
    for (let s = 0; s < seconds; s += 5) {
      state.nowMs += 5_000;
      if (state.isSending) member.lastHeardMs = state.nowMs;
      each();
      await watch.tick();
    }
    return watch.all().map(({ name }) => name);
  };
  fail();
  return { member, state, watch, fail, pass };
}

t.test('one failed connection to a running member is confirmed by pings, and cleared by one', async (t) => {
  const { state, watch, pass } = scene();
  t.strictSame(await pass(25), []);
  await pass(15);
  t.strictSame(watch.all(), [{ ...PEER, name: 'm-3', sinceMs: START_MS }]);
  state.result = { outcome: 'unable' };
  t.strictSame(await pass(20), ['m-3']);
  state.result = { outcome: 'answered', label: undefined };
  t.strictSame(await pass(10), []);
  const before = [state.pings, state.walks];
  await pass(600);
  t.strictSame([state.pings, state.walks], before, 'it does nothing at rest');
});

t.test("failures while the member's fence is down do not count", async (t) => {
  const { state, fail, pass } = scene();
  state.isFenceDown = true;
  t.strictSame(await pass(120, fail), []);
  state.isFenceDown = false;
  t.strictSame(await pass(15, fail), []);
  t.strictSame(await pass(45, fail), ['m-3']);
});

t.test('a member that has died is neither pinged nor reported, however long gossip calls it alive', async (t) => {
  const { state, fail, pass } = scene();
  state.isSending = false;
  t.strictSame([await pass(600, fail), state.pings], [[], 0]);
});

t.test('a member that stops listening shortly before it exits is not reported', async (t) => {
  const { state, fail, pass } = scene();
  await pass(10, fail);
  state.isSending = false;
  t.strictSame(await pass(300, fail), []);
});

t.test('refutations show that a member is running', async (t) => {
  const { member, state, pass } = scene();
  state.isSending = false;
  t.strictSame(await pass(60, () => member.incarnation++), ['m-3']);
});

t.test('the report ends when the member leaves, stays dead or is replaced', async (t) => {
  for (const [change, seconds] of [
    [{ state: 'left' }, 5],
    [{ name: 'm-4' }, 5],
    [{ state: 'dead' }, 65],
  ] as const) {
    const { member, state, pass } = scene();
    await pass(60);
    state.isSending = false;
    Object.assign(member, change);
    if (seconds > 5) t.strictSame(await pass(seconds - 5), ['m-3']);
    t.strictSame(await pass(5), [], JSON.stringify(change));
  }
});

t.test('a member is pinged every ten seconds, and is reachable if it accepts the connection', async (t) => {
  const { state, pass } = scene();
  t.strictSame([await pass(300), state.pings], [['m-3'], 30]);
  state.result = { outcome: 'silent' };
  t.strictSame(await pass(10), []);
});

t.test("without pings, the app's own failures keep a member reported for three minutes", async (t) => {
  const { state, fail, pass } = scene();
  state.result = { outcome: 'unable' };
  t.strictSame(await pass(200, fail), ['m-3']);
  t.strictSame(await pass(180), ['m-3']);
  t.strictSame(await pass(5), []);
});

import t from 'tap';
import { Pace, REQUEST_ROUNDS, REST_FACTOR, WAITING_MS } from '../../../src/control/fence/pace.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';

const INTERVAL_MS = 10_000;

function stand(nowMs = 0) {
  const state = { nowMs, stage: 'accept' as Stage, members: 1_000, isAwaited: false };
  const pace = new Pace({
    ...{ probeIntervalMs: INTERVAL_MS, settleMs: 30_000, now: () => state.nowMs, stage: () => state.stage },
    ...{ members: () => state.members, isResting: () => true, isStepAwaited: () => state.isAwaited },
  });
  /** The times of the rounds that ask everybody. */
  const fullRounds = (untilMs: number) => {
    const times: number[] = [];
    for (; state.nowMs < untilMs; state.nowMs += INTERVAL_MS)
      if (pace.quota() >= state.members) times.push(state.nowMs);
    return times;
  };
  return { state, pace, fullRounds };
}

t.test('the usual rate is the same at every size and stage, and no answer expires before its turn', async (t) => {
  const { state, pace } = stand();
  for (state.stage of ['observe', 'label', 'enforce'] as const)
    for (state.members of [20, 1_000, 10_000]) {
      t.equal(pace.intervalMs() / pace.quota(), INTERVAL_MS / 2);
      t.equal(pace.intervalMs(), state.members > 1_000 ? 10 * INTERVAL_MS : INTERVAL_MS);
      t.ok(
        pace.responseTtlMs() >
          (state.members / (pace.quota() / 2)) * Math.max(pace.intervalMs(), REST_FACTOR * INTERVAL_MS),
      );
    }
});

t.test('after a request all are asked for a while, unless the step was taken', async (t) => {
  const { state, pace, fullRounds } = stand();
  pace.noteRequest();
  t.equal(fullRounds(3_600_000).length, REQUEST_ROUNDS);
  pace.noteRequest();
  state.stage = 'label';
  t.strictSame(fullRounds(7_200_000), []);
});

t.test('a step that is blocked elsewhere costs a tenth of the rounds, at the same times on all nodes', async (t) => {
  const { period } = WAITING_MS;
  const [early, late] = [0, 370_000].map((startMs) => {
    const { state, fullRounds } = stand(startMs);
    state.isAwaited = true;
    t.equal(fullRounds(startMs + period).length, period / INTERVAL_MS, 'all of them at first');
    // A pod restarts, and for a while the step does not look safe.
    state.isAwaited = false;
    fullRounds(2 * period);
    state.isAwaited = true;
    return fullRounds(12 * period);
  });
  t.equal(early?.length, period / INTERVAL_MS);
  t.strictSame(late, early);
});

t.test('the rounds of a resting fence wait, unless a step needs their answers', async (t) => {
  const { pace } = stand();
  t.strictSame([INTERVAL_MS, REST_FACTOR * INTERVAL_MS].map(pace.canPostponeRound), [true, false]);
  pace.noteRequest();
  t.notOk(pace.canPostponeRound(INTERVAL_MS));
});

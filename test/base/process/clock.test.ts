import t from 'tap';
import { type Clock, every, timeoutSignal, untilMultiple, wallTime, within } from '../../../src/base/process/clock.ts';
import { createFakeClock } from './fake-clock.ts';

t.test('what repeats is called at the same moments, whenever it began, until it is stopped', async (t) => {
  const clock = createFakeClock(100);
  const calls: string[] = [];
  every(clock, 1_000, () => calls.push(`a ${clock.now()}`));
  await clock.pass(600);
  const stop = every(clock, 1_000, () => {
    calls.push(`b ${clock.now()}`);
    stop();
  });
  await clock.pass(2_000);
  t.strictSame(calls, ['a 1000', 'b 1000', 'a 2000']);
});

t.test('an early timer makes no second call, and a late one no burst', async (t) => {
  const callsWith = async (errorMs: number) => {
    const fake = createFakeClock(0);
    const clock: Clock = { ...fake, after: (ms, act) => fake.after(Math.max(1, ms + errorMs), act) };
    const calls: number[] = [];
    every(clock, 1_000, () => calls.push(clock.now()));
    await fake.pass(4_500);
    return calls;
  };
  t.strictSame(await callsWith(-1), [999, 1_999, 2_999, 3_999]);
  t.strictSame(await callsWith(1_200), [2_200, 4_200]);
});

t.test('a timer that fires a little early waits for the multiple after the one that it was set for', async (t) => {
  const waits = [5_000, 5_000.5, 5_400, 5_999.2].map((nowMs) => untilMultiple({ now: () => nowMs }, 1_000));
  t.strictSame(waits, [1_000, 1_000, 600, 1_001]);
});

t.test('a timeout signal aborts after its delay, whatever the wall clock does', async (t) => {
  const clock = createFakeClock();
  const signal = timeoutSignal(clock, 3_000);
  clock.stepWall(3_600_000);
  await clock.pass(2_999);
  t.equal(signal.aborted, false);
  await clock.pass(1);
  t.equal(signal.reason.name, 'TimeoutError');
});

t.test('a converted time follows a correction, but not the jitter between the two clocks', async (t) => {
  const clock = createFakeClock(10_000);
  clock.stepWall(-1);
  t.equal(wallTime(clock, 9_000), 9_000);
  clock.stepWall(60_000);
  t.equal(wallTime(clock, 9_000), 69_000);
  t.equal(wallTime(clock, 0), 0, 'never stays never');
});

t.test('work that takes too long has no result, and work that ends leaves no timer', async (t) => {
  const clock = createFakeClock();
  t.equal(await within(clock, 1_000, Promise.resolve('done')), 'done');
  t.equal(clock.planned(), 0);
  const late = within(clock, 1_000, new Promise(() => {}));
  await clock.pass(1_000);
  t.equal(await late, undefined);
});

import t from 'tap';
import { PODS_GAP_MS } from '../../../../src/inputs/discovery/admission.ts';
import {
  APPLY_MS,
  awaitPods,
  CATCH_UP,
  catchUpWithPods,
  type PodUpdates,
} from '../../../../src/proxy/transparent/thread/catch-up.ts';

const STALL_MS = 60_000;
const NO_UPDATES: PodUpdates = { changedMs: () => Number.NEGATIVE_INFINITY, requests: () => [] };

/** Resolves to the first thing that the engine thread is told. */
async function firstReport(pods: Partial<PodUpdates>) {
  const progress = new Int32Array(new SharedArrayBuffer(4));
  const done = catchUpWithPods(STALL_MS, { ...NO_UPDATES, ...pods }, progress);
  while (progress[0] === CATCH_UP.reading) await new Promise(setImmediate);
  return { first: progress[0], progress, done };
}

t.test('after a stall, the engine thread keeps waiting only if a pod has changed', async (t) => {
  t.equal((await firstReport({})).first, CATCH_UP.done);
  const { first, progress, done } = await firstReport({ changedMs: () => performance.now() });
  t.equal(first, CATCH_UP.updating);
  await done;
  t.equal(progress[0], CATCH_UP.done);
  t.ok(APPLY_MS > PODS_GAP_MS);
});

t.test('or until the API server has confirmed a deletion', async (t) => {
  let respond = () => {};
  const request = new Promise<void>((resolve) => {
    respond = resolve;
  });
  const { progress, done } = await firstReport({ requests: () => [request] });
  await new Promise((resolve) => setTimeout(resolve, 2 * APPLY_MS));
  t.equal(progress[0], CATCH_UP.updating);
  respond();
  await done;
  t.equal(progress[0], CATCH_UP.done);
});

t.test('after a longer stall, a slow main thread gets more time', async (t) => {
  const wait = t.capture(Atomics, 'wait', () => 'not-equal');
  for (const stallMs of [10, 300, 1_500, 60_000]) awaitPods(stallMs, () => {});
  const readLimits = wait().flatMap(({ args: [, , value, limitMs] }) => (value === CATCH_UP.reading ? [limitMs] : []));
  t.strictSame(readLimits, [300, 300, 1_500, 2_000]);
});

t.test('a stall during the wait repeats it once', async (t) => {
  let nowMs = 0;
  t.capture(performance, 'now', () => nowMs);
  const stallsReported = (waitMs: number) => {
    const stalls: number[] = [];
    awaitPods(300, (stallMs, progress) => {
      stalls.push(stallMs);
      nowMs += waitMs;
      progress[0] = CATCH_UP.done;
    });
    return stalls;
  };
  t.strictSame(stallsReported(300), [300]);
  t.strictSame(stallsReported(1_000), [300, 1_300]);
});

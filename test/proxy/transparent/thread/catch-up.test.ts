import t from 'tap';
import { PODS_GAP_MS } from '../../../../src/inputs/discovery/admission.ts';
import {
  APPLY_MS,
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

import t from 'tap';
import { ISOLATED_AFTER_MS, IsolationWatch } from '../../../src/control/identity/isolated-app.ts';

/** Watches an app for as long as it takes to call it alone, after an hour in which `before` held. */
function unmetWith(change: object, before = change) {
  const usual = {
    lastGossipMs: () => 0,
    expected: () => ['a', 'b'],
    readySinceMs: () => 1,
    isIsolatedAt: (one: string) => one === 'b',
  };
  let nowMs = 1_000_000;
  const sources = { now: () => nowMs, ...usual };
  const app = new IsolationWatch(Object.assign(sources, before));
  app.tick();
  nowMs += 3_600_000;
  Object.assign(sources, usual, change);
  app.tick();
  const atOnce = app.unmet();
  nowMs += ISOLATED_AFTER_MS;
  app.tick();
  return [atOnce, app.unmet()];
}

t.test('members have not met if both fences say that their apps are alone', async (t) => {
  t.strictSame(unmetWith({}), [['b'], ['b']]);
  for (const change of [
    { isIsolatedAt: () => false },
    { readySinceMs: () => 0 },
    { lastGossipMs: () => undefined },
    { lastGossipMs: () => Number.MAX_SAFE_INTEGER },
  ])
    t.strictSame(unmetWith(change), [[], []], `${Object.keys(change)}`);
});

t.test('a ring of one that gets a second pod has the full time to meet it', async (t) => {
  t.strictSame(unmetWith({}, { expected: () => [] }), [[], ['b']]);
});

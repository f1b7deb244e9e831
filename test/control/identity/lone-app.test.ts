import t from 'tap';
import { ALONE_AFTER_MS, LoneApp } from '../../../src/control/identity/lone-app.ts';

/** Watches an app for as long as it takes to call it alone, after an hour in which `before` held. */
function unmetWith(change: object, before = change) {
  const usual = {
    heardMs: () => 0,
    expected: () => ['a', 'b'],
    isReady: () => true,
    isAloneAt: (one: string) => one === 'b',
  };
  let nowMs = 1_000_000;
  const sources = { now: () => nowMs, ...usual };
  const app = new LoneApp(Object.assign(sources, before));
  app.look();
  nowMs += 3_600_000;
  Object.assign(sources, usual, change);
  app.look();
  const atOnce = app.unmet();
  nowMs += ALONE_AFTER_MS;
  app.look();
  return [atOnce, app.unmet()];
}

t.test('members have not met if both fences say that their apps are alone', async (t) => {
  t.strictSame(unmetWith({}), [['b'], ['b']]);
  for (const change of [
    { isAloneAt: () => false },
    { isReady: () => false },
    { heardMs: () => undefined },
    { heardMs: () => Number.MAX_SAFE_INTEGER },
  ])
    t.strictSame(unmetWith(change), [[], []], `${Object.keys(change)}`);
});

t.test('a ring of one that gets a second pod has the full time to meet it', async (t) => {
  t.strictSame(unmetWith({}, { expected: () => [] }), [[], ['b']]);
});

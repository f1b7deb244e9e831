import { setImmediate } from 'node:timers/promises';
import t from 'tap';
import { LabelTrials, REFUSED_MS, TRIALS_MAX } from '../../../src/control/identity/app-label.ts';
import { OPEN_JOIN_MS } from '../../../src/core/gossip/open-joins.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

const CONTACT = { address: '10.0.0.2', transport: 'native' } as const;

function scene(label: string) {
  const clock = createFakeClock();
  const app = { label, isStalled: false, asked: [] as string[], learned: [] as string[] };
  const trials = new LabelTrials({
    clock,
    async pingApp(asked) {
      app.asked.push(`${asked}`);
      if (app.isStalled) return 'unknown';
      return `${asked}` === app.label ? 'answered' : 'closed';
    },
    onAnswered: async (learned) => void app.learned.push(`${learned}`),
  });
  return {
    clock,
    app,
    async retryAfter(ms: number) {
      await clock.pass(ms);
      trials.retry();
      await setImmediate();
    },
    suggest: (...labels: string[]) =>
      trials.run(
        labels.map((one) => Buffer.from(one)),
        CONTACT,
      ),
  };
}

t.test('the first label that the app answers to is learned', async (t) => {
  const { app, suggest } = scene('b');
  await Promise.all([suggest('a', 'b', 'c'), suggest('a', 'b', 'c')]);
  t.strictSame([app.asked, app.learned], [['a', 'b'], ['b']]);
});

t.test("another process's label is never learned, and the app is seldom asked about it", async (t) => {
  const { clock, app, suggest } = scene('own');
  await suggest('other');
  await suggest('other');
  t.strictSame([app.asked, app.learned], [['other'], []]);
  app.label = 'other';
  await clock.pass(REFUSED_MS);
  await suggest('other');
  t.strictSame(app.learned, ['other']);
});

t.test('a label that comes while the app is asked about another one gets its turn', async (t) => {
  const { app, suggest } = scene('own');
  void suggest('other');
  await suggest('own');
  t.strictSame([app.asked, app.learned], [['other', 'own'], ['own']]);
});

t.test('only so many labels wait', async (t) => {
  const { app, suggest } = scene('own');
  await Promise.all(Array.from({ length: 3 * TRIALS_MAX }, (_, i) => suggest(`other-${i}`)));
  t.equal(app.asked.length, TRIALS_MAX);
  await suggest('own');
  t.strictSame(app.learned, ['own']);
});

t.test('a trial that the app was too slow for is repeated without another frame', async (t) => {
  const { app, suggest, retryAfter } = scene('own');
  app.isStalled = true;
  await Promise.all([suggest('other'), suggest('own')]);
  app.isStalled = false;
  await retryAfter(REFUSED_MS - 1);
  t.strictSame(app.learned, []);
  await retryAfter(1);
  await retryAfter(REFUSED_MS);
  t.strictSame([app.asked, app.learned], [['other', 'own', 'other', 'own'], ['own']]);
});

t.test('the repetition ends when the failed join is forgotten', async (t) => {
  const { app, suggest, retryAfter } = scene('own');
  app.isStalled = true;
  await suggest('own');
  await retryAfter(OPEN_JOIN_MS);
  await retryAfter(REFUSED_MS);
  t.strictSame(app.asked, ['own', 'own']);
});

t.test('once the app has answered, older suggestions are dropped', async (t) => {
  const { app, suggest, retryAfter } = scene('new');
  app.isStalled = true;
  await suggest('old');
  app.isStalled = false;
  await suggest('new');
  await retryAfter(REFUSED_MS);
  t.strictSame(app.asked, ['old', 'new']);
});

/** Whether fences are ready: the answers are kept, each change is logged once, and a path that hangs delays nobody. */

import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { createReadyChecks, FAILURES_MAX, HUNG_AFTER_TICKS } from '../../../src/modes/run/ready-checks.ts';
import { createFakeClock, settle } from '../../base/process/fake-clock.ts';

type Fences = Parameters<typeof createReadyChecks>[0];

/** A fence of which only notReady is asked. */
function fence(name: string, path: () => Promise<readonly string[]>, app: readonly string[] = []): Fences[number] {
  const notReady = async () => ({ path: await path(), app });
  return { config: { name }, path: { notReady } } as unknown as Fences[number];
}

function recorder() {
  const lines: string[] = [];
  const write = (level: string) => (fields: object, message: string) =>
    void lines.push(`${level} ${(fields as { fence: string }).fence} ${message}`);
  return { lines, log: { info: write('info'), warn: write('warn') } };
}

t.test('changes are logged once', async (t) => {
  let answer: readonly string[] = ['the app is not there'];
  const { lines, log } = recorder();
  const readiness = createReadyChecks([fence('a', async () => answer)], log);
  t.strictSame(readiness.notReady('a'), ['not started yet']);
  await readiness.check(SYSTEM_CLOCK);
  await readiness.check(SYSTEM_CLOCK);
  t.strictSame(readiness.notReady('a'), ['the app is not there']);
  answer = [];
  await readiness.check(SYSTEM_CLOCK);
  await readiness.check(SYSTEM_CLOCK);
  t.strictSame(readiness.notReady('a'), []);
  t.strictSame(lines, ['warn a not ready: the app is not there', 'info a ready']);
});

t.test('after the end nothing is ready', async (t) => {
  const { lines, log } = recorder();
  const readiness = createReadyChecks([fence('a', async () => [])], log);
  readiness.start(SYSTEM_CLOCK);
  await readiness.check(SYSTEM_CLOCK);
  readiness.stop('stopping');
  await readiness.check(SYSTEM_CLOCK);
  t.strictSame(readiness.notReady('a'), ['stopping']);
  t.strictSame(lines, ['info a ready'], 'what is asked afterwards is not logged');
});

t.test('forwarding needs no app, outlasts single misses, and goes on after the end', async (t) => {
  let answer: readonly string[] = [];
  const checks = createReadyChecks([fence('a', async () => answer, ['no app'])], recorder().log);
  const seen = [checks.notForwarding('a').join()];
  for (answer of [['no rules'], [], ['lost'], ['lost'], ['gone'], []]) {
    await checks.check(SYSTEM_CLOCK);
    seen.push(checks.notForwarding('a').join());
  }
  t.strictSame(seen, ['not started yet', 'no rules', '', '', '', 'gone', '']);
  t.strictSame(checks.notReady('a'), ['no app']);
  checks.stop('stopping');
  t.strictSame(checks.notForwarding('a'), []);
});

/** Starts the checks; the result lets so many of their ticks pass. */
function startByHand(readiness: ReturnType<typeof createReadyChecks>): (ticks: number) => Promise<void> {
  const clock = createFakeClock();
  readiness.start(clock);
  return async (ticks) => {
    for (let i = 0; i < ticks; i++) {
      await clock.pass(1_000);
      await settle();
    }
  };
}

t.test('readiness falls after several misses in a row, which do not wait for a long interval', async (t) => {
  let answer: readonly string[] = [];
  const { lines, log } = recorder();
  const readiness = createReadyChecks([fence('a', async () => answer)], log, 10_000);
  for (answer of [[], ['lost'], ['lost'], [], ['gone']]) await readiness.check(SYSTEM_CLOCK);
  t.strictSame(lines, ['info a ready']);
  await startByHand(readiness)(FAILURES_MAX - 1);
  t.strictSame(readiness.notReady('a'), ['gone']);
});

t.test('a fence is checked at the longer interval only while it is ready', async (t) => {
  let [asked, answer] = [0, ['no rules']];
  const path = async () => {
    asked++;
    return answer;
  };
  const pass = startByHand(createReadyChecks([fence('a', path)], recorder().log, 1_000, 5_000));
  await pass(4);
  answer = [];
  await pass(1);
  t.equal(asked, 5);
  await pass(10);
  t.equal(asked, 7);
});

t.test('a path that is slow stays ready; one that fails or hangs does not, and holds up no other', async (t) => {
  const answers: ((reasons: readonly string[]) => void)[] = [];
  let asked = 0;
  const failing = fence('a', () => Promise.reject(new Error(`EMFILE ${++asked}`)));
  const slow = fence('b', () => new Promise((resolve) => answers.push(resolve)));
  const readiness = createReadyChecks([failing, slow], recorder().log);
  const pass = startByHand(readiness);
  await pass(2);
  t.strictSame(readiness.notReady('a'), ['cannot determine readiness: EMFILE 2']);
  t.strictSame(readiness.notReady('b'), ['not started yet']);
  answers.pop()?.([]);
  await settle();
  await pass(HUNG_AFTER_TICKS);
  t.strictSame(readiness.notReady('b'), []);
  await pass(1);
  t.strictSame(readiness.notReady('b'), ['the data path is not responding']);
  t.equal(answers.length, 1, 'checks do not pile up');
  answers.pop()?.([]);
  await settle();
  t.strictSame(readiness.notReady('b'), [], 'a late answer counts');
});

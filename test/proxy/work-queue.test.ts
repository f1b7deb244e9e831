/** The order in which one thread works on large messages. */
import t from 'tap';
import { SLICE_BYTES, type Work } from '../../src/core/protocol/work.ts';
import { createTimerQueue } from '../../src/proxy/timers.ts';
import { WorkSequence } from '../../src/proxy/work-queue.ts';

/** Appends `name` to `slices` for each of its `count` slices. */
function* workOf(name: string, count: number, slices: string[]): Work {
  for (let i = 1; i <= count; i++) {
    slices.push(name);
    if (i < count) yield SLICE_BYTES;
  }
}

function createThread() {
  const timers = createTimerQueue(() => 0);
  const slices: string[] = [];
  const finished: string[] = [];
  return {
    timers,
    finished,
    add(name: string, count: number, sequence = new WorkSequence(timers)) {
      sequence.add(workOf(name, count, slices), () => finished.push(name));
      return sequence;
    },
    /** Runs turns of the event loop, and returns the slices that were done in them. */
    run(turns: number): string {
      slices.length = 0;
      for (let i = 0; i < turns; i++) timers.run(0);
      return slices.join('');
    },
  };
}

t.test('an ordinary message is finished at once, and sets no timer', async (t) => {
  const { add, finished, timers } = createThread();
  t.strictSame([add('a', 1).isBusy(), finished, timers.nextMs()], [false, ['a'], undefined]);
});

t.test('small messages take turns, one slice in each turn of the event loop', async (t) => {
  const { add, run, finished, timers } = createThread();
  add('a', 4);
  add('b', 3);
  t.strictSame([run(1), run(10), finished, timers.nextMs()], ['a', 'baba', ['b', 'a'], undefined]);
});

t.test('large and small messages do not hold each other up', async (t) => {
  const { add, run } = createThread();
  add('L', 100);
  run(20);
  add('a', 4);
  t.equal(run(4), 'aLaLaLL');
});

t.test('only one large message at a time makes progress', async (t) => {
  const { add, run, finished } = createThread();
  add('A', 60);
  add('B', 30);
  run(40);
  t.equal(run(5), 'AAAAA');
  run(100);
  t.strictSame(finished, ['A', 'B']);
});

t.test("one stream's messages finish in order, whatever their size", async (t) => {
  const { add, run, finished } = createThread();
  add('b', 1, add('a', 3));
  t.strictSame([run(5), finished], ['aab', ['a', 'b']]);
});

t.test("a closed stream's work is discarded, and the next large message takes its place", async (t) => {
  const { add, run, finished } = createThread();
  const closed = add('A', 100);
  add('B', 30);
  run(40);
  closed.cancel();
  t.strictSame([closed.isBusy(), run(2)], [false, 'BB']);
  run(200);
  t.strictSame(finished, ['B']);
});

t.test('work that closes its own stream delivers no result', async (t) => {
  const sequence = new WorkSequence(createThread().timers);
  const closing = { next: () => ({ done: true, value: sequence.cancel() }) } as Work;
  const results: unknown[] = [];
  sequence.add(closing, (result) => results.push(result));
  t.strictSame(results, []);
});

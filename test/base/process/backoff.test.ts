import t from 'tap';
import { Backoff } from '../../../src/base/process/backoff.ts';

t.test('the delay doubles up to its maximum, and starts again after a reset', async (t) => {
  const backoff = new Backoff(100, 500);
  t.strictSame(
    Array.from({ length: 5 }, () => backoff.next()),
    [100, 200, 400, 500, 500],
  );
  backoff.reset();
  t.equal(backoff.next(), 100);
});

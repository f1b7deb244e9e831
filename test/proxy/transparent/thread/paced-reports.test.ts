import t from 'tap';
import { createTimerQueue } from '../../../../src/proxy/timers.ts';
import { AT_ONCE, PERIOD_MS, paceReports } from '../../../../src/proxy/transparent/thread/paced-reports.ts';

const upTo = (count: number) => Array.from({ length: count }, (_, i) => i);

t.test('a few leave at once, and the others in their order when the period ends', async (t) => {
  const timers = createTimerQueue(() => 0);
  const sent: number[] = [];
  const reports = paceReports<number>(timers, (report) => sent.push(report));
  for (const report of upTo(50)) reports.add(report);
  timers.run(PERIOD_MS - 1);
  t.strictSame(sent, upTo(AT_ONCE));
  timers.run(PERIOD_MS);
  t.strictSame(sent, upTo(50));
  for (const report of upTo(60).slice(50)) reports.add(report);
  t.strictSame(sent, upTo(50 + AT_ONCE), 'the next period begins anew');
  reports.flush();
  t.strictSame(sent, upTo(60), 'a fence that closes loses none');
  t.equal(timers.nextMs(), undefined);
});

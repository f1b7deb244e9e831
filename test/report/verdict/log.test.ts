/** How often findings are checked and logged. */
import t, { type Test } from 'tap';
import type { Finding } from '../../../src/report/findings/finding.ts';
import { FINDING_LOG_MS, logFindings } from '../../../src/report/verdict/log.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { processOf } from '../admin/helpers.ts';

/** The process has one ring, whose report never has anything to say, and the given findings of its own. */
function startLog(t: Test, findings: Finding[] = []) {
  const clock = createFakeClock(100 * FINDING_LOG_MS.poll);
  const world = { cutOffs: [] as unknown[], polls: 0, report: Promise.resolve(undefined), lines: [] as string[] };
  const report = () => {
    world.polls++;
    return world.report;
  };
  const ring = { id: 'tempo', fences: [{ adoption: { cutOffs: () => world.cutOffs } }], report };
  const sources = { ...processOf(), rings: { list: () => [ring] }, fileProblems: () => findings };
  const record = (_: object, text: string) => void world.lines.push(`${clock.now() / 1_000 - 3_000} s: ${text}`);
  t.teardown(
    logFindings(sources as unknown as Parameters<typeof logFindings>[0], { info: record, warn: record }, clock),
  );
  return { clock, world };
}

t.test('a lasting problem is logged again every ten minutes, and a warning only once', async (t) => {
  const { clock, world } = startLog(t, [
    { code: 'a', level: 'problem', text: 'problem' },
    { code: 'b', level: 'warning', text: 'warning' },
  ]);
  await clock.pass(FINDING_LOG_MS.poll + FINDING_LOG_MS.repeat);
  t.strictSame(world.lines, ['30 s: problem', '30 s: warning', '630 s: problem']);
});

t.test("a new cut-off is checked at once, but the process's own findings wait until it has started", async (t) => {
  const { clock, world } = startLog(t, [{ code: 'a', level: 'problem', text: 'problem' }]);
  await clock.pass(10_000);
  t.equal(world.polls, 0);
  world.cutOffs = ['a member'];
  await clock.pass(15_000);
  t.strictSame([world.polls, world.lines], [1, []]);
});

t.test('a slow check is not overtaken by the next one', async (t) => {
  const { clock, world } = startLog(t);
  world.report = new Promise(() => {});
  await clock.pass(3 * FINDING_LOG_MS.poll);
  t.equal(world.polls, 1);
});

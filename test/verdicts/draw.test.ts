import t from 'tap';
import { APPS, DEPLOYMENTS, drawCases, EVENTS, printCase, readCases } from './draw.ts';

t.test('a seed gives one list of cases, which a longer list continues', async (t) => {
  const cases = drawCases('monday', 20);
  t.strictSame(drawCases('monday', 40).slice(0, 20), cases);
  t.strictNotSame(drawCases('tuesday', 20), cases);
});

t.test('a long list has every choice of every axis, and is read back as it was printed', async (t) => {
  const cases = drawCases('year', 1_000);
  const drawn = new Set(cases.flatMap((one) => printCase(one).split(' ')));
  const words = Object.values(EVENTS).flatMap(({ words }) => words.flat());
  const missing = [...APPS, ...DEPLOYMENTS, ...Object.keys(EVENTS), ...words].filter((word) => !drawn.has(word));
  t.strictSame(missing, []);
  t.strictSame(readCases(cases.map(printCase).join('; ')), cases);
});

t.test('a case that cannot be run is refused with the reason', async (t) => {
  t.throws(() => readCases(''), /"" does not fit "serf\|dskit\|alertmanager\|consul host\|/);
  t.throws(() => readCases('serf host dns enforce pause'), /does not fit ".* 3s\|8s"/);
  t.throws(() => readCases('serf host dns enforce rollout twice'), /does not fit/);
  t.throws(() => readCases('serf host cidr enforce lose-source drop at-rest'), /a CIDR has no source to lose/);
});

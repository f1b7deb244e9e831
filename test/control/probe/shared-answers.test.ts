import t from 'tap';
import { createSharedAnswers } from '../../../src/control/probe/shared-answers.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

t.test('fences of one ring ask once', async (t) => {
  const clock = createFakeClock();
  const [ofRed, ofBlue] = [createSharedAnswers(clock, () => true), createSharedAnswers(clock, () => true)];
  let asked = 0;
  const ask = async () => ++asked;
  const [red, alsoRed, blue] = [ofRed, ofRed, ofBlue].map((answers) => answers.recent('native', () => 8_000));
  if (!red || !alsoRed || !blue) throw new Error('three fences');
  t.strictSame(await Promise.all([red('a', ask), alsoRed('a', ask)]), [1, 1], 'also while the answer is under way');
  t.strictSame([await blue('a', ask), await red('b', ask)], [2, 3], 'another ring, another question');
  await clock.pass(7_999);
  t.equal(await alsoRed('a', ask), 1);
  await clock.pass(1);
  t.equal(await alsoRed('a', ask), 4);
  t.equal(await ofRed.recent('dskit', () => 8_000)('a', ask), 5, 'a fence that asks in another manner asks for itself');
});

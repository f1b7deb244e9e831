/** A fence whose ring has a goal. */
import t from 'tap';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { against, machineAt, stepTo, wish } from './stages.ts';

const LONG_MS = 200_000;

t.test('it walks there by safe steps, but only while no gateway leads', async (t) => {
  const ring = { goal: 'label' as Stage, isLed: true };
  const { machine, clock, applied, steps } = machineAt('observe', {
    goal: () => ring.goal,
    hasLeader: () => ring.isLed,
  });
  machine.start();
  const after = async (change: Partial<typeof ring>) => {
    Object.assign(ring, change);
    await clock.pass(LONG_MS);
    return applied.splice(0);
  };
  t.strictSame(await after({}), []);
  t.strictSame(await after({ isLed: false }), ['accept', 'label']);
  t.strictSame(await after({ goal: 'observe', isLed: true }), []);
  steps.set('observe', stepTo('observe', 'unsafe', against('two', 'its fence is at label')));
  t.strictSame(await after({ isLed: false }), ['accept']);
  steps.clear();
  t.strictSame(await after({}), ['observe']);

  await machine.request(wish('label', { force: true }));
  t.strictSame(await after({}), ['label'], 'a step up by hand stands');
  t.strictSame(await after({ goal: 'accept' }), ['accept'], 'until the goal changes');
  await machine.request(wish('observe'));
  t.strictSame(await after({ goal: 'enforce' }), ['observe'], 'a step down by hand stands beyond that');
});

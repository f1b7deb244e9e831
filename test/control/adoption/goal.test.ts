/** A fence whose ring has a goal. */
import t from 'tap';
import { AUTO_CHECK_INTERVAL_MS } from '../../../src/control/adoption/auto.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { matches } from '../../matches.ts';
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

t.test('a fence says what it waits for on its way to the target stage', async (t) => {
  const ring = { goal: 'observe' as Stage | undefined, isLed: false };
  const { machine, clock } = machineAt('enforce', { goal: () => ring.goal, hasLeader: () => ring.isLed });
  machine.start();
  t.equal(machine.waitsFor(), undefined);
  await machine.request(wish('label', { origin: 'ring' }));
  await clock.pass(AUTO_CHECK_INTERVAL_MS);
  matches(t, machine.waitsFor(), /^accept: safe; the fence lowers its stage .* 38 s$/);
  await machine.request(wish('accept', { origin: 'ring' }));
  matches(t, machine.waitsFor(), /^observe: the stage has just changed/);
  await clock.pass(AUTO_CHECK_INTERVAL_MS);
  ring.goal = undefined;
  t.equal(machine.waitsFor(), undefined);
  Object.assign(ring, { goal: 'observe', isLed: true });
  await clock.pass(AUTO_CHECK_INTERVAL_MS);
  t.equal(machine.waitsFor(), undefined, 'the leader lowers the stage');
});

t.test('the wait for a safe change starts again after an interruption', async (t) => {
  const pod = { isUnused: false };
  for (const interruption of ['a reload', 'an idle app', 'a restart of the checks'] as const) {
    const { machine, clock, applied } = machineAt('observe', { auto: true, isUnused: () => pod.isUnused });
    machine.start();
    await clock.pass(30_000);
    if (interruption === 'a reload') machine.setAuto(true);
    if (interruption === 'an idle app') pod.isUnused = true;
    if (interruption === 'a restart of the checks') machine.stop();
    await clock.pass(interruption === 'a restart of the checks' ? 60_000 : AUTO_CHECK_INTERVAL_MS);
    pod.isUnused = false;
    machine.start();
    await clock.pass(30_000);
    t.strictSame(applied, [], interruption);
    await clock.pass(10_000);
    t.strictSame(applied, ['accept']);
  }
});

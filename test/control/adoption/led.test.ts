/** A fence whose ring has an elected gateway. */
import t from 'tap';
import { matches } from '../../matches.ts';
import { machineAt, stepTo, wish } from './stages.ts';

const decided = (stage: Parameters<typeof wish>[0]) => wish(stage, { origin: 'ring' });

t.test('auto waits for the leader, and goes on alone without one', async (t) => {
  let isLed = true;
  const { clock, machine, applied } = machineAt('observe', { auto: true, hasLeader: () => isLed });
  machine.start();
  await clock.pass(600_000);
  t.strictSame(applied, []);
  matches(t, machine.waitsFor(), /^accept: safe here; the whole ring advances/);
  isLed = false;
  await clock.pass(45_000);
  t.strictSame(applied, ['accept']);
});

t.test("the leader's step is not judged again, unless an operator has opened the fence", async (t) => {
  const { machine, applied, steps } = machineAt('observe', { starting: true });
  steps.set('label', stepTo('label', 'unknown'));
  for (const stage of ['accept', 'label'] as const) await machine.request(decided(stage));
  await machine.request(wish('observe', { force: true }));
  matches(t, await machine.request(decided('accept')), { ok: false, why: /must be advanced manually/ });
  t.strictSame(applied, ['accept', 'label', 'observe']);
});

t.test('a hold that the configuration has ended does not come back', async (t) => {
  const { machine } = machineAt('accept');
  await machine.request(wish('observe', { force: true }));
  await machine.request(wish('accept', { origin: 'config' }));
  t.equal(machine.isManuallyLowered(), false);
});

import t from 'tap';
import { PendingStage } from '../../../src/control/fence/reconfigure.ts';
import { machineAt, wish } from '../adoption/stages.ts';
import { configOf } from './config-kit.ts';

t.test('a configured stage does not undo a later step down, but a newly configured one does', async (t) => {
  const { machine } = machineAt('observe');
  const pending = new PendingStage();
  const requested = (stage?: string) => pending.requestFor(configOf({ stage }), configOf(), machine)?.stage;
  t.equal(requested('accept'), 'accept');
  t.equal(requested('accept'), 'accept', 'after a refusal');
  await machine.request(wish('observe', { force: true }));
  t.equal(requested('accept'), undefined);
  t.equal(requested(), undefined);
  t.equal(requested('accept'), 'accept');
});

/** The removal of foreign members claims no success that it has not had, and ends with the fence. */
import t from 'tap';
import { CERTAIN_AFTER_MS, createForeignRemoval } from '../../../../src/control/identity/repair/foreign-removal.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { row } from '../../../core/gossip/frames.ts';

const SIGHTING = { address: '10.0.0.3', transport: 'native', atMs: 1 } as const;

/** The app takes a second to list one foreign member, and fails any request to remove it. */
function startRemoval() {
  const clock = createFakeClock();
  const events: string[] = [];
  const removal = createForeignRemoval({
    clock,
    sighting: () => SIGHTING,
    isOtherPod: () => true,
    async toApp(_, rows) {
      events.push(rows.length > 0 ? 'remove' : 'read');
      await new Promise<void>((resolve) => clock.after(1_000, resolve));
      return rows.length > 0 ? { outcome: 'failed' } : { outcome: 'table', rows: [row('loki-0')] };
    },
    onFound() {},
    onRemoved: () => void events.push('removed'),
  });
  removal.start();
  return { clock, events, removal };
}

t.test('a removal that the app has not answered is not reported', async (t) => {
  const { clock, events } = startRemoval();
  await clock.pass(CERTAIN_AFTER_MS + 5_000);
  t.strictSame(events, ['read', 'read', 'remove']);
});

t.test('a fence that stops during a read removes nobody', async (t) => {
  const { clock, events, removal } = startRemoval();
  await clock.pass(CERTAIN_AFTER_MS + 1_500);
  removal.stop();
  await clock.pass(5 * CERTAIN_AFTER_MS);
  t.strictSame(events, ['read', 'read']);
});

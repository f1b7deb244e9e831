/** The times in the admin API after NTP has corrected the machine's time. */
import t from 'tap';
import { route } from '../../../src/report/admin/routes.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { overviewAt } from '../findings/scenes.ts';
import { processOf, request } from './helpers.ts';
import { fedFence } from './overview/fed-fence.ts';

const STEP_MS = 3_600_000;
const PATHS = ['status', 'members', 'adoption', 'peers', 'rejections'];

function timesIn(text: string): number[] {
  // The mock fence gives 0 as the time of its last stage change.
  return Array.from(text.matchAll(/\d{4}-\d\d-\d\dT[\d:.]+Z/g), ([time]) => Date.parse(time)).filter((ms) => ms > 0);
}

t.test('every time moves with the wall clock', async (t) => {
  const clock = createFakeClock();
  const fence = { ...fedFence(), env: { clock } };
  fence.merge('dev-0', '10.9.0.1');
  fence.knock({});
  const state = processOf(fence);
  const readTimes = async (): Promise<number[]> => {
    const answers = await Promise.all(PATHS.map((path) => route(state, request(`/api/v1/${path}`), '')));
    return timesIn(answers.map(({ body }) => body).join() + JSON.stringify(await overviewAt(state)));
  };
  const before = await readTimes();
  t.ok(before.length > 30, `${before.length} times`);
  clock.stepWall(STEP_MS);
  t.strictSame(
    await readTimes(),
    before.map((ms) => ms + STEP_MS),
  );
});

import t from 'tap';
import { CHECK_VALID_MS, createReadyWatch } from '../../../src/control/fence/ready-watch.ts';

async function watch() {
  const world = { nowMs: 1_000_000, app: [] as string[], away: { count: 0, endMs: 0, ms: 0, passed: 0, dropped: 0 } };
  const path = { notReady: async () => ({ path: [], app: world.app }), absences: () => world.away };
  const ready = createReadyWatch(path, () => world.nowMs);
  const lookAfter = async (ms: number) => {
    world.nowMs += ms;
    await ready.poll(true);
    return ready.sinceMs();
  };
  return { world, ready, lookAfter, startMs: await lookAfter(0) };
}

t.test('silence counts from the first of an unbroken row of good answers', async (t) => {
  const { world, lookAfter, startMs } = await watch();
  t.equal(startMs, world.nowMs);
  t.equal(await lookAfter(3_000), startMs);
  world.app = ['the app does not listen'];
  t.equal(await lookAfter(3_000), 0);
  world.app = [];
  t.equal(await lookAfter(3_000), world.nowMs);
});

t.test('it does not count while the kernel passes gossip for a fence that is short of CPU', async (t) => {
  const { world, lookAfter, startMs } = await watch();
  world.away = { count: 1, endMs: startMs + 2_000, ms: 2_000, passed: 0, dropped: 0 };
  t.equal(await lookAfter(3_000), startMs, 'an absence in which nothing passed hides nothing');
  world.away = { ...world.away, passed: 1 };
  t.equal(await lookAfter(3_000), startMs + 2_000);
});

t.test('nor while the process is frozen', async (t) => {
  const { world, ready, lookAfter } = await watch();
  world.nowMs += CHECK_VALID_MS + 1;
  t.equal(ready.sinceMs(), 0);
  t.equal(await lookAfter(0), world.nowMs);
});

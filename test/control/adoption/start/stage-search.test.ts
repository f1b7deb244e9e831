/** The search may last for the life of a fence, so its rate must not depend on the size of the ring. */
import t from 'tap';
import { FULL_ROUNDS_MS, ROUND_INTERVAL_MS, StageSearch } from '../../../../src/control/adoption/start/stage-search.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';

const MINUTE_MS = 60_000;

/** Starts a search in a ring whose 200 members all keep gossiping with the app. */
function searchInLargeRing() {
  const clock = createFakeClock();
  const members = Array.from({ length: 200 }, (_, i) => `10.0.0.${i + 1}`);
  const state = { isNeeded: true, isUrgent: true };
  let queries = 0;
  new StageSearch({
    clock,
    isPaused: () => false,
    isNeeded: () => state.isNeeded,
    isUrgent: () => state.isUrgent,
    listed: () => members,
    earlier: () => [],
    contacted: () => members.map((address) => ({ address, lastMs: clock.now(), sendsLabel: false })),
    members: () => members,
    mayQuery: () => true,
    async query(addresses) {
      queries += addresses.length;
    },
  }).start();
  const queriesDuring = async (ms: number) => {
    queries = 0;
    await clock.pass(ms);
    return queries;
  };
  return { state, queriesDuring };
}

t.test('a long search queries one member per round', async (t) => {
  const { queriesDuring } = searchInLargeRing();
  await queriesDuring(FULL_ROUNDS_MS);
  t.equal(await queriesDuring(MINUTE_MS), MINUTE_MS / ROUND_INTERVAL_MS);
});

for (const key of ['isUrgent', 'isNeeded'] as const) {
  t.test(`no member is queried once ${key} is false`, async (t) => {
    const { state, queriesDuring } = searchInLargeRing();
    t.ok((await queriesDuring(ROUND_INTERVAL_MS)) > 0);
    state[key] = false;
    t.equal(await queriesDuring(MINUTE_MS), 0);
  });
}

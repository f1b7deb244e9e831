import t from 'tap';
import { queryUnlistedPeers } from '../../../src/control/identity/unlisted-pods.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';

t.test('many unlisted peers are queried in turns', async (t) => {
  const clock = createFakeClock();
  const addresses = Array.from({ length: 20 }, (_, i) => `10.0.0.${i}`);
  const queried: string[] = [];
  t.teardown(queryUnlistedPeers({ clock, candidates: () => addresses, query: async (one) => queried.push(one) }));
  await clock.pass(15_000);
  t.strictSame(queried, [...addresses, ...addresses.slice(0, 16)]);
});

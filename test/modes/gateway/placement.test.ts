import t from 'tap';
import { isPlacedHere } from '../../../src/modes/gateway/placement.ts';

t.test("a gateway confirms a pod's address only while it is in use and was given to no other pod", async (t) => {
  const confirms = (owners: readonly string[], isInUse: boolean) =>
    isPlacedHere(
      { namespace: 'logs', name: 'loki-0', address: '10.0.0.1' },
      { ownersOf: async ({ uid }) => owners.map((owner) => (owner === 'loki-0' ? uid : owner)) },
      { find: () => (isInUse ? 'netns' : undefined) },
    );
  t.equal(await confirms(['loki-0'], true), true);
  t.equal(await confirms(['loki-0'], false), false, 'a record from before a power cut');
  t.equal(await confirms(['loki-0', 'tempo-0'], true), false, 'the address was given out again');
  t.equal(await confirms(['tempo-0'], true), false);
  t.equal(await confirms([], true), false, 'the node keeps no records');
});

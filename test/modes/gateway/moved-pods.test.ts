/** How long a gateway prefers a pod's observed address to the one that the API server reported. */
import t from 'tap';
import { MovedPods } from '../../../src/modes/gateway/moved-pods.ts';

const IN_SLICE = { namespace: 'traces', name: 'ingester-0', addresses: ['10.0.0.1'] };
const POD = { ...IN_SLICE, uid: 'first' };

function afterMove() {
  const moved = new MovedPods({ readPods: async () => [] }, { find: () => undefined });
  moved.record(POD, ['10.0.0.2']);
  return moved;
}

t.test('a move lasts until the pod list and the EndpointSlices have the new address', async (t) => {
  const moved = afterMove();
  const updated = { ...POD, addresses: ['10.0.0.2'] };
  moved.dropOutdated([updated, IN_SLICE]);
  t.strictSame(moved.addressesOf(IN_SLICE), ['10.0.0.2']);
  moved.dropOutdated([updated, { ...IN_SLICE, addresses: ['10.0.0.2'] }]);
  t.ok(moved.isEmpty);
});

t.test('a move does not apply to a new pod with the same name and the old address', async (t) => {
  const moved = afterMove();
  const replacement = { ...POD, uid: 'second' };
  t.strictSame(moved.addressesOf(replacement), ['10.0.0.1']);
  moved.dropOutdated([replacement, IN_SLICE]);
  t.strictSame(moved.addressesOf(IN_SLICE), ['10.0.0.1']);
});

t.test('a move also applies to the EndpointSlices, and a known address is no move', async (t) => {
  const moved = afterMove();
  const other = { uid: 'b', service: 'traces/b', pods: [{ ...IN_SLICE, name: 'other' }] };
  const slices = moved.updateSlices([{ uid: 'a', service: 'traces/a', pods: [IN_SLICE] }, other]);
  t.strictSame(
    slices.map(({ pods }) => pods[0]?.addresses),
    [['10.0.0.2'], ['10.0.0.1']],
  );
  t.strictSame([moved.record(POD, []), moved.record(POD, ['10.0.0.2'])], [false, false]);
});

t.test(
  "the CNI results of the pod's own namespace show a move, which also applies once its UID is known",
  async (t) => {
    const results = [
      { ...POD, addresses: ['10.0.0.2'] },
      { ...POD, namespace: 'other', addresses: ['10.0.0.3'] },
    ];
    let reads = 0;
    const readPods = async () => {
      reads++;
      return results;
    };
    const moved = new MovedPods({ readPods }, { find: () => '/run/netns/a' });
    t.strictSame(await Promise.all([[], [IN_SLICE], [IN_SLICE]].map((pods) => moved.checkLocalPods(pods))), [
      false,
      true,
      false,
    ]);
    t.strictSame([moved.addressesOf(POD), reads], [['10.0.0.2'], 1]);
    results[0] = { ...POD, addresses: ['10.0.0.4'] };
    t.ok(await moved.checkLocalPods([IN_SLICE]), 'it has moved again');
  },
);

t.test('a pod that moves back to its listed address has not moved', async (t) => {
  const moved = afterMove();
  t.equal(moved.record(POD, POD.addresses), true);
  t.strictSame([moved.addressesOf(POD), moved.isEmpty], [POD.addresses, true]);
});

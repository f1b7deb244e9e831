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

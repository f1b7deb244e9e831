import t from 'tap';
import { DELETED_PODS_MAX, DeletedPods } from '../../../src/modes/gateway/deleted-pods.ts';
import { setUp } from './mock-gateway.ts';
import { podOf, tempoPod } from './pods.ts';

const member = (uid: string) => ({ ...podOf(tempoPod()), uid, name: uid, node: 'node-2' });

t.test('a pod counts as deleted only while the API server does not list it', async (t) => {
  const { after, world, gateway } = setUp(t);
  const deletedAfter = async (pods: typeof world.pods) => {
    await after(() => {
      world.pods = pods;
    });
    return ['a', 'b', 'c', 'unknown'].filter(gateway.wasDeleted);
  };
  t.strictSame(await deletedAfter([member('a'), member('b'), member('c')]), []);
  const deselected = { ...member('c'), labels: {} };
  t.strictSame(await deletedAfter([{ ...member('b'), ready: true }, deselected]), ['a']);
  t.strictSame(
    gateway.members().map(({ pod }) => pod.uid),
    ['b'],
  );
  t.strictSame(await deletedAfter([member('a')]), ['b'], 'a pod returns to the watch if its labels are restored');
});

t.test('the oldest deleted pod is forgotten first', async (t) => {
  const deleted = new DeletedPods();
  const removed = Array.from({ length: DELETED_PODS_MAX + 1 }, (_, i) => ({ pod: { uid: `${i}` } }));
  deleted.update({ added: [], removed }, []);
  t.strictSame([deleted.has('0'), deleted.has('1'), deleted.has(`${DELETED_PODS_MAX}`)], [false, true, true]);
});

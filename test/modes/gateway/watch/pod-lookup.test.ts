/** What a gateway knows about the pod at an address, and about the addresses that a pod had before. */
import t from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { createPodHistory } from '../../../../src/modes/gateway/watch/pod-history.ts';
import { createPodIndex } from '../../../../src/modes/gateway/watch/pod-index.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { lokiPod, podOf, tempoPod } from '../pods.ts';
import { takingLists } from '../whole-lists.ts';

const NAME = { namespace: 'default', name: 'a' };
const row = (addresses: string[], change: Partial<Pod> = {}, object = tempoPod()) => ({
  pod: { ...podOf(object), ...NAME, addresses, ...change },
  rings: [{ cluster: 'tempo' }],
});

t.test('a pod keeps its address until it gets another, which makes the first one previous', async (t) => {
  const clock = createFakeClock(0);
  const history = takingLists(createPodHistory(clock));
  const after = async (...rows: ReturnType<typeof row>[]) => {
    await clock.pass(1);
    history.take(rows, []);
    return history.directory.get(NAME);
  };
  const first = { address: '10.0.0.1', isPrevious: false, sinceMs: 1 };
  matches(t, await after(row(['10.0.0.1'])), { listing: 'placed', node: 'node-1', addresses: [first] });
  t.strictSame(history.previous(), []);
  matches(t, await after(row([], { node: undefined })), { listing: 'pending', node: undefined, addresses: [first] });
  const moved = [
    { address: '10.0.0.2', isPrevious: false, sinceMs: 3 },
    { ...first, isPrevious: true },
  ];
  matches(t, await after(row(['10.0.0.2'])), { addresses: moved });
  t.strictSame(history.previous(), [{ ...NAME, addresses: ['10.0.0.1'] }]);
  matches(t, await after(), { listing: 'unlisted' });
  t.strictSame(history.previous(), [{ ...NAME, addresses: ['10.0.0.2'] }]);
  matches(t, (await after(row(['10.0.0.2'])))?.addresses[0], { sinceMs: 5 }, 'a new pod of that name starts anew');
});

t.test('a pod that leaves its EndpointSlices keeps its Services', async (t) => {
  const history = takingLists(createPodHistory(createFakeClock()));
  const selected = row(['10.0.0.1']);
  history.restore([selected.pod]);
  matches(t, history.directory.get(NAME), { isSelected: false, listing: 'unlisted' });
  const slices = ['b', 'a'].map((service) => ({ uid: service, service, pods: [selected.pod] }));
  history.take([], slices);
  matches(t, history.directory.get(NAME), { services: ['a', 'b'], node: 'node-1' });
  history.take([selected], []);
  matches(t, history.directory.get(NAME), { services: ['a', 'b'], isSelected: true });
});

t.test("a peer's pod is described by its workload, its rings and its node's health", async (t) => {
  const index = createPodIndex({ warn() {} }, createFakeClock());
  const bare = { ...row(['10.0.0.2'], { name: 'b', labels: {} }), rings: undefined };
  index.update({ added: [row(['10.0.0.1'], { isNodeSilent: true }), bare], removed: [] });
  matches(t, index.podAt('10.0.0.1'), { workload: 'default/tempo/tempo', rings: ['tempo'], isNodeSilent: true });
  t.strictSame(index.podAt('10.0.0.2'), { name: 'b', namespace: 'default', rings: [] });
});

t.test('a ring is in doubt only while pods of two apps have addresses in it', async (t) => {
  const index = createPodIndex({ warn() {} }, createFakeClock());
  const loki = row(['10.0.0.2'], { name: 'b' }, lokiPod());
  index.update({ added: [row(['10.0.0.1']), row([], { name: 'c' }, lokiPod())], removed: [] });
  t.equal(index.doubts().size, 0);
  index.update({ added: [loki], removed: [] });
  matches(t, index.doubts().get('tempo'), /\(loki, tempo\)/);
  index.update({ added: [], removed: [loki] });
  t.equal(index.doubts().size, 0);
});

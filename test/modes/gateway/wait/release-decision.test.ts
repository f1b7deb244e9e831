/** Which pods may wait for a fence, and which of them a gateway must not release. */
import t from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { isMemberByLabels, siblingAppOf, waitObstacleOf } from '../../../../src/modes/gateway/wait/may-wait.ts';
import { decideReleases, type ReleaseFacts } from '../../../../src/modes/gateway/wait/release-decision.ts';
import { alertmanagerPod, podOf, tempoPod } from '../pods.ts';

const CORTEX = { 'app.kubernetes.io/name': 'cortex', 'app.kubernetes.io/instance': 'a' };
const MEMBER = { ...CORTEX, 'app.kubernetes.io/part-of': 'memberlist' };

function waiting(name: string, change: Partial<Pod> = {}): Pod {
  const wait = { awaitsFence: true, fenceWait: { state: 'waiting' } } as const;
  return { ...podOf(tempoPod({ name })), labels: CORTEX, ...wait, ...change };
}

function released(change: Partial<ReleaseFacts>): string[] {
  return decideReleases({
    node: 'node-1',
    namespace: 'ringfence',
    isRetired: false,
    settings: { namespaces: [] },
    snapshot: { pods: [] },
    isClusterCurrent: true,
    progress: [],
    nodePods: [],
    ...change,
  }).map(({ pod }) => pod.name);
}

t.test('only a pod that is still waiting in its own network namespace is released', async (t) => {
  const { fenceWait, ...started } = waiting('started');
  const { awaitsFence, ...withoutContainer } = waiting('without the container');
  const nodePods = [
    waiting('a'),
    started,
    withoutContainer,
    waiting('finished', { finished: true }),
    waiting('leaving', { leaving: true }),
    waiting('on the host', { hostNetwork: true }),
  ];
  const progress = nodePods.map((pod) => ({ pod, state: 'none' as const, file: undefined, why: '' }));
  t.strictSame(released({ nodePods }), ['a']);
  t.strictSame(released({ progress }), ['a']);
  t.strictSame(released({ progress, isClusterCurrent: false }), ['a', 'started'], 'it may be waiting after a reboot');
  const ofOthers = waiting('of another installation', { awaitedNamespace: 'other' });
  t.strictSame(released({ nodePods: [...nodePods, ofOthers], isRetired: true }), ['a']);
});

t.test("a pod keeps waiting while the watches have yet to deliver it as a member's sibling", async (t) => {
  const pod = waiting('a');
  const beside = (...pods: Pod[]) => released({ nodePods: [pod], snapshot: { pods } });
  const remote = (labels: Pod['labels']) => waiting('remote', { node: 'node-2', labels });
  t.strictSame(beside(remote(CORTEX), remote(MEMBER)), []);
  t.strictSame(beside(remote(CORTEX)), ['a']);
  t.strictSame(beside(remote({ ...MEMBER, 'app.kubernetes.io/instance': 'b' })), ['a']);
  t.strictSame(beside(pod), ['a'], 'a pod in both lists is released once');
  const withoutRelease = remote({ 'app.kubernetes.io/part-of': 'memberlist' });
  t.strictSame(released({ nodePods: [waiting('a', { labels: {} })], snapshot: { pods: [withoutRelease] } }), ['a']);
});

t.test('a selector turns off the discovery of known apps and siblings', async (t) => {
  const settings = { selector: ['team=a'] };
  t.equal(isMemberByLabels(podOf(alertmanagerPod()), {}), true);
  t.equal(isMemberByLabels(podOf(alertmanagerPod()), settings), false);
  t.equal(siblingAppOf(waiting('a'), {}), 'default/a/cortex');
  t.equal(siblingAppOf(waiting('a'), settings), undefined);
  t.equal(
    siblingAppOf(waiting('a', { labels: { ...CORTEX, 'app.kubernetes.io/component': 'canary' } }), {}),
    undefined,
  );
});

t.test('a pod that needs a node without a gateway never waits', async (t) => {
  t.equal(waitObstacleOf(waiting('a'), []), undefined);
  t.equal(waitObstacleOf(waiting('a', { needsNodeWithoutGateway: true }), []), 'platform');
});

import t from 'tap';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import { qualifiedName, surveyPods } from '../../../../src/modes/gateway/members/survey.ts';
import { matches } from '../../../matches.ts';
import { lokiPod, podOf, tempoPod } from '../pods.ts';

function survey(...pods: readonly object[]) {
  const { gateway } = parseConfig('gateway: {}', 'g.yaml', {});
  if (gateway === undefined) throw new TypeError('the file has no gateway');
  return surveyPods(
    pods.map((pod) => ({ pod: podOf(pod), namespaceAnnotations: {} })),
    gateway,
  );
}

t.test('rings by name, in each those without a fence first; then pods of no known ring', async (t) => {
  const { rings, others } = survey(
    tempoPod({ name: 'b' }),
    tempoPod({ name: 'a' }),
    tempoPod({ name: 'c', spec: { hostNetwork: true } }),
    lokiPod({ name: 'd' }),
    tempoPod({ name: 'f', labels: { 'app.kubernetes.io/instance': '' } }),
    tempoPod({ name: 'e', status: { phase: 'Failed' } }),
  );
  t.strictSame(
    rings.map(({ cluster, members, doubt }) => [cluster, members.map(({ pod }) => qualifiedName(pod)), doubt]),
    [
      ['loki.default', ['default/d'], undefined],
      ['tempo.default', ['default/c', 'default/a', 'default/b'], undefined],
    ],
  );
  t.strictSame(
    others.map(({ pod }) => pod.name),
    ['f'],
  );
});

t.test(
  'an unknown app shares the name of its release: that its members are one ring with the others is in doubt',
  async (t) => {
    const labels = { 'app.kubernetes.io/instance': 'lgtm' };
    matches(
      t,
      survey(lokiPod({ labels }), tempoPod({ labels: { ...labels, 'app.kubernetes.io/name': 'shop' } })).rings,
      [{ cluster: 'lgtm.default', doubt: /^its members belong to several apps \(loki, shop\)/ }],
    );
  },
);

t.test('a pod that names its ring raises no doubt, and ends none about the others', async (t) => {
  const app = (name: string, annotations = {}): object =>
    lokiPod({ name, annotations, labels: { 'app.kubernetes.io/name': name } });
  const moved = app('loki-distributed', { 'ringfence.dev/cluster': 'loki.default' });
  t.strictSame(
    survey(app('loki'), moved).rings.map(({ members, doubt }) => [members.length, doubt]),
    [[2, undefined]],
  );
  matches(t, survey(app('loki'), app('shop'), moved).rings, [{ doubt: /several apps \(loki, shop\)/ }]);
});

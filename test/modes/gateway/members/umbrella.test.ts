/** Which app of an umbrella release keeps the default ring name. Renaming a running ring would split it. */
import t from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import type { Naming } from '../../../../src/modes/gateway/members/app-namings.ts';
import { appsNeedingOwnRing } from '../../../../src/modes/gateway/members/umbrella.ts';
import { podOf, tempoPod } from '../pods.ts';

function app(name: string, labels = {}, change: Partial<Pod> = {}): [string, Pod[]] {
  return [name, [{ ...podOf(tempoPod({ labels: { 'app.kubernetes.io/name': name, ...labels } })), ...change }]];
}

t.test('the app that has the name keeps it, and otherwise Tempo or the first in the alphabet gets it', async (t) => {
  const [loki, mimir, tempo] = [app('loki'), app('mimir'), app('tempo')];
  const sidecar = podOf(tempoPod({ spec: { containers: [{ name: 'ringfence' }] } }));
  const cases: readonly [string, readonly [string, Pod[]][], Record<string, Naming>, readonly string[]][] = [
    ['new apps', [mimir, loki], {}, ['mimir']],
    ['new apps with Tempo', [loki, tempo], {}, ['loki']],
    ['Tempo is added later', [loki, tempo], { loki: 'release' }, ['tempo']],
    ['both already share the ring', [loki, tempo], { loki: 'release', tempo: 'release' }, []],
    ['one already has a ring of its own', [loki, tempo], { tempo: 'app' }, []],
    ['one has sidecars', [app('loki', {}, { containers: sidecar.containers }), tempo], {}, ['tempo']],
    ['one has no members', [loki, app('tempo', { 'app.kubernetes.io/part-of': 'other' })], {}, []],
    ['different releases', [loki, app('tempo', { 'app.kubernetes.io/instance': 'other' })], {}, []],
    ['different namespaces', [loki, app('tempo', {}, { namespace: 'other' })], {}, []],
  ];
  for (const [what, apps, namings, separated] of cases)
    t.strictSame([...appsNeedingOwnRing(new Map(apps), (id) => namings[id])], separated, what);
});

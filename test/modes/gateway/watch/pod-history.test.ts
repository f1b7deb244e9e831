import t from 'tap';
import { SYSTEM_CLOCK } from '../../../../src/base/process/clock.ts';
import { otherPodsOf } from '../../../../src/core/gossip/merge/other-pods.ts';
import { createPodHistory, type PodHistory, UNLISTED_MAX } from '../../../../src/modes/gateway/watch/pod-history.ts';
import { SCOPE } from '../../../core/gossip/merge/pods.ts';
import { takingLists } from '../whole-lists.ts';

const pod = (name: string, ...addresses: string[]) => ({ namespace: 'a', name, addresses });
const selected = (one: ReturnType<typeof pod>, ...rings: string[]) => ({
  ...one,
  pod: one,
  rings: rings.map((cluster) => ({ cluster })),
});
const member = (ring: string, name: string, ...addresses: string[]) => selected(pod(name, ...addresses), ring);
const elsewhere = (name: string, ...addresses: string[]) =>
  selected({ ...pod(name, ...addresses), namespace: 'b' }, 'loki');
const slice = (service: string, ...pods: ReturnType<typeof pod>[]) => ({ uid: service, service, pods });
const seen = ({ directory }: Pick<PodHistory, 'directory'>) => otherPodsOf(directory, SCOPE, () => 0);
const foreign = (rings: Pick<PodHistory, 'directory'>) =>
  [...rings.directory.all()].flatMap(({ name, addresses }) =>
    addresses.flatMap(({ address }) => (seen(rings).has(name, address) ? `${name} ${address}` : [])),
  );
const TEMPO = member('tempo', 'tempo-0', '10.0.0.1');

t.test('selected pods of other rings, and pods behind Services that have none of ours', async (t) => {
  const rings = takingLists(createPodHistory(SYSTEM_CLOCK));
  const [loki, querier] = [member('loki', 'loki-0', '10.0.0.2'), pod('querier-0', '10.0.0.4')];
  rings.take(
    [TEMPO, loki, selected(pod('unknown-0', '10.0.0.3'))],
    [
      slice('gossip', TEMPO),
      slice('gossip', querier),
      slice('queriers', querier),
      slice('others', loki, pod('unknown-0', '10.0.0.3'), pod('serf-0', '10.0.0.5')),
      slice('others', pod('serf-0', 'fd00::5')),
    ],
  );
  t.strictSame(foreign(rings), ['loki-0 10.0.0.2', 'serf-0 10.0.0.5', 'serf-0 fd00::5']);
});

t.test("a pod's previous address counts too, also over a restart of the gateway", async (t) => {
  const rings = takingLists(createPodHistory(SYSTEM_CLOCK));
  const serfAt = (...addresses: string[]) => rings.take([TEMPO], [slice('serf', pod('serf-0', ...addresses))]);
  rings.restore([pod('serf-0', '10.0.0.1', 'fd00::1')]);
  rings.take([TEMPO], []);
  t.strictSame(foreign(rings), [], 'while nothing says whose it is');
  serfAt('10.0.0.5', 'fd00::1');
  serfAt('10.0.0.5', 'fd00::5');
  t.strictSame(foreign(rings), ['serf-0 10.0.0.5', 'serf-0 fd00::5', 'serf-0 fd00::1', 'serf-0 10.0.0.1']);
  serfAt('10.0.0.6');
  t.strictSame(foreign(rings), ['serf-0 10.0.0.6', 'serf-0 10.0.0.5', 'serf-0 fd00::5'], 'older ones are forgotten');
});

t.test('a new gateway knows the addresses that pods had left before the last one ended', async (t) => {
  const [last, next] = [takingLists(createPodHistory(SYSTEM_CLOCK)), takingLists(createPodHistory(SYSTEM_CLOCK))];
  const moved = pod('serf-0', '10.0.0.8');
  last.take([TEMPO], [slice('serf', pod('serf-0', '10.0.0.3'), pod('serf-1', '10.0.0.4'))]);
  last.take([TEMPO], [slice('serf', moved)]);
  next.restore(last.previous());
  next.restore([TEMPO, moved]);
  next.take([TEMPO], [slice('serf', moved, pod('serf-1', '10.0.0.9'))]);
  t.strictSame(foreign(next), ['serf-0 10.0.0.8', 'serf-0 10.0.0.3', 'serf-1 10.0.0.9', 'serf-1 10.0.0.4']);
});

t.test('a pod of ours outweighs one of the same name at its address', async (t) => {
  const rings = takingLists(createPodHistory(SYSTEM_CLOCK));
  rings.take([TEMPO, elsewhere('tempo-0', '10.0.0.1', 'fd00::9')], []);
  t.strictSame(foreign(rings), ['tempo-0 fd00::9']);
});

t.test('a namesake that gets the address which our pod has left is not surely foreign', async (t) => {
  const rings = takingLists(createPodHistory(SYSTEM_CLOCK));
  const namesake = (address: string) => elsewhere('tempo-0', address);
  const second = member('tempo', 'tempo-1', '10.0.0.9');
  rings.take([TEMPO, namesake('10.0.0.9')], []);
  rings.take([second, namesake('10.0.0.1')], []);
  const exempt = () => ['10.0.0.1', '10.0.0.9'].filter((address) => seen(rings).isExempt('tempo-0', address));
  t.strictSame([foreign(rings), exempt()], [[], ['10.0.0.9']], 'while our pod is away');
  rings.take([member('tempo', 'tempo-0', '10.0.0.2'), namesake('10.0.0.1')], []);
  t.strictSame(foreign(rings), ['tempo-0 10.0.0.9'], 'and when it is back at another address');
});

t.test('a pod without an address is known by its name, also after it has left its Service', async (t) => {
  const rings = takingLists(createPodHistory(SYSTEM_CLOCK));
  const [serf, querier] = [pod('serf-0', '10.0.0.5'), pod('querier-0', '10.0.0.4')];
  rings.take([TEMPO], [slice('gossip', TEMPO, querier), slice('queriers', querier), slice('serf', serf)]);
  rings.take([TEMPO, member('loki', 'loki-0')], [slice('gossip', TEMPO)]);
  t.strictSame(foreign(rings), []);
  t.strictSame(
    ['serf-0', 'loki-0', 'querier-0'].filter(seen(rings).looksForeign),
    ['serf-0', 'loki-0'],
    'the querier has shared a Service with us',
  );
  rings.take([TEMPO], [slice('gossip', TEMPO), slice('queriers', querier)]);
  t.ok(foreign(rings).includes('querier-0 10.0.0.4'), 'until it is seen behind others alone');
});

t.test('every pod that may be ours is a namesake', async (t) => {
  const rings = takingLists(createPodHistory(SYSTEM_CLOCK));
  const names = ['pending', 'unselected', 'unknown', 'theirs'];
  const others = names.map((name, i) => elsewhere(name, `10.0.1.${i}`));
  const ours = [TEMPO, member('tempo', 'pending'), selected(pod('unknown', '10.0.0.3'))];
  rings.take([...ours, ...others], [slice('gossip', TEMPO, pod('unselected', '10.0.0.4'))]);
  t.strictSame(names.filter(seen(rings).looksForeign), ['theirs']);
});

t.test('the directory is told only what has changed, and forgets the pods that went first', async (t) => {
  const rings = takingLists(createPodHistory(SYSTEM_CLOCK));
  const many = Array.from({ length: UNLISTED_MAX }, (_, i) => member('loki', `loki-${i}`, `10.1.${i >> 8}.${i & 255}`));
  rings.take([TEMPO, ...many], [slice('loki', ...many)]);
  const told: unknown[] = [];
  rings.directory.watch(({ changed, forgotten }) => told.push([changed.length, forgotten.map(({ name }) => name)]));
  rings.take(many, [slice('loki', ...many)]);
  rings.take([], []);
  t.strictSame(told, [
    [1, []],
    [UNLISTED_MAX, ['tempo-0']],
  ]);
});

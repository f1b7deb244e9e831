import t from 'tap';
import { createOtherRings, type OtherRings } from '../../../src/modes/gateway/other-rings.ts';

const pod = (name: string, ...addresses: string[]) => ({ namespace: 'a', name, addresses });
const member = (ring: string, name: string, ...addresses: string[]) => ({ ...pod(name, ...addresses), rings: [ring] });
const slice = (service: string, ...pods: ReturnType<typeof pod>[]) => ({ uid: service, service, pods });
const foreign = (rings: OtherRings) => rings.podsOf('tempo').map(({ name, address }) => `${name} ${address}`);
const TEMPO = member('tempo', 'tempo-0', '10.0.0.1');

t.test('selected pods of other rings, and pods behind Services that have none of ours', async (t) => {
  const rings = createOtherRings();
  const [loki, querier] = [member('loki', 'loki-0', '10.0.0.2'), pod('querier-0', '10.0.0.4')];
  rings.take(
    [TEMPO, loki, { ...pod('unknown-0', '10.0.0.3'), rings: [] }],
    [
      slice('gossip', TEMPO),
      slice('gossip', querier),
      slice('queriers', querier),
      slice('others', loki, pod('unknown-0', '10.0.0.3'), pod('serf-0', '10.0.0.5')),
      slice('others', pod('serf-0', 'fd00::5')),
    ],
  );
  t.strictSame(rings.podsOf('tempo'), [
    { name: 'loki-0', address: '10.0.0.2', isSelected: true, isOwnAddress: false, hasNamesake: false },
    { name: 'serf-0', address: '10.0.0.5', isSelected: false, isOwnAddress: false, hasNamesake: false },
    { name: 'serf-0', address: 'fd00::5', isSelected: false, isOwnAddress: false, hasNamesake: false },
  ]);
  t.equal(rings.podsOf('tempo'), rings.podsOf('tempo'));
});

t.test("a pod's previous address counts too, also over a restart of the gateway", async (t) => {
  const rings = createOtherRings();
  const serfAt = (...addresses: string[]) => rings.take([TEMPO], [slice('serf', pod('serf-0', ...addresses))]);
  rings.remember([pod('serf-0', '10.0.0.1', 'fd00::1')]);
  rings.take([TEMPO], []);
  t.strictSame(foreign(rings), [], 'while nothing says whose it is');
  serfAt('10.0.0.5', 'fd00::1');
  serfAt('10.0.0.5', 'fd00::5');
  t.strictSame(foreign(rings), ['serf-0 10.0.0.5', 'serf-0 fd00::5', 'serf-0 fd00::1', 'serf-0 10.0.0.1']);
  t.strictSame(
    rings.podsOf('tempo').map(({ isOwnAddress }) => isOwnAddress),
    [false, false, false, true],
  );
  serfAt('10.0.0.6');
  t.strictSame(foreign(rings), ['serf-0 10.0.0.6', 'serf-0 10.0.0.5', 'serf-0 fd00::5'], 'older ones are forgotten');
});

t.test('a new gateway knows the addresses that pods had left before the last one ended', async (t) => {
  const [last, next] = [createOtherRings(), createOtherRings()];
  const moved = pod('serf-0', '10.0.0.8');
  last.take([TEMPO], [slice('serf', pod('serf-0', '10.0.0.3'), pod('serf-1', '10.0.0.4'))]);
  last.take([TEMPO], [slice('serf', moved)]);
  next.remember(last.previous());
  next.remember([TEMPO, moved]);
  next.take([TEMPO], [slice('serf', moved, pod('serf-1', '10.0.0.9'))]);
  t.strictSame(foreign(next), ['serf-0 10.0.0.8', 'serf-0 10.0.0.3', 'serf-1 10.0.0.9', 'serf-1 10.0.0.4']);
});

t.test('a pod of ours outweighs one of the same name at its address', async (t) => {
  const rings = createOtherRings();
  rings.take([TEMPO, { ...member('loki', 'tempo-0', '10.0.0.1', 'fd00::9'), namespace: 'b' }], []);
  t.strictSame(foreign(rings), ['tempo-0 fd00::9']);
});

t.test('a namesake that gets the address which our pod has left is not surely foreign', async (t) => {
  const rings = createOtherRings();
  const namesake = (address: string) => ({ ...member('staging', 'tempo-0', address), namespace: 'b' });
  const second = member('tempo', 'tempo-1', '10.0.0.9');
  rings.take([TEMPO, namesake('10.0.0.9')], []);
  rings.take([second, namesake('10.0.0.1')], []);
  const left = [{ name: 'tempo-0', address: '10.0.0.9', isSelected: true, isOwnAddress: false, hasNamesake: true }];
  t.strictSame(rings.podsOf('tempo'), left, 'while our pod is away');
  rings.take([second, member('tempo', 'tempo-0', '10.0.0.2'), namesake('10.0.0.1')], []);
  t.strictSame(rings.podsOf('tempo'), left, 'and when it is back at another address');
});

t.test('a pod without an address is known by its name, also after it has left its Service', async (t) => {
  const rings = createOtherRings();
  const [serf, querier] = [pod('serf-0', '10.0.0.5'), pod('querier-0', '10.0.0.4')];
  rings.take([TEMPO], [slice('gossip', TEMPO, querier), slice('queriers', querier), slice('serf', serf)]);
  rings.take([TEMPO, member('loki', 'loki-0')], [slice('gossip', TEMPO)]);
  t.strictSame(foreign(rings), ['serf-0 undefined', 'loki-0 undefined'], 'the querier has shared a Service with us');
  rings.take([TEMPO], [slice('gossip', TEMPO), slice('queriers', querier)]);
  t.ok(foreign(rings).includes('querier-0 10.0.0.4'), 'until it is seen behind others alone');
});

t.test('every pod that may be ours is a namesake', async (t) => {
  const rings = createOtherRings();
  const names = ['pending', 'unselected', 'unknown', 'theirs'];
  const others = names.map((name, i) => ({ ...member('loki', name, `10.0.1.${i}`), namespace: 'b' }));
  const ours = [TEMPO, member('tempo', 'pending'), { ...pod('unknown', '10.0.0.3'), rings: [] }];
  rings.take([...ours, ...others], [slice('gossip', TEMPO, pod('unselected', '10.0.0.4'))]);
  t.strictSame(
    rings.podsOf('tempo').map(({ hasNamesake }) => hasNamesake),
    [true, true, true, false],
  );
});

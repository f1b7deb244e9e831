/** Which hash ring instances have lost their member, and how long they may take to return. */

import t from 'tap';
import { orphansOf } from '../../../src/control/ring/health-problems.ts';
import { gracePeriodS, type ListedHashRing, RESTART_MAX_S, withoutMember } from '../../../src/control/ring/orphans.ts';
import { RING_CODEC } from '../../../src/core/protocol/dskit-ring.ts';
import { alive, dead, frame, recordPair } from '../../core/gossip/frames.ts';
import { ringDesc } from '../../core/gossip/ring-desc-fixture.ts';
import { matches } from '../../matches.ts';
import { fedFence } from '../../report/admin/overview/fed-fence.ts';

const NOW_S = 1_000;
const instance = (id: string, change: object = {}) => ({
  id,
  ip: '10.0.0.1',
  heartbeatS: NOW_S,
  isLeaving: false,
  ...change,
});

t.test('an instance belongs to the member with its name, or else to the one at its address', async (t) => {
  const orphans = (...instances: ReturnType<typeof instance>[]) =>
    withoutMember(instances, [{ name: 'a', address: '10.0.0.1' }], NOW_S).map(({ id }) => id);
  const stale = { heartbeatS: 0 };
  t.strictSame(orphans(instance('a', { ip: '10.0.0.2' }), instance('b'), instance('c', { ip: '10.0.0.3' })), ['c']);
  t.strictSame(orphans(instance('b', stale)), [], 'instances are not named after members');
  t.strictSame(orphans(instance('a', stale), instance('b', stale)), ['b'], "b's address was reassigned");
});

t.test('an instance has a grace period while its pod may return, or while the app may still forget it', async (t) => {
  const ringOf = (forgetsAfterMinutes: number | 'never'): ListedHashRing => ({
    key: 'ring',
    instances: [instance('ingester-1'), instance('ingester-9'), instance('querier-1')],
    rows: [{ app: 'tempo', key: 'ring', forgetsAfterMinutes } as never],
  });
  const never = ringOf('never');
  for (const [name, ring, pod, isLeaving, expected] of [
    ['an earlier pod is not ready', never, { name: 'ingester-1' }, false, RESTART_MAX_S],
    ['it is ready', never, { name: 'ingester-1', ready: true }, true, 0],
    ['a later pod is not ready', never, { name: 'ingester-9' }, false, 0],
    ["another StatefulSet's pod is not ready", never, { name: 'querier-1' }, false, 0],
    ['pods have other names, and one is not ready', never, { name: 'x' }, false, RESTART_MAX_S],
    ['all are ready', never, { name: 'x', ready: true }, false, 0],
    ['all are ready, and the instance is leaving', never, { name: 'x', ready: true }, true, RESTART_MAX_S],
    ['the app is unknown', { ...never, rows: [] }, { name: 'x', ready: true }, false, RESTART_MAX_S],
    ['the app forgets it after an hour', ringOf(60), { name: 'x', ready: true }, false, 3_660],
  ] as const)
    t.equal(gracePeriodS(instance('ingester-2', { isLeaving }), ring, [pod]), expected, name);
});

t.test("an instance is an orphan once gossip still lists it well after its member's death", async (t) => {
  for (const name of ['ingester-7', 'another-name']) {
    const fed = fedFence();
    const startS = fed.context.now() / 1_000;
    const orphansAfter = (ms: number) => {
      fed.pass(ms);
      const value = ringDesc([
        { id: 'prod-1', address: '10.0.0.1:9095', zone: '', timestamp: fed.context.now() / 1_000 },
        {
          id: 'ingester-7',
          address: name === 'ingester-7' ? '10.0.0.8:9095' : '10.0.0.7:9095',
          zone: '',
          timestamp: startS,
        },
      ]);
      const pair = { key: 'collectors/ring', value, codec: RING_CODEC, deleted: false, updateTimeMs: 0 };
      recordPair(fed.inspection.gossip, frame({ atMs: fed.context.now() }), pair);
      return orphansOf(fed);
    };
    fed.hear(alive(name, '10.0.0.7'));
    orphansAfter(0);
    t.strictSame(orphansAfter(30_000), []);
    fed.pass(60_000);
    fed.hear(dead(name));
    t.strictSame(orphansAfter(14_000), [], 'its leave may still be on its way');
    matches(t, orphansAfter(1_000), [{ id: 'ingester-7', silentMs: 15_000 }]);
    fed.pass(fed.config.memory.windowMs + 1);
    t.strictSame(orphansOf(fed), [], 'gossip has not listed it for a long time');
  }
});

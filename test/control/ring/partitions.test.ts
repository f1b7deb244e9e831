import t from 'tap';
import { RESTART_MAX_S } from '../../../src/control/ring/orphans.ts';
import {
  checkPartitions,
  type OwnerInstance,
  type PartitionContext,
  type PartitionProblems,
  type PartitionRing,
  UNOWNED_GRACE_S,
} from '../../../src/control/ring/partitions.ts';
import type { PartitionOwner, PartitionState } from '../../../src/core/protocol/dskit-partitions.ts';
import { owner, partition } from '../../core/gossip/ring-desc-fixture.ts';

const NOW_S = 1_800_000_000;
const TEMPO = 'collectors/livestore-partitions';
const MIMIR = 'ingester-partitions';

function instance(id: string, changes: Partial<OwnerInstance> = {}): OwnerInstance {
  return { id, heartbeatS: NOW_S, hasLeft: false, isForeign: false, ...changes };
}

/** Judges a ring with partitions 0 and 1, in which store-0 owns partition 0 and is healthy. The context is added to store-0's. */
function judge(
  owners: readonly PartitionOwner[],
  context: Partial<PartitionContext> = {},
  ring: Partial<PartitionRing> = {},
): PartitionProblems {
  const { instances = [], members = [], pods = [{ name: 'store-0', ready: true }] } = context;
  return checkPartitions(
    [{ key: TEMPO, partitions: [partition(0), partition(1)], owners: [owner('store-0'), ...owners], ...ring }],
    { instances: [instance('store-0'), ...instances], members, pods, nowS: NOW_S },
  );
}

const unownedIds = (...given: Parameters<typeof judge>) => judge(...given).unowned.map(({ id }) => id);
const leftAgo = (seconds: number) => owner('store-1', NOW_S - seconds, true);

t.test('a scale-down leaves a partition without an owner', async (t) => {
  const expected = { ...partition(1), key: TEMPO, pod: undefined, failsQueries: true };
  t.strictSame(judge([]).unowned, [{ ...expected, deadOwners: [] }]);
  t.strictSame(unownedIds([leftAgo(UNOWNED_GRACE_S)]), []);
  t.strictSame(unownedIds([leftAgo(UNOWNED_GRACE_S + 1)]), [1]);
  t.strictSame(
    judge([owner('store-1')], { instances: [instance('store-1', { heartbeatS: NOW_S - 61 })] }).unowned,
    [{ ...expected, deadOwners: ['store-1'] }],
    'dskit never deletes a partition whose dead owner is registered',
  );
});

t.test('an owner is alive if it has a heartbeat or a member', async (t) => {
  const owners = [owner('store-1')];
  t.strictSame(unownedIds(owners), [1]);
  t.strictSame(unownedIds(owners, { instances: [instance('store-1')] }), []);
  t.strictSame(unownedIds(owners, { members: [{ name: 'store-1-0a1b2c3d', isForeign: false }] }), []);
  t.strictSame(
    unownedIds([...owners, owner('zone-b-1')], { instances: [instance('zone-b-1')] }),
    [],
    'one zone of two',
  );
  t.strictSame(unownedIds([owner('store-0/1')]), [], 'an owner of several partitions');
  t.strictSame(unownedIds([leftAgo(900)], { instances: [instance('store-1', { hasLeft: true })] }), [], 'it just left');
});

t.test('a restart has time', async (t) => {
  const cases: Record<string, PartitionContext['pods']> = {
    'its pod exists': [{ name: 'store-0', ready: true }, { name: 'store-1' }],
    'its pod waits for the one before it': [{ name: 'store-0' }],
    'the pods are not known': [],
    'the owners are not named after their pods': [{ name: 'other-0', ready: true }],
  };
  for (const [name, pods] of Object.entries(cases)) {
    t.strictSame(unownedIds([leftAgo(RESTART_MAX_S)], { pods }), [], name);
    t.strictSame(unownedIds([leftAgo(RESTART_MAX_S + 1)], { pods }), [1], `${name}, for too long`);
  }
  const pods = [{ name: 'store-1' }];
  const [stuck] = judge([], { pods }).unowned;
  t.equal(stuck?.pod, 'store-1');
  const crashed = [instance('store-1', { heartbeatS: NOW_S - 300 })];
  t.strictSame(unownedIds([owner('store-1')], { pods, instances: crashed }), [], 'from the last heartbeat of a crash');
});

t.test('a scale-up raises nothing', async (t) => {
  const partitions = [partition(0), partition(1, 'pending', NOW_S)];
  t.strictSame(unownedIds([owner('store-1', NOW_S - 5)], {}, { partitions }), []);
});

t.test('the harm depends on the state and on the app', async (t) => {
  const failsQueries = (key: string, state: PartitionState, ageS: number) =>
    judge([], {}, { key, partitions: [partition(1, state, NOW_S - ageS)] }).unowned[0]?.failsQueries;
  const states = ['pending', 'active', 'inactive', 'deleted'] as const;
  t.strictSame(
    states.map((state) => failsQueries(TEMPO, state, 3_600)),
    [true, true, true, undefined],
  );
  t.strictSame(
    states.map((state) => failsQueries(MIMIR, state, 3_600)),
    [undefined, true, false, undefined],
  );
  t.equal(failsQueries(MIMIR, 'inactive', 14 * 3_600), undefined, 'after the lookback period');
});

t.test('owners whose hash ring is in another store are not called dead', async (t) => {
  t.strictSame(unownedIds([], {}, { owners: [owner('custom-0')] }), [1]);
});

t.test('owners are dead if all of them are gone and forgotten', async (t) => {
  const members = [{ name: 'store-0-0a1b2c3d', isForeign: false }];
  t.strictSame(unownedIds([], { members }, { owners: [owner('gone-0'), owner('gone-1')] }), [0, 1]);
});

t.test("an owner is foreign only if its ID is a foreign instance's and none of ours", async (t) => {
  const foreignIds = (context: Partial<PartitionContext>, one = owner('other-1')) =>
    judge([one], context).foreignOwners.map(({ id }) => id);
  const foreign = instance('other-1', { isForeign: true });
  const instances = [foreign];
  t.strictSame(judge([owner('other-1')], { instances }), {
    unowned: [],
    foreignOwners: [{ key: TEMPO, id: 'other-1', instanceId: 'other-1', partition: 1 }],
  });
  t.strictSame(foreignIds({ instances: [{ ...foreign, hasLeft: true }] }), ['other-1'], 'it outlasts its instance');
  t.strictSame(foreignIds({ instances, members: [{ name: 'other-1-0a1b2c3d', isForeign: true }] }), ['other-1']);
  t.strictSame(foreignIds({}), [], 'no proof');
  t.strictSame(foreignIds({ instances }, owner('other-1', 1, true)), [], 'deleted');
  t.strictSame(foreignIds({ instances: [foreign, instance('other-1')] }), [], 'our instance has the ID');
  t.strictSame(foreignIds({ instances, members: [{ name: 'other-1-0a1b2c3d', isForeign: false }] }), [], 'our member');
  t.strictSame(foreignIds({ instances, pods: [{ name: 'other-1' }] }), [], 'our pod');
});

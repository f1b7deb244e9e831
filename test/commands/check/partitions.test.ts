/** Partition rings, from a member's page to the verdict. test/control/ring has the judge's own cases. */
import t from 'tap';
import { matches } from '../../matches.ts';
import { gossip, instanceOf, instancesOf, listOf, NOW_S, type PlayedPod, ring, store } from './played-cluster.ts';
import { check, findings, verdicts } from './run-check.ts';

const KEY = 'collectors/livestore-partitions';
const [ACTIVE, INACTIVE] = [2, 3];

/** As Go writes it, without the fields that are zero. An owner has the partition that its name ends with. */
function partitionRing(states: readonly number[], owners: readonly string[]) {
  const ownerOf = (id: string) => ({
    ownedPartition: Number(id.at(-1)) || undefined,
    state: 1,
    updatedTimestamp: NOW_S - 3_600,
  });
  return {
    partitions: { ...states.map((state, id) => ({ id: id || undefined, state, stateTimestamp: NOW_S - 3_600 })) },
    owners: Object.fromEntries(owners.map((id) => [id, ownerOf(id)])),
  };
}

function withPartitions(pods: PlayedPod[], value: ReturnType<typeof partitionRing>, others: object = {}, key = KEY) {
  store(pods, { 'collectors/live-store': { ingesters: instancesOf(pods, others) }, [key]: value });
}

t.test('a partition without a live owner fails the check, and no request is offered', async (t) => {
  const pods = ring('a', 2);
  withPartitions(pods, partitionRing([ACTIVE, ACTIVE], ['a-0', 'a-1']));
  matches(t, (await check(t, { pods })).rings, [{ verdict: 'well', notes: [] }]);

  withPartitions(pods, partitionRing([ACTIVE, ACTIVE, ACTIVE, ACTIVE], ['a-0', 'a-1', 'a-3']));
  const [finding] = (await check(t, { pods })).rings[0]?.findings ?? [];
  matches(t, finding, {
    kind: 'partition_without_owner',
    text: /^Partitions 2 and 3 in collectors\/livestore-partitions have no live owner.*Start the ingester.*registered: a-3\./,
  });
  t.equal(finding?.commands, undefined);

  withPartitions(pods, partitionRing([ACTIVE, ACTIVE, ACTIVE], ['a-0', 'a-1', 'a-2']));
  const pending = ring('a', 1, 'a', { name: 'a-2', status: { phase: 'Pending' } });
  matches(t, await findings(t, { pods: [...pods, ...pending] }), [/fail\. Find out why a-2 has not joined\. See/]);
});

t.test("an inactive partition of Mimir's is a note, and none is judged while the ring is split", async (t) => {
  const pods = ring('a', 2);
  withPartitions(pods, partitionRing([ACTIVE, ACTIVE, INACTIVE], ['a-0', 'a-1']), {}, 'ingester-partitions');
  matches(t, (await check(t, { pods })).rings, [{ verdict: 'well', notes: [/^Partition 2 .*lookback period/] }]);
  for (const pod of pods) gossip([pod]);
  withPartitions(pods, partitionRing([ACTIVE, ACTIVE, ACTIVE], ['a-0', 'a-1']));
  matches(t, await findings(t, { pods }), [/^split: /]);
});

t.test("an owner is foreign only if its ID is a foreign instance's and none of ours", async (t) => {
  const codes = async (pods: PlayedPod[]) => (await check(t, { pods })).rings[0]?.findings.map(({ code }) => code);
  const [a, b, twin] = [ring('a', 2), ring('b', 2), ring('a', 2, 'twin', { namespace: 'staging' })];
  withPartitions(a, partitionRing([ACTIVE, ACTIVE], ['a-0', 'a-1', 'b-1']), instanceOf(b[1]));
  t.strictSame(await codes([...a, ...b]), ['foreign_instances', 'foreign_partition_owners']);
  withPartitions(a, partitionRing([ACTIVE, ACTIVE], ['a-0', 'a-1']), instanceOf(twin[1]));
  const { rings } = await check(t, { pods: [...a, ...twin] }, 'namespaces: [default]');
  matches(t, rings, [{ findings: [{ code: 'foreign_instances' }] }]);
});

t.test('a malformed partition ring, and a key with another codec, are reported as unread', async (t) => {
  const pods = ring('a', 1);
  for (const page of [
    '{}',
    '{"partitions":[],"owners":{}}',
    '{"partitions":{"0":2},"owners":{}}',
    '{"partitions":{"x":{}},"owners":{}}',
    '{"partitions":{"0":{"state":"active"}},"owners":{}}',
    '{"partitions":{},"owners":{"a-0":{"ownedPartition":"0"}}}',
  ]) {
    withPartitions(pods, partitionRing([], []));
    pods[0].pages[`3200/memberlist?${KEY}`] = page;
    matches(t, await findings(t, { pods }), [
      /^unknown: Some of its partition rings could not .* is not a partition ring\.$/,
    ]);
  }
  pods[0].pages[`3200/memberlist?${KEY}`] = '{"partitions":null,"owners":null}';
  t.strictSame(await verdicts(t, { pods }), ['a.default well']);

  const Store = { 'seed\n': { CodecID: 'json' }, more: { CodecID: 'json' } };
  pods[0].pages['3200/memberlist'] = listOf([pods[0].self], { Now: new Date(), Store });
  matches(t, (await check(t, { pods })).rings, [
    { verdict: 'well', notes: [/skipped KV keys .*: seed\\x0a \(json\)\.$/] },
  ]);
});

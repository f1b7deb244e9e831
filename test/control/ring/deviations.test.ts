/** Which hash ring instances and advertised addresses a fence reports, given the members that it knows. */

import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import { MemberAddresses } from '../../../src/control/fence/member-addresses.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { missedPortsOf } from '../../../src/control/fence/unfenced-ports.ts';
import { splitOf, suspectInstancesOf } from '../../../src/control/ring/deviations.ts';
import { otherProtocolOf, wrongAddressesOf } from '../../../src/control/ring/health-problems.ts';
import { partitionFactsOf } from '../../../src/control/ring/partition-facts.ts';
import type { GossipView } from '../../../src/core/gossip/view.ts';
import { RING_CODEC } from '../../../src/core/protocol/dskit-ring.ts';
import { addressBytes, frame, ping, recordPair } from '../../core/gossip/frames.ts';
import { partition, partitionPair, ringDesc } from '../../core/gossip/ring-desc-fixture.ts';
import { matches } from '../../matches.ts';
import { fedFence } from '../../report/admin/overview/fed-fence.ts';
import { dnsRow, fenceAt, row } from '../adoption/readiness/evidence-rows.ts';
import { changed, type StateChange } from '../fence/state-kit.ts';
import { rejection } from '../telemetry/helpers.ts';
import { ringsOf } from './rings-kit.ts';

type Adoption = NonNullable<StateChange['adoption']>;

const APP_ADDRESS = '10.0.0.0';
const OUTSIDE = '192.0.2.1';

/** The members `prod-0` to `prod-2` are at 10.0.0.0 to 10.0.0.2, and `prod-0` is the app. */
function fenceOf(adoption: Adoption = {}, fed = fedFence()): FenceState {
  return changed(fed, { adoption: { own: { has: (address) => address === APP_ADDRESS, port: 7946 }, ...adoption } });
}

const withEvidence = (...rows: Evidence[]): Adoption => ({ evidence: { evidence: () => rows } });

function kindOf(fence: FenceState, id: string, ip: string): string | undefined {
  const atMs = fence.context.now();
  const value = ringDesc([{ id, address: `${ip}:9095`, zone: '', timestamp: Math.floor(atMs / 1_000) }]);
  const pair = { key: 'collectors/ring', value, codec: RING_CODEC, deleted: false, updateTimeMs: 0 };
  recordPair(fence.inspection.gossip, frame({ atMs }), pair);
  return suspectInstancesOf(fence).find((instance) => instance.id === id)?.kind;
}

t.test('a hash ring instance is suspect unless it belongs to an alive member of the ring', async (t) => {
  t.equal(kindOf(fenceOf(), 'prod-1', '10.0.0.1'), undefined);
  t.equal(kindOf(fenceOf(), 'ingester-1', '10.0.0.1'), undefined, "at a member's address");
  t.equal(kindOf(fenceOf(), 'prod-1', '10.0.7.1'), undefined, "with a member's name");
  t.equal(kindOf(fenceOf(), 'ingester-7', '10.0.7.1'), 'no_member');
  t.equal(kindOf(fenceOf(), 'ingester-7', OUTSIDE), 'outside');
  t.equal(kindOf(fenceOf(), 'prod-1', OUTSIDE), 'outside', 'a name does not excuse an address outside the allowlist');
  const merged = fedFence();
  merged.merge('dev-0', '10.9.0.1');
  t.equal(kindOf(fenceOf({}, merged), 'dev-0', '10.9.0.1'), 'foreign');
});

t.test('a member behind NAT is not missing, if its fence or its own gossip shows where it runs', async (t) => {
  const LISTED = '10.0.9.9';
  const seen = (listed: Partial<Evidence>, fed = fedFence(), ...others: Evidence[]) => {
    const missing = () => [{ name: undefined, address: LISTED, isApart: true }];
    const fence = fenceOf({ ...withEvidence(dnsRow({ address: LISTED, ...listed }), ...others), missing }, fed);
    const addresses = new MemberAddresses(fence);
    return {
      isConfirmed: addresses.behindNatOf({ name: 'prod-1', address: '10.0.0.1', port: 7946 })?.isConfirmed,
      isSplit: splitOf(fence, addresses) !== undefined,
      isExplained: addresses.explains('prod-1', LISTED),
    };
  };
  const MISSING = { isConfirmed: undefined, isSplit: true, isExplained: false };
  const fenceSays = (advertises: string): Partial<Evidence> => ({
    fence: { outcome: 'unknown', problem: 'member_unknown', member: 'prod-1', advertises, atMs: 1 },
  });
  t.strictSame(seen({}), MISSING);
  t.strictSame(seen(fenceSays('10.0.0.1:7946')), { isConfirmed: true, isSplit: false, isExplained: true });
  t.strictSame(seen(fenceSays('10.0.0.7:7946')), MISSING, 'a member of the same name at another address');

  const fed = fedFence();
  const source = frame({ atMs: fed.context.now(), peer: { address: LISTED, port: 7946 } });
  (fed.inspection.gossip as GossipView).message(source, {
    ...ping('prod-0', 'prod-1'),
    SourceAddr: addressBytes('10.0.0.1'),
  });
  t.strictSame(seen({}, fed), { isConfirmed: false, isSplit: false, isExplained: true });
  t.strictSame(seen({}, fed, row({ name: 'prod-1', listed: true })), MISSING, 'its traffic is only masqueraded');
  fed.pass(600_001);
  t.strictSame(seen({}, fed), MISSING, 'it has not gossiped from there for a long time');
});

t.test("the app's advertised address is certainly wrong only if no other host can dial it", async (t) => {
  const wrongOf = (fence: FenceState) =>
    wrongAddressesOf(fence, fence.context.now()).map(
      ({ name, advertised, isCertain }) => `${name} ${advertised}${isCertain ? '' : '?'}`,
    );
  const own = { has: () => false, port: 7946 };
  t.strictSame(wrongOf(fenceOf()), []);
  t.strictSame(wrongOf(fenceOf({ own })), [`prod-0 ${APP_ADDRESS}?`], 'NAT may make the app reachable there');
  const advertising = (address: string) => fedFence({ addressOf: (i) => (i === 0 ? address : `10.0.0.${i}`) });
  t.strictSame(wrongOf(fenceOf({}, advertising('127.0.0.1'))), ['prod-0 127.0.0.1']);
  t.strictSame(
    wrongOf(fenceOf({}, advertising(OUTSIDE))),
    [`prod-0 ${OUTSIDE}?`],
    'an address outside the allowlist may be reachable',
  );
});

t.test("a pair of members is reported if one's fence does not intercept the other's port", async (t) => {
  const missedWith = (change: Partial<Evidence>) =>
    missedPortsOf(fenceOf(withEvidence(row(change)))).map(
      ({ sender, receiver, port }) => `${sender} ${receiver}:${port}`,
    );
  t.strictSame(missedWith({}), []);
  t.strictSame(missedWith({ port: 7950 }), ['prod-0 m-1:7950']);
  t.strictSame(missedWith({ port: 7950, state: 'dead' }), []);
  t.strictSame(missedWith({ port: 7950, fence: undefined }), [], 'a member without a fence is another finding');
  t.strictSame(missedWith({ port: 7950, address: APP_ADDRESS }), [], 'traffic inside the pod is never fenced');
  const unlabelled = { count: 1, sinceMs: 1, lastMs: 2 };
  const intercepting = (port: number) => ({ ...fenceAt('label'), ports: [port] }) as Evidence['fence'];
  t.strictSame(missedWith({ unlabelled, fence: intercepting(7950) }), ['m-1 prod-0:7946']);
  t.strictSame(missedWith({ unlabelled, fence: intercepting(7946) }), []);
  t.strictSame(missedWith({ fence: intercepting(7950) }), [], 'its app sends the label itself');
  t.strictSame(missedWith({ unlabelled, fence: intercepting(7950), state: 'left' }), []);
});

t.test(
  'a running instance at a local address outside the allowlist is reported, whoever has registered it',
  async (t) => {
    for (const [id, ip, expected] of [
      ['prod-0', APP_ADDRESS, undefined],
      ['prod-0', OUTSIDE, 'outside'],
      ['prod-1', OUTSIDE, 'wrong_address'],
      ['prod-1', '192.0.2.2', 'outside'],
      ['prod-1', '10.0.7.1', undefined],
      ['ingester-7', OUTSIDE, 'outside'],
    ] as const) {
      const fed = fedFence();
      const fence = fenceOf(
        { own: { has: (one) => [APP_ADDRESS, OUTSIDE, '10.0.7.1'].includes(one), port: 7946 } },
        fed,
      );
      // An instance counts as running from its second heartbeat.
      kindOf(fence, id, ip);
      fed.pass(5_000);
      t.equal(kindOf(fence, id, ip), expected, `${id} at ${ip}`);
    }
    const advertised = fedFence({ addressOf: (i) => (i === 0 ? OUTSIDE : `10.0.0.${i}`) });
    t.equal(kindOf(fenceOf({}, advertised), 'prod-0', OUTSIDE), undefined, 'the app advertises that address');
  },
);

t.test('an app speaks another protocol only while it dials with it, and has never gossiped', async (t) => {
  const protocolOf = (change: object, laterMs = 0, streamsOutbound = 0) => {
    const fed = fedFence({ members: 0 });
    const row = {
      ...rejection(),
      direction: 'outbound',
      reason: 'stream_unknown_type',
      excerpt: 'HTTP/2',
      lastMs: fed.context.now(),
      ...change,
    };
    fed.pass(laterMs);
    return otherProtocolOf(
      changed(fed, {
        inspection: { gossip: { size: () => 0, heardMs: () => 0 } as GossipView },
        rejections: { rejections: () => [row as never] },
        path: { counts: () => ({ ...fed.path.counts(), streamsOutbound }) },
      }),
    );
  };
  t.strictSame(
    [protocolOf({}), protocolOf({}, 3_600_000), protocolOf({}, 3_600_000, 1)],
    ['HTTP/2', undefined, 'HTTP/2'],
  );
  for (const change of [{ direction: 'inbound' }, { reason: 'label_foreign' }, { excerpt: '' }])
    t.equal(protocolOf(change), undefined, JSON.stringify(change));
});

t.test("a ring's report has its partition rings, its suspect instances and the keys that it cannot read", async (t) => {
  const fed = fedFence();
  const fence = fenceOf({}, fed);
  const source = frame({ atMs: fed.context.now(), kind: 'stream' });
  const other = { key: 'tracker', codec: 'replicaDesc', value: Uint8Array.of(1), deleted: false, updateTimeMs: 0 };
  for (const pair of [partitionPair({ partitions: [partition(1)] }), other, { ...other, key: 'old', deleted: true }])
    recordPair(fed.inspection.gossip, source, pair);
  kindOf(fence, 'ingester-7', OUTSIDE);
  matches(t, await ringsOf([fence]).of(fence.config).report(), {
    suspectInstances: [{ id: 'ingester-7' }],
    partitions: { rings: [Object], instances: [{ id: 'ingester-7', hasLeft: false }], otherKeys: [{ key: 'tracker' }] },
  });
  fed.pass(fed.config.memory.windowMs + 1);
  matches(t, partitionFactsOf(fence), { rings: [], instances: [] }, 'gossip no longer has the partition ring');
});

t.test('a rejected sender is named only if its gossip shows one member at its address', async (t) => {
  const fed = fedFence();
  for (const address of ['10.9.0.1', '10.9.0.2']) fed.knock({ address });
  for (const [name, address] of [
    ['dev-1', '10.9.0.1'],
    ['dev-2', '10.9.0.2'],
    ['dev-3', '10.9.0.2'],
    ['dev-4', '10.9.0.4'],
  ] as const)
    fed.claim(name, address);
  const report = await ringsOf([fed]).of(fed.config).report();
  t.strictSame(Object.fromEntries(report?.foreignNames ?? []), {
    '10.9.0.1 tempo.dev': 'dev-1',
    '10.9.0.2 tempo.dev': null,
  });
});

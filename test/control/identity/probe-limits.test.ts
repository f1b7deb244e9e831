/** Whom a fence pings to learn who owns an address, how often, and what it concludes. */
import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import { createAddressOwners } from '../../../src/control/identity/address-owners.ts';
import { SPLIT_AFTER_MS, watchMissingMembers } from '../../../src/control/identity/missing-members.ts';
import { Neighbours, type NeighboursOptions } from '../../../src/control/identity/neighbours.ts';
import type { IdentityOutcome } from '../../../src/control/probe/identity-probe.ts';
import type { ProbeTarget } from '../../../src/control/probe/prober.ts';
import { type DirectoryPod, PodDirectory } from '../../../src/core/gossip/merge/pod-directory.ts';
import { DNS_AGE_MS } from '../../../src/core/policy/admission.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { row as tableRow } from '../../core/gossip/frames.ts';
import { dnsRow, NOW_MS, row } from '../adoption/readiness/evidence-rows.ts';

const hostsUpTo = (count: number) => Array.from({ length: count }, (_, i) => `10.1.${i >> 8}.${i & 255}`);

function watchOwners() {
  const world = {
    nowMs: NOW_MS,
    outcome: 'silent' as IdentityOutcome,
    labelMs: 0,
    isKnown: true,
    changed: [] as readonly string[],
  };
  const owners = createAddressOwners({
    clock: { ...createFakeClock(), now: () => world.nowMs },
    at: (address) => (world.isKnown ? [{ name: 'm', address, port: 7946 }] : []),
    wasIdle: () => false,
    probeIdentity: async () => world.outcome,
    ownLabelMs: () => world.labelMs,
    isAllowlisted: () => true,
    onChange: (changed) => (world.changed = changed),
  });
  return { world, check: (address = '10.0.0.1') => owners.check(address) };
}

t.test("an address's silence starts anew after an answer, our label, or a time without a member", async (t) => {
  for (const sign of [{ outcome: 'answered' }, { labelMs: NOW_MS }, { isKnown: false }] as const) {
    const { world, check } = watchOwners();
    await check();
    Object.assign(world, sign);
    await check();
    t.strictSame(world.changed, []);
    Object.assign(world, { nowMs: NOW_MS + DNS_AGE_MS, outcome: 'silent', labelMs: 0, isKnown: true });
    await check();
    t.strictSame(world.changed, ['10.0.0.1'], JSON.stringify(sign));
  }
});

function watchMissing(rows: readonly Evidence[], isNodeSilent = false) {
  const world = { nowMs: NOW_MS, pings: [] as ProbeTarget[], rounds: 0 };
  const stream = async (target: ProbeTarget) => {
    world.pings.push(target);
    return { outcome: 'answered', label: undefined } as const;
  };
  const watch = watchMissingMembers({
    clock: { now: () => world.nowMs },
    evidence: () => rows,
    mayPing: () => true,
    isNodeSilent: () => isNodeSilent,
    isLabelled: () => true,
    round() {
      world.rounds++;
      return { packet: undefined, stream, close() {} };
    },
  });
  const pollAt = (ms: number) => {
    world.nowMs = NOW_MS + ms;
    return watch.poll();
  };
  return { world, watch, pollAt };
}

t.test('only a member that was declared dead and keeps answering is a survivor', async (t) => {
  const { watch, pollAt } = watchMissing([
    row({ state: 'dead', listed: true }),
    row({ state: 'left', listed: true, address: '10.0.0.2' }),
    dnsRow({ address: '10.0.0.3' }),
  ]);
  await pollAt(0);
  t.strictSame(watch.survivors(), []);
  await pollAt(SPLIT_AFTER_MS);
  t.strictSame(watch.survivors(), ['10.0.0.1']);
});

t.test("a ping names the address's last member while the address may have been reassigned", async (t) => {
  const dead = { state: 'dead', listed: true, fence: undefined } as const;
  const rows = [
    row({ ...dead, name: 'last', lastMentionedMs: 2 }),
    row({ ...dead, name: 'earlier', lastMentionedMs: 1 }),
  ];
  for (const [isNodeSilent, later] of [
    [false, undefined],
    [true, 'last'],
  ] as const) {
    const { world, pollAt } = watchMissing(rows, isNodeSilent);
    await pollAt(0);
    await pollAt(DNS_AGE_MS);
    t.strictSame(
      world.pings.map(({ name }) => name),
      ['last', later],
    );
  }
});

t.test('the missing members of a large ring are pinged in turns, and less often', async (t) => {
  const many = watchMissing(hostsUpTo(40).map((address) => dnsRow({ address })));
  await many.pollAt(0);
  t.equal(many.world.pings.length, 32);
  await many.pollAt(3_000);
  t.equal(new Set(many.world.pings.map(({ address }) => address)).size, 40);
  const large = watchMissing([dnsRow(), ...hostsUpTo(199).map((address) => row({ address }))]);
  for (const ms of [0, 4_000, 5_000]) await large.pollAt(ms);
  t.equal(large.world.rounds, 2);
});

/** Each address belongs to a pod of another ring. */
function watchNeighbours(addresses: readonly string[], change: Partial<NeighboursOptions>) {
  const [clock, pods] = [createFakeClock(NOW_MS), new PodDirectory()];
  const podAt = (address: string): DirectoryPod => ({
    namespace: 'other',
    name: `pod-${address}`,
    rings: [],
    isSelected: false,
    services: ['other/gossip'],
    listing: 'placed',
    addresses: [{ address, isPrevious: false, sinceMs: NOW_MS - 20_000 }],
  });
  pods.apply({ changed: addresses.map(podAt), forgotten: [] });
  const asked = { names: [] as string[], tables: [] as string[] };
  const neighbours = new Neighbours({
    ring: 'ours',
    port: 7946,
    pods,
    clock,
    members: () => [],
    instances: () => [],
    mayBeOurs: () => false,
    respondsToName: async ({ name }) => asked.names.push(name) > 0 && name.startsWith('theirs'),
    async tableAt(address, port) {
      asked.tables.push(`${address}:${port}`);
      const rows = [tableRow('theirs', 'alive', address), tableRow('theirs-elsewhere', 'alive', '10.9.9.9')];
      return { outcome: 'table', rows, instances: [] };
    },
    hasAddress: async () => true,
    onForeignMemberSeen() {},
    hasSeenForeignMember: () => false,
    ...change,
  });
  const poll = () => neighbours.poll().then(() => neighbours.places());
  return { clock, asked, poll };
}

const member = (name: string, address: string, change = {}) =>
  ({ name, address, port: 7946, state: 'alive', addressSinceMs: NOW_MS, ...change }) as const;
const instance = (id: string, ip: string, firstSeenMs = NOW_MS) =>
  ({ id, ip, state: 'ACTIVE', latestTimestamp: NOW_MS / 1_000, firstSeenMs }) as const;

t.test("other rings' pods are probed a few at a time, each for its own member, and with growing pauses", async (t) => {
  const addresses = hostsUpTo(20);
  const members = addresses.map((address) => member(`silent-${address}`, address));
  const { clock, asked, poll } = watchNeighbours(addresses, { members: () => members });
  await poll();
  t.equal(new Set(asked.names).size, 16);
  await clock.pass(2_000);
  await poll();
  t.equal(new Set(asked.names).size, 20, 'those that were left out come first');
  await clock.pass(1_000);
  await poll();
  t.equal(asked.names.length, 36);
});

t.test('a pod that has proven one name is asked for its next one after a pause', async (t) => {
  const members = [member('theirs-a', '10.0.0.1'), member('theirs-b', '10.0.0.1')];
  const { clock, poll } = watchNeighbours(['10.0.0.1'], { members: () => members });
  await poll();
  t.strictSame(await poll(), ['10.0.0.1 theirs-b']);
  await clock.pass(2_000);
  t.strictSame(await poll(), ['10.0.0.1 theirs-a', '10.0.0.1 theirs-b']);
});

t.test("at most two tables are read in a round, each at the port of its pod's member", async (t) => {
  const addresses = hostsUpTo(3);
  const { asked, poll } = watchNeighbours(addresses, {
    members: () => [member('silent', '10.1.0.1', { port: 7000 })],
    instances: () => addresses.map((address) => instance(`id-${address}`, address)),
  });
  t.strictSame(await poll(), ['10.1.0.0 theirs', '10.1.0.2 theirs']);
  t.strictSame(asked.tables, ['10.1.0.0:7946', '10.1.0.2:7946']);
  await poll();
  t.equal(asked.tables.at(-1), '10.1.0.1:7000');
});

t.test('a name is not foreign if our ring had it at that address before the pod did', async (t) => {
  const placesWith = (change: Partial<NeighboursOptions>) => watchNeighbours(['10.0.0.1'], change).poll();
  const [current, long] = [member('theirs', '10.0.0.1'), { addressSinceMs: 0 }];
  t.strictSame(await placesWith({ members: () => [{ ...current, ...long }] }), []);
  const elsewhere = {
    members: () => [member('theirs', '10.0.0.2', long), current],
    instances: () => [instance('theirs', '10.0.0.2', 0)],
  };
  t.strictSame(await placesWith(elsewhere), ['10.0.0.1 theirs']);
});

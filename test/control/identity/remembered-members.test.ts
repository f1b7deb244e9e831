/** When a ring is written to the state file, and what is taken from it. */
import t from 'tap';
import type { RememberedAddress } from '../../../src/control/adoption/readiness/remembered.ts';
import type { RingMemory } from '../../../src/control/adoption/state-format.ts';
import {
  createRememberedMembers,
  MEMBERS_CHECK_INTERVAL_MS,
} from '../../../src/control/identity/remembered-members.ts';
import type { IndirectJoin } from '../../../src/core/gossip/indirect-joins.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { row } from '../adoption/readiness/evidence-rows.ts';

const WINDOW_MS = 600_000;
const A = '10.0.0.1';

function stand(...aged: readonly number[]) {
  const clock = createFakeClock();
  const startMs = clock.now();
  const addresses = aged.map(
    (ageMs, i): RememberedAddress => ({
      address: `10.0.0.${i + 1}`,
      atMs: startMs - ageMs,
      ownMs: 0,
      sharedMs: 0,
      members: [],
    }),
  );
  const now = {
    evidence: [] as ReturnType<typeof row>[],
    dns: true,
    isResting: false,
    app: undefined as RingMemory['app'],
    appPort: undefined as RingMemory['appPort'],
    labelVerification: undefined as RingMemory['labelVerification'],
  };
  const saved: RingMemory[] = [];
  const remembering = createRememberedMembers({
    clock,
    windowMs: WINDOW_MS,
    before: { transport: 'dskit', addresses },
    currentFacts: () => ({ evidence: now.evidence, isShared: () => false, ownMs: () => 0, holderOf: () => undefined }),
    answered: () => now.dns,
    transport: () => undefined,
    isResting: () => now.isResting,
    app: () => now.app,
    labelVerification: () => now.labelVerification,
    appPort: () => now.appPort,
    save: (ring) => saved.push(ring),
  });
  return { clock, startMs, now, saved, remembering };
}

t.test('written when members came or went, and a few times in the window', async (t) => {
  const { clock, now, saved, remembering } = stand();
  remembering.start();
  now.evidence = [row()];
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  matches(t, saved, [{ transport: 'dskit', addresses: [{ address: A, members: [{ name: 'm-1' }] }] }]);
  await clock.pass(WINDOW_MS / 10 - MEMBERS_CHECK_INTERVAL_MS);
  t.equal(saved.length, 1);
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  t.equal(saved.length, 2, 'because its times grow old');
  now.evidence = [row(), row({ name: 'm-2', address: '10.0.0.2' })];
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  t.equal(saved.length, 3);
  remembering.stop();
  t.equal(saved.length, 4, 'at the end once more');
  await clock.pass(WINDOW_MS);
  t.equal(saved.length, 4);
});

t.test('nothing is known for longer than the window, nor by a clock that was put back', async (t) => {
  const { clock, startMs, remembering } = stand(0, WINDOW_MS, WINDOW_MS + 1, -1_000, -WINDOW_MS - 1);
  t.strictSame(
    remembering.all().map(({ address, atMs }) => `${address} ${startMs - atMs}`),
    ['10.0.0.1 0', `10.0.0.2 ${WINDOW_MS}`, '10.0.0.4 0'],
  );
  await clock.pass(1);
  t.strictSame([remembering.of('10.0.0.2'), remembering.of('10.0.0.1')?.address], [undefined, A]);
});

t.test('without DNS only an answer of the member itself makes what is remembered younger', async (t) => {
  const { clock, startMs, now, saved, remembering } = stand(60_000, 60_000);
  now.dns = false;
  now.evidence = [row({ address: A }), row({ address: '10.0.0.2' })];
  remembering.start();
  remembering.confirm(A);
  remembering.confirm('10.0.0.9');
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  t.strictSame(
    saved[0]?.addresses.map(({ address, atMs }) => `${address} ${startMs - atMs}`),
    [`${A} 0`, '10.0.0.2 60000'],
  );
  now.dns = true;
  await clock.pass(WINDOW_MS / 10);
  t.strictSame(
    saved.at(-1)?.addresses.map(({ atMs }) => atMs > startMs),
    [true, true],
  );
});

t.test('fences that started at different times write at the same moment', async (t) => {
  const counts = [1_000, 7_000].map(async (laterMs) => {
    const { clock, startMs, saved, remembering } = stand();
    await clock.pass(MEMBERS_CHECK_INTERVAL_MS - (startMs % MEMBERS_CHECK_INTERVAL_MS) + laterMs);
    remembering.start();
    await clock.pass(MEMBERS_CHECK_INTERVAL_MS - laterMs - 1);
    const before = saved.length;
    await clock.pass(1);
    return [before, saved.length];
  });
  for (const count of counts) t.strictSame(await count, [0, 1]);
});

t.test('that the app has listened is written at the next look', async (t) => {
  const { clock, now, saved, remembering } = stand();
  remembering.start();
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  now.appPort = 'used';
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  t.strictSame(
    saved.map(({ appPort }) => appPort),
    [undefined, 'used'],
  );
});

t.test('whether the app verifies its label is saved at the next check', async (t) => {
  const { clock, now, saved, remembering } = stand();
  remembering.start();
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  now.labelVerification = { runId: 'run-1', verifies: true };
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  t.strictSame(saved.at(-1)?.labelVerification, now.labelVerification);
  remembering.stop();
});

t.test('joins outlive a restart, and their end is written at the next look', async (t) => {
  const join: IndirectJoin = { address: A, direction: 'outbound', hasLabel: false, members: [] };
  const clock = createFakeClock();
  const joins: IndirectJoin[] = [];
  const saved: RingMemory['joins'][] = [];
  createRememberedMembers({
    ...{ clock, windowMs: WINDOW_MS, answered: () => true, transport: () => undefined, app: () => undefined },
    before: { transport: undefined, addresses: [], joins: [join] },
    currentFacts: () => ({ evidence: [], isShared: () => false, ownMs: () => 0, holderOf: () => undefined }),
    labelVerification: () => undefined,
    appPort: () => undefined,
    joins: { all: () => [...joins], add: (one) => joins.push(one) },
    save: (ring) => saved.push(ring.joins),
  }).start();
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  joins.pop();
  await clock.pass(MEMBERS_CHECK_INTERVAL_MS);
  t.strictSame(saved, [[join], undefined]);
});

t.test("a resting fence saves a change of the app's label at once, and its members later", async (t) => {
  const { clock, now, saved, remembering } = stand();
  now.isResting = true;
  remembering.start();
  const savedAfter = async (ms: number) => {
    await clock.pass(ms);
    return saved.splice(0).map(({ app, addresses }) => [app, addresses.length]);
  };
  await savedAfter(MEMBERS_CHECK_INTERVAL_MS);
  now.app = { label: Uint8Array.of(1), wire: 'own' } as RingMemory['app'];
  now.evidence = [row()];
  t.strictSame(await savedAfter(2 * MEMBERS_CHECK_INTERVAL_MS), [[now.app, 0]]);
  t.strictSame(await savedAfter(WINDOW_MS / 10), [[now.app, 1]]);
  now.evidence = [row(), row({ name: 'm-2', address: '10.0.0.2' })];
  now.dns = false;
  remembering.stop();
  t.strictSame(await savedAfter(0), [[now.app, 2]], 'a fence that stops saves what it knows');
});

/** test/control/fence/repairs.test.ts has the cases in which a survivor may be reconnected. */
import t from 'tap';
import { ownershipOf } from '../../../../src/control/adoption/readiness/ownership.ts';
import type { MemberTableAnswer } from '../../../../src/control/identity/repair/join-veto.ts';
import { reconnectSurvivors, type SurvivorOptions } from '../../../../src/control/identity/repair/survivors.ts';
import { MISSED_REFUTATION_KEPT_MS } from '../../../../src/core/gossip/missed-refutations.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { row } from '../../../core/gossip/frames.ts';
import { createDice } from '../../../days/draw.ts';

const APP = '10.0.0.1';
const UNUSED = { zone: '', timestamp: 0, registered: 0, readOnly: false, tokens: 0 };
const MINUTE_MS = 60_000;

/** The survivors never accept the app. `instances` are in their hash ring only. */
function splitRing(size: number, instances: MemberTableAnswer['instances'] = [], more: Partial<SurvivorOptions> = {}) {
  const clock = createFakeClock();
  const addresses = Array.from({ length: size }, (_, index) => `10.0.1.${index + 1}`);
  const sent = { reads: 0, introductions: 0 };
  const stop = reconnectSurvivors({
    clock,
    port: 7946,
    portAt: () => 7946,
    survivors: () => addresses.map((address) => ({ address, transport: 'native', atMs: clock.now() })),
    accusers: () => [],
    aliveCount: () => 1,
    probeOwnership: async () => true,
    facts: () => ({
      ownershipOf: () => ownershipOf({ foreignLabel: undefined }, undefined),
      isListed: (address) => addresses.includes(address),
      isAdmitted: () => true,
    }),
    quarantine: () => undefined,
    isLocal: (address) => address === APP,
    toApp: async () => ({ outcome: 'table', rows: [row('app', 'alive', APP)], instances: [] }),
    async toPeer({ address }, rows) {
      sent[rows.length === 0 ? 'reads' : 'introductions']++;
      return { outcome: 'table', rows: [row(`peer-${address}`, 'alive', address)], instances };
    },
    onJoined() {},
    ...more,
  });
  return { clock, sent, stop };
}

t.test('a lasting split costs one attempt a minute, however many members are missing', async (t) => {
  const { clock, sent, stop } = splitRing(250);
  await clock.pass(5 * MINUTE_MS);
  const before = sent.introductions;
  await clock.pass(10 * MINUTE_MS);
  const rounds = sent.introductions - before;
  t.ok(rounds >= 24 && rounds <= 30, `${rounds} rounds, three for each attempt`);
  stop();
  t.equal(clock.planned(), 0);
});

t.test('a hash ring instance that only the other half has must be at a listed address', async (t) => {
  const isIntroduced = async (address: string) => {
    const { clock, sent } = splitRing(1, [{ key: 'ring', id: 'ingester-7', address, state: 'ACTIVE', ...UNUSED }]);
    await clock.pass(MINUTE_MS);
    return sent.introductions > 0;
  };
  t.strictSame([await isIntroduced('10.0.1.1:9095'), await isIntroduced('10.9.0.1:9095')], [true, false]);
});

t.test("the app's half must not bring a member at an unlisted address to the survivor either", async (t) => {
  const isIntroduced = async (state: 'alive' | 'dead', address: string, survivorKnowsIt = false) => {
    const other = row('other', state, address);
    let introductions = 0;
    const { clock } = splitRing(2, [], {
      survivors: () => [{ address: '10.0.1.1', transport: 'native', atMs: 0 }],
      toApp: async () => ({ outcome: 'table', rows: [row('app', 'alive', APP), other], instances: [] }),
      async toPeer({ address }, rows) {
        if (rows.length > 0) introductions++;
        const known = survivorKnowsIt ? [other] : [];
        return { outcome: 'table', rows: [row('survivor', 'alive', address), ...known], instances: [] };
      },
    });
    await clock.pass(10_000);
    return introductions > 0;
  };
  t.equal(await isIntroduced('alive', '10.9.0.1'), false);
  t.equal(await isIntroduced('alive', '10.0.1.2'), true, 'a listed member');
  t.equal(await isIntroduced('dead', '10.9.0.1'), true, 'a join does not spread dead members');
  t.equal(await isIntroduced('alive', '10.9.0.1', true), true, 'both halves already have it');
});

t.test('the fences of a large ring share the attempts, so that few reach each survivor', async (t) => {
  t.capture(Math, 'random', createDice('survivors').random);
  const [alive, survivors] = [300, 3];
  const fences = Array.from({ length: alive }, () => splitRing(survivors, [], { aliveCount: () => alive }));
  for (const { clock } of fences) await clock.pass(MINUTE_MS);
  const attempts = fences.reduce((sum, { sent }) => sum + sent.introductions, 0) / 3;
  // Each fence has five turns in its first minute.
  t.ok(attempts >= survivors && attempts <= 10 * survivors, `${attempts} attempts in the first minute`);
});

t.test('a fence that skips its turn still answers an accuser at once', async (t) => {
  let accusers: ReturnType<SurvivorOptions['accusers']> = [];
  const { clock, sent } = splitRing(1, [], { aliveCount: () => Number.MAX_SAFE_INTEGER, accusers: () => accusers });
  await clock.pass(2 * MINUTE_MS);
  t.equal(sent.introductions, 0);
  accusers = [{ address: '10.0.1.1', transport: 'native', atMs: clock.now() }];
  await clock.pass(MISSED_REFUTATION_KEPT_MS);
  t.ok(sent.introductions > 0);
});

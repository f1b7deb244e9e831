/** test/control/fence/repairs.test.ts has the cases in which a survivor may be reconnected. */
import t from 'tap';
import { ownershipOf } from '../../../src/control/adoption/readiness/ownership.ts';
import type { MemberTableAnswer } from '../../../src/control/identity/join-veto.ts';
import { reconnectSurvivors } from '../../../src/control/identity/survivors.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { row } from '../../core/gossip/frames.ts';

const APP = '10.0.0.1';
const UNUSED = { zone: '', timestamp: 0, registered: 0, readOnly: false, tokens: 0 };
const MINUTE_MS = 60_000;

/** The survivors never accept the app. `instances` are in their hash ring only. */
function splitRing(size: number, instances: MemberTableAnswer['instances'] = []) {
  const clock = createFakeClock();
  const addresses = Array.from({ length: size }, (_, index) => `10.0.1.${index + 1}`);
  const sent = { reads: 0, introductions: 0 };
  const stop = reconnectSurvivors({
    clock,
    port: 7946,
    portAt: () => 7946,
    survivors: () => addresses.map((address) => ({ address, transport: 'native', atMs: clock.now() })),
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

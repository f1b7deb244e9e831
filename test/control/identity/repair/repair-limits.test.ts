/** Repairs give up in time, spare the ring, and never act on a table that they cannot attribute. */
import t from 'tap';
import { type Ownership, ownershipOf } from '../../../../src/control/adoption/readiness/ownership.ts';
import {
  createJoinRetries,
  type IntroductionOptions,
  introduce,
} from '../../../../src/control/identity/repair/join-retries.ts';
import {
  halfOf,
  type JoinFacts,
  type RingHalf,
  vetoOfLateJoin,
} from '../../../../src/control/identity/repair/join-veto.ts';
import {
  PROOF_WAIT_MS,
  REJOIN_MS,
  type RejoinOptions,
  rejoin,
} from '../../../../src/control/identity/repair/rejoin.ts';
import { refusalOfRejoin } from '../../../../src/control/identity/repair/rejoin-decision.ts';
import { reconnectSurvivors } from '../../../../src/control/identity/repair/survivors.ts';
import type { PushPullAnswer } from '../../../../src/control/probe/push-pull.ts';
import { OpenJoins } from '../../../../src/core/gossip/open-joins.ts';
import type { PushPullNode } from '../../../../src/core/protocol/messages.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { row } from '../../../core/gossip/frames.ts';
import { matches } from '../../../matches.ts';

const [APP, PEER] = ['10.0.0.1', '10.0.0.2'];
const APP_ROW = row('app', 'alive', APP);
const PEER_ROW = row('peer', 'alive', PEER);
const UNPROVEN = ownershipOf({ foreignLabel: undefined }, undefined);
const BY_LABEL = ownershipOf({ foreignLabel: Uint8Array.of(1) }, undefined);
const BY_POD = ownershipOf({ foreignLabel: undefined, isOtherPod: true }, undefined);
const JOIN = { address: PEER, transport: 'native', atMs: 0 } as const;

const table = (...rows: PushPullNode[]): PushPullAnswer => ({ outcome: 'table', rows, instances: [] });
const factsWith = (owners: Readonly<Record<string, Ownership>> = {}): JoinFacts => ({
  ownershipOf: (name) => owners[name] ?? UNPROVEN,
  isListed: () => true,
  isAdmitted: () => true,
});

/** Neither side ever accepts the other. */
const APART: IntroductionOptions = {
  port: 7946,
  portAt: () => 7946,
  probeOwnership: async () => true,
  facts: () => factsWith(),
  quarantine: () => undefined,
  isLocal: (address) => address === APP,
  toApp: async () => table(APP_ROW),
  toPeer: async ({ address }) => table(row('peer', 'alive', address)),
  onJoined() {},
};

t.test('a join is put off if either side does not answer, or does not list itself', async (t) => {
  t.equal(await introduce(APART, JOIN, false), 'rows_sent');
  for (const side of ['toApp', 'toPeer']) {
    for (const answer of [table(), { outcome: 'failed' }])
      t.equal(await introduce({ ...APART, [side]: async () => answer }, JOIN, false), 'later');
  }
});

t.test('only a few joins are retried at once, and the others get their turn', async (t) => {
  const [clock, joins] = [createFakeClock(), new OpenJoins()];
  const addresses = [2, 3, 4, 5, 6, 7].map((host) => `10.0.0.${host}`);
  for (const address of addresses) joins.renew(address, clock.now(), 'native');
  const tried: string[] = [];
  const { promise, resolve } = Promise.withResolvers<boolean>();
  const probeOwnership = (address: string) => {
    tried.push(address);
    return promise;
  };
  const retries = createJoinRetries({ ...APART, clock, joins, listed: () => addresses, probeOwnership });
  t.teardown(retries.stop);
  retries.start();
  t.strictSame(tried, [], "the app's own join may still succeed");
  await clock.pass(5_000);
  t.equal(tried.length, 4);
  resolve(false);
  await clock.pass(1_000);
  t.equal(new Set(tried).size, 6);
});

t.test('a survivor is reported as joined only if this fence has introduced it', async (t) => {
  for (const wasApart of [true, false]) {
    const clock = createFakeClock();
    const joined: string[] = [];
    let isApart = wasApart;
    const stop = reconnectSurvivors({
      ...APART,
      clock,
      survivors: () => [JOIN],
      accusers: () => [],
      aliveCount: () => 1,
      toPeer: async () => (isApart ? table(PEER_ROW) : table(PEER_ROW, APP_ROW)),
      async toApp(_, rows) {
        isApart &&= rows.length === 0;
        return isApart ? table(APP_ROW) : table(APP_ROW, PEER_ROW);
      },
      onJoined: (name) => void joined.push(name),
    });
    await clock.pass(60_000);
    stop();
    t.strictSame(joined, wasApart ? ['peer'] : []);
  }
});

const half = (...names: string[]): RingHalf => ({
  members: names.map((name) => ({ name, address: `address of ${name}`, port: 7946 })),
  instances: [],
});

t.test("a listed pod is excused for another cluster label, but not for being another ring's pod", async (t) => {
  t.equal(vetoOfLateJoin(half('app'), half('peer'), factsWith({ peer: BY_LABEL })), undefined);
  matches(t, vetoOfLateJoin(half('app'), half('peer'), factsWith({ peer: BY_POD })), { code: 'foreign', name: 'peer' });
});

t.test('a refused rejoin tells a different cluster label from another ring', async (t) => {
  const whyNot = (peer: Ownership) =>
    refusalOfRejoin(half('app'), half('peer'), [], { ...factsWith({ peer }), isVerifiedForRejoin: () => true });
  matches(t, whyNot(BY_LABEL), /different cluster label/);
  matches(t, whyNot(BY_POD), /which belongs to another ring$/);
});

t.test('an instance that has left its hash ring does not count', async (t) => {
  const unused = {
    key: 'ring',
    address: `${PEER}:9095`,
    zone: '',
    timestamp: 0,
    registered: 0,
    readOnly: false,
    tokens: 0,
  };
  const instances = [
    { ...unused, id: 'a', state: 'LEFT' },
    { ...unused, id: 'b', state: 'ACTIVE' },
  ] as const;
  matches(t, halfOf({ rows: [], instances }).instances, [{ id: 'b' }]);
});

/** Returns the results, and how long the rejoin took. Each request to a peer takes `peerMs`. */
async function timedRejoin(change: Partial<RejoinOptions>, peerMs = 0) {
  const clock = createFakeClock(0);
  const done = rejoin({
    ...APART,
    clock,
    addresses: [PEER],
    hasOwnershipProofSince: async () => true,
    stageConflict: async () => undefined,
    toApp: async () => table(APP_ROW),
    async toPeer(address) {
      await new Promise<void>((resolve) => clock.after(peerMs, resolve));
      return table(row(`peer-${address}`, 'alive', address));
    },
    ...change,
  }).then((results) => ({ results, tookMs: clock.now() }));
  await clock.pass(3 * REJOIN_MS);
  return done;
}

t.test('a rejoin that does not take gives up after a few seconds', async (t) => {
  matches(t, await timedRejoin({}), { results: [{ outcome: 'failed', why: /do not list all/ }], tookMs: 5_000 });
});

t.test('a rejoin waits for proof only of members that are not known to be ours', async (t) => {
  const hasOwnershipProofSince = async () => false;
  matches(t, await timedRejoin({ hasOwnershipProofSince }), {
    results: [{ outcome: 'refused' }],
    tookMs: PROOF_WAIT_MS,
  });
  const ours = factsWith({ [`peer-${PEER}`]: ownershipOf({ foreignLabel: undefined, app: true }, undefined) });
  matches(t, (await timedRejoin({ hasOwnershipProofSince, facts: () => ours })).results, [{ outcome: 'failed' }]);
  t.equal(
    (await timedRejoin({ hasOwnershipProofSince, addresses: [], toApp: async () => table(APP_ROW, PEER_ROW) })).tookMs,
    0,
  );
});

t.test('a rejoin with slow peers ends in time, and says whom it has not tried', async (t) => {
  const addresses = Array.from({ length: 24 }, (_, i) => `10.0.1.${i}`);
  const { results, tookMs } = await timedRejoin({ addresses }, 5_000);
  t.ok(tookMs <= REJOIN_MS + 10_500, `it finishes only its current round: ${tookMs} ms`);
  matches(t, results[0], { why: /do not list all/ });
  matches(t, results[1], { name: String, why: /^timed out/ });
  matches(t, results.at(-1), { name: undefined, why: /^timed out/ }, 'it was not even read');
});

/** When and how a blocked join between the app and one peer is retried. */
import t from 'tap';
import { ownershipOf } from '../../../../src/control/adoption/readiness/ownership.ts';
import { createJoinRetries, type JoinRetriesOptions } from '../../../../src/control/identity/repair/join-retries.ts';
import type { PushPullAnswer } from '../../../../src/control/probe/push-pull.ts';
import { OPEN_JOIN_MS, OpenJoins } from '../../../../src/core/gossip/open-joins.ts';
import type { PushPullNode } from '../../../../src/core/protocol/messages.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { row } from '../../../core/gossip/frames.ts';

const PEER = '10.0.0.2';
const APP_ROW = row('app', 'alive', '10.0.0.1');
const PEER_ROW = row('peer', 'alive', PEER);

function retry(change: Partial<JoinRetriesOptions> = {}, tables = { app: [APP_ROW], peer: [PEER_ROW] }) {
  const clock = createFakeClock();
  const joins = new OpenJoins();
  const state = { events: [] as string[], attempts: 0, listed: [PEER] };
  const sendTo =
    (side: 'app' | 'peer') =>
    async (_join: unknown, rows: readonly PushPullNode[]): Promise<PushPullAnswer> => {
      const before = tables[side];
      tables[side] = [...before, ...rows];
      if (rows.length > 0) state.events.push(`${side} gets ${rows.map(({ Name }) => Name)}`);
      return { outcome: 'table', rows: before, instances: [] };
    };
  const { probeOwnership = async () => true } = change;
  const retries = createJoinRetries({
    clock,
    joins,
    port: 7946,
    portAt: () => 7946,
    listed: () => state.listed,
    facts: () => ({
      ownershipOf: () => ownershipOf({ foreignLabel: undefined }, undefined),
      isListed: () => true,
      isAdmitted: () => true,
    }),
    quarantine: () => undefined,
    isLocal: (address) => address === '10.0.0.1',
    toApp: sendTo('app'),
    toPeer: sendTo('peer'),
    onJoined: (name) => state.events.push(`${name} has joined`),
    ...change,
    probeOwnership(address) {
      state.attempts++;
      return probeOwnership(address);
    },
  });
  joins.renew(PEER, clock.now(), 'native');
  retries.start();
  return { clock, retries, state, isOpen: () => joins.all(clock.now()).length > 0 };
}

t.test('each side learns of the other, and gets only the claims that it must refute', async (t) => {
  const joined = 'peer has joined';
  for (const [name, app, peer, expected] of [
    ['strangers', [], [], ['peer gets app', 'app gets peer', joined]],
    ['they have met since', [PEER_ROW], [APP_ROW], []],
    ['only the app knows the peer', [PEER_ROW], [], ['peer gets app', 'app gets peer']],
    ['only the peer knows the app', [], [APP_ROW], ['peer gets app', 'app gets peer', joined]],
    [
      'the peer was declared dead',
      [row('peer', 'dead', PEER)],
      [APP_ROW],
      ['peer gets app,peer', 'app gets peer', joined],
    ],
    ['the peer has moved', [row('peer', 'alive', '10.0.0.3')], [APP_ROW], ['peer gets app', 'app gets peer', joined]],
    [
      'a predecessor had its address',
      [row('old', 'alive', PEER)],
      [APP_ROW],
      ['peer gets app', 'app gets peer', joined],
    ],
  ] as const) {
    const { clock, state, isOpen } = retry({}, { app: [APP_ROW, ...app], peer: [PEER_ROW, ...peer] });
    await clock.pass(5_000);
    t.strictSame([state.events.slice(0, expected.length || 1), isOpen()], [expected, false], name);
  }
});

t.test('nothing is sent unless exactly one alive member is at each address and port', async (t) => {
  for (const [name, peer, isJoined] of [
    ['two members', [PEER_ROW, row('twin', 'alive', PEER)], false],
    ['a dead predecessor', [PEER_ROW, row('old', 'dead', PEER)], true],
    ['a member on another port', [PEER_ROW, row('wan', 'alive', PEER, { Port: 8302 })], true],
  ] as const) {
    const { clock, state } = retry({}, { app: [APP_ROW], peer: [...peer] });
    await clock.pass(5_000);
    t.equal(state.events.length > 0, isJoined, name);
  }
});

t.test("an unproven peer's table is not read, and its join expires", async (t) => {
  const toPeer = async () => t.fail('the table is read') as never;
  const { clock, state, isOpen } = retry({ probeOwnership: async () => false, toPeer });
  await clock.pass(OPEN_JOIN_MS + 1_000);
  t.notOk(isOpen());
  t.ok(state.attempts > 60 && state.attempts < 100, 'its fence may start at any time, so the pause stays short');
});

t.test(
  'a join with an encrypted peer is reported and retried ever more rarely, while the peer is listed',
  async (t) => {
    for (const outcome of ['encrypted', 'failed'] as const) {
      const { clock, retries, state } = retry({ toPeer: async () => ({ outcome }) });
      await clock.pass(300_000);
      t.strictSame(retries.withoutKeys(), outcome === 'encrypted' ? [PEER] : []);
      t.ok(state.attempts >= 10 && state.attempts < 20);
      state.listed = [];
      await clock.pass(1_000);
      t.strictSame(retries.withoutKeys(), []);
    }
  },
);

t.test('one attempt runs at a time, and sends nothing after the fence has stopped', async (t) => {
  let prove = (_isOurs: boolean) => {};
  const { clock, retries, state } = retry({ probeOwnership: () => new Promise((resolve) => (prove = resolve)) });
  await clock.pass(10_000);
  state.listed = [];
  await clock.pass(1_000);
  state.listed = [PEER];
  await clock.pass(10_000);
  retries.stop();
  prove(true);
  await clock.pass(1_000);
  t.strictSame([state.attempts, state.events, clock.planned()], [1, [], 0]);
});

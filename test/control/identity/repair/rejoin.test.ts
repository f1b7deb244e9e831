/** The course of a rejoin, with played halves that take every row that they are sent. */
import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import { ownershipOf } from '../../../../src/control/adoption/readiness/ownership.ts';
import { REJOIN_MS, type RejoinOptions, rejoin } from '../../../../src/control/identity/repair/rejoin.ts';
import type { PushPullAnswer } from '../../../../src/control/probe/push-pull.ts';
import { tupleOf } from '../../../../src/core/gossip/gossip.ts';
import { NODE_STATE, type PushPullNode } from '../../../../src/core/protocol/messages.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';

const node = (host: number, change: Partial<PushPullNode> = {}): PushPullNode => ({
  ...{ Name: `m${host}`, Addr: Uint8Array.of(10, 0, 0, host), Port: 7946, Incarnation: 1 },
  ...{ State: NODE_STATE.alive, Meta: new Uint8Array(0), Vsn: new Uint8Array(0), ...change },
});

/** The app is m1, and 10.0.0.2 to 10.0.0.5 are listed. */
async function play(halves: PushPullNode[][], change: Partial<RejoinOptions> = {}) {
  const clock = createFakeClock();
  const sent: string[] = [];
  const send = async (address: string, rows: readonly PushPullNode[]): Promise<PushPullAnswer> => {
    const half = halves.find((one) => one.slice(0, 2).some((row) => tupleOf('', row).address === address));
    if (half === undefined) return { outcome: 'failed' };
    const before = [...half];
    if (rows.length > 0)
      sent.push(`${address}: ${rows.map(({ Name, State }) => (State === NODE_STATE.alive ? Name : `${Name} dead`))}`);
    half.push(...rows.filter(({ State }) => State === NODE_STATE.alive));
    return { outcome: 'table', rows: before, instances: [] };
  };
  const result = rejoin({
    clock,
    port: 7946,
    portAt: () => 7946,
    addresses: ['10.0.0.2', '10.0.0.3', '10.0.0.4', '10.0.0.5'],
    facts: () => ({
      ownershipOf: () => ownershipOf({ foreignLabel: undefined }, undefined),
      isListed: () => true,
      isAdmitted: () => true,
    }),
    hasOwnershipProofSince: async () => true,
    stageConflict: async () => undefined,
    isLocal: (address) => address === '10.0.0.1',
    toApp: (rows) => send('10.0.0.1', rows),
    toPeer: send,
    ...change,
  });
  for (let passedMs = 0; passedMs < REJOIN_MS; passedMs += 500) await nextTurn().then(() => clock.pass(500));
  const rows = await result;
  return {
    sent,
    said: typeof rows === 'string' ? [rows] : rows.map(({ name, outcome, why }) => `${name} ${outcome} ${why}`),
  };
}

const twoAndTwo = (): [PushPullNode[], PushPullNode[]] => [
  [node(1), node(2)],
  [node(3), node(4)],
];

t.test('each half gets the living members of the other, and every listed member is accounted for', async (t) => {
  const [here, there] = twoAndTwo();
  there.push(node(2, { State: NODE_STATE.dead }), node(9, { State: NODE_STATE.dead }));
  t.strictSame(await play([here, there]), {
    sent: ['10.0.0.2: m2 dead', '10.0.0.3: m1,m2', '10.0.0.1: m3,m4'],
    said: ['m3 joined undefined', 'm4 joined undefined', 'undefined failed it did not respond to a push/pull'],
  });
});

t.test('a half with an unproven member is told nothing, and a third half is joined', async (t) => {
  const { sent, said } = await play([...twoAndTwo(), [node(5)]], {
    hasOwnershipProofSince: async ({ name }) => name !== 'm4',
  });
  t.strictSame(sent, ['10.0.0.5: m1,m2', '10.0.0.1: m5']);
  matches(t, said, [/^m3 refused the other half has the member m4/, /^m4 refused/, /^m5 joined/]);
});

t.test('what an address shows does not prove a member on another port there', async (t) => {
  const [here, there] = twoAndTwo();
  there.push(node(4, { Name: 'neighbour', Port: 7947, State: NODE_STATE.suspect }));
  const { sent, said } = await play([here, there]);
  t.strictSame(sent, []);
  matches(t, said[0], /refused the other half has the member neighbour/);
});

t.test('an address that gets a new owner after its proof is not joined', async (t) => {
  const [here, there] = twoAndTwo();
  const proves = async () => {
    there.splice(0, 2, node(3, { Name: 'new-owner' }));
    return true;
  };
  const { sent, said } = await play([here, there], { hasOwnershipProofSince: proves });
  t.strictSame(sent, []);
  matches(t, said[0], /refused the other half has the member new-owner/);
});

t.test('a half that does not take the members is not called joined', async (t) => {
  const toPeer = async (): Promise<PushPullAnswer> => ({
    outcome: 'table',
    rows: [node(3), node(4), node(5)],
    instances: [],
  });
  matches(t, (await play(twoAndTwo(), { toPeer })).said[0], /^m3 failed .* do not list all of each other's members/);
  t.strictSame((await play([])).said, ["the fence's own app did not respond to a push/pull"]);
});

t.test('a half whose stage would cut ours off is told nothing', async (t) => {
  const { sent, said } = await play(twoAndTwo(), { stageConflict: async () => 'its fence is at observe' });
  t.strictSame(sent, []);
  matches(t, said, [/refused.*its fence is at observe/, /refused.*its fence is at observe/, /failed/]);
});

t.test('a half that gossips on another port is joined', async (t) => {
  const here = [node(1), node(2), node(4, { Port: 7947, State: NODE_STATE.dead })];
  const there = [node(3, { Port: 7947 }), node(4, { Port: 7947 })];
  const portAt = (address: string): number => (address === '10.0.0.2' ? 7946 : 7947);
  const { sent, said } = await play([here, there], { portAt });
  t.strictSame(sent, ['10.0.0.4: m4 dead', '10.0.0.3: m1,m2', '10.0.0.1: m3,m4']);
  t.strictSame(said.slice(0, 2), ['m3 joined undefined', 'm4 joined undefined']);
});

t.test('a join that breaks off says why', async (t) => {
  const table = (...rows: PushPullNode[]): PushPullAnswer => ({ outcome: 'table', rows, instances: [] });
  /** Gives the responses in order, and repeats the last one. */
  const inTurn =
    (...answers: PushPullAnswer[]) =>
    async () =>
      (answers.length > 1 ? answers.shift() : answers[0]) as PushPullAnswer;
  const peer = table(node(3));
  for (const [change, expected] of [
    [{ toApp: inTurn(table(node(1)), { outcome: 'failed' }) }, /^m3 failed the fence's own app did not respond/],
    [{ toPeer: inTurn(peer, { outcome: 'encrypted' }) }, /^m3 failed 10.0.0.3 encrypts with a key/],
    [{ toPeer: inTurn(peer) }, /^m3 failed the join was started, but the halves .* do not list/],
    [{ toPeer: inTurn(peer, peer, table(node(3), node(9))) }, /^m3 failed the join was started, but now/],
    [{ toPeer: inTurn(table(node(4))) }, /^undefined refused the member list from 10.0.0.3 does not identify/],
  ] as const)
    matches(t, (await play([[node(1)], [node(3)]], { addresses: ['10.0.0.3'], ...change })).said, [expected]);
});

t.test('each member is proven once, and the table of a half is read from few of its members', async (t) => {
  const there = [3, 4, 5, 6, 7, 8, 9].map((host) => node(host));
  const proven: string[] = [];
  const contacted = new Set<string>();
  await play([[node(1)]], {
    addresses: there.map((row) => tupleOf('', row).address),
    hasOwnershipProofSince: async ({ name }) => proven.push(name) > 0,
    async toPeer(address) {
      contacted.add(address);
      return { outcome: 'table', rows: there, instances: [] };
    },
  });
  t.strictSame([proven, contacted.size], [there.map(({ Name }) => Name), 4]);
});

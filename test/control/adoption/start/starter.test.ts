/** Where a fence starts that nobody told its stage. */
import t from 'tap';
import type { StageBounds } from '../../../../src/control/adoption/stage-guard.ts';
import { firstStage } from '../../../../src/control/adoption/start/first-stage.ts';
import type { PeerStage } from '../../../../src/control/adoption/start/peer-stages.ts';
import {
  createStarter,
  QUERIED_FROM_DNS_MAX,
  QUERIED_MAX,
  startFrom,
} from '../../../../src/control/adoption/start/starter.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../../../../src/core/policy/stage.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { configOf } from '../../fence/config-kit.ts';
import { known, NONE } from '../stages.ts';

const OPEN: StageBounds = { labelModes: NONE, ceiling: undefined };

function within(bounds: StageBounds) {
  const config = { ...configOf(), ...bounds };
  return { choose: (peers: readonly PeerStage[]) => firstStage(config, { stateFile: undefined, peers }) };
}

function starterWith(
  stages: Readonly<Record<string, Stage | 'late' | 'starting' | 'provisional'>>,
  change: {
    listed?: () => readonly string[];
    bounds?: StageBounds;
    refused?: readonly string[];
    foundRunning?: boolean;
  } = {},
) {
  const clock = createFakeClock();
  const begun: [Stage, string, string][] = [];
  const asked: string[] = [];
  const starter = createStarter({
    clock,
    waitMs: 2_000,
    foundRunning: change.foundRunning ?? false,
    ...within(change.bounds ?? OPEN),
    listed: change.listed ?? (() => []),
    placeholder: 'observe',
    mayQuery: (address) => !(change.refused ?? []).includes(address),
    async queryStages(addresses, onAnswer) {
      asked.push(...addresses);
      const answerOf = (address: string): PeerStage[] => {
        const stage = stages[address];
        if (stage === 'starting' || stage === 'provisional') return [{ stage: 'observe', status: stage, address }];
        return stage === undefined ? [] : known(stage === 'late' ? 'enforce' : stage);
      };
      const late = addresses.filter((address) => stages[address] === 'late');
      const quick = addresses.filter((address) => !late.includes(address)).flatMap(answerOf);
      clock.after(100, () => onAnswer?.(quick));
      await new Promise<void>((resolve) => clock.after(late.length > 0 ? 5_000 : 100, resolve));
      return [...quick, ...late.flatMap(answerOf)];
    },
    async begin(stage, origin, by) {
      begun.push([stage, origin, by]);
    },
  });
  const seen = (address: string, reached = true) => starter.noteWaitingFrame({ address, reached });
  return { clock, starter, begun, asked, seen };
}

t.test('the least stage that fences report; the clock starts with the first frame', async (t) => {
  const { clock, begun, seen } = starterWith({ '10.0.0.1': 'enforce', '10.0.0.2': 'label' });
  await clock.pass(3_600_000);
  t.strictSame(begun, [], 'the app is not there yet, so nobody waits and nobody is asked');
  void seen('10.0.0.1');
  void seen('10.0.0.2');
  await clock.pass(99);
  t.strictSame(begun, []);
  await clock.pass(1);
  t.strictSame(begun, [['label', 'peers', "based on the peers' fences: 1 at label, 1 at enforce"]]);
  t.equal(await seen('10.0.0.1'), false);
  t.equal(clock.planned(), 0);
});

t.test('nobody answers: the lowest, before the first frame has waited too long', async (t) => {
  const { clock, begun, seen } = starterWith({});
  void seen('10.0.0.1');
  await clock.pass(1_799);
  t.strictSame(begun, []);
  await clock.pass(1);
  t.strictSame(begun, [['observe', 'default', 'no peer has a reachable fence (1 peer was queried)']]);
  const running = starterWith({}, { foundRunning: true });
  void running.seen('10.0.0.1');
  await running.clock.pass(100);
  matches(
    t,
    running.begun,
    [['observe', 'default', 'no peer has a reachable fence (1 peer was queried)']],
    'an app that was found running waits for no further peer',
  );
  const alone = starterWith({});
  void alone.seen('10.0.0.1', false);
  await alone.clock.pass(2_000);
  t.strictSame(alone.asked, [], 'somebody who may be made up is not asked');
  t.strictSame(alone.begun, [['observe', 'default', 'there were no peers to query']]);
});

t.test('an answer that comes too late changes nothing, and one that hangs does not hold up the rest', async (t) => {
  const { clock, begun, seen } = starterWith({ '10.0.0.1': 'late', '10.0.0.2': 'accept' });
  void seen('10.0.0.1');
  void seen('10.0.0.2');
  await clock.pass(60_000);
  matches(t, begun, [['accept', 'peers', "based on the peers' fences: 1 at accept"]]);
  t.equal(begun.length, 1);
  void seen('10.0.0.3');
  await clock.pass(60_000);
  t.equal(begun.length, 1, 'and later frames begin nothing');
});

t.test('who is asked: DNS-listed ones and those that were reached, admitted, each once, so many', async (t) => {
  const many = Array.from({ length: 20 }, (_, i) => `10.0.1.${i}`);
  const { clock, asked, seen } = starterWith({}, { listed: () => many, refused: ['10.0.1.0', '10.9.9.9'] });
  void seen('10.9.9.9');
  for (let i = 0; i < 20; i++) {
    void seen('10.0.0.1');
    void seen(`10.0.2.${i}`);
  }
  await clock.pass(2_000);
  t.equal(asked.length, QUERIED_MAX);
  t.equal(new Set(asked).size, QUERIED_MAX);
  t.strictSame(asked.slice(0, QUERIED_FROM_DNS_MAX), many.slice(1, QUERIED_FROM_DNS_MAX + 1));
  t.notOk(asked.includes('10.9.9.9') || asked.includes('10.0.1.0'), 'who is not admitted, or ourselves, is not asked');
});

t.test('DNS that answers while frames wait is asked from then on', async (t) => {
  let listed: readonly string[] = [];
  const { clock, asked, begun, starter, seen } = starterWith({ '10.0.0.5': 'enforce' }, { listed: () => listed });
  starter.querySources();
  await clock.pass(1_000);
  t.strictSame(asked, [], 'not before a frame waits');
  void seen('10.0.0.1', false);
  listed = ['10.0.0.5'];
  starter.querySources();
  await clock.pass(100);
  t.strictSame(asked, ['10.0.0.5']);
  matches(t, begun, [['enforce', 'peers', "based on the peers' fences: 1 at enforce"]]);
});

t.test('stopped, it lets go of who waits for it and decides nothing', async (t) => {
  const { clock, begun, seen, starter } = starterWith({ '10.0.0.1': 'enforce' });
  const waiting = seen('10.0.0.1');
  starter.stop();
  await waiting;
  await clock.pass(60_000);
  t.strictSame(begun, []);
});

t.test('from every set of reports: next to all of them where that is possible, never out of bounds', async (t) => {
  const low: StageBounds = { labelModes: NONE, ceiling: { stage: 'accept', why: 'egress' } };
  const translating: StageBounds = { labelModes: { ...NONE, wire: 'own' }, ceiling: undefined };
  for (let mask = 0; mask < 16; mask++) {
    const stages = STAGES.filter((_, i) => (mask & (1 << i)) !== 0);
    const open = startFrom(known(...stages), stages.length, within(OPEN)).stage;
    const distance = stages.map((stage) => Math.abs(STAGE_INDEX[stage] - STAGE_INDEX[open]));
    const span = stages.length === 0 ? 0 : STAGE_INDEX[stages.at(-1) as Stage] - STAGE_INDEX[stages[0] as Stage];
    if (span <= 2) t.ok(Math.max(0, ...distance) <= 1, `${stages} -> ${open}`);
    if (span <= 1) t.equal(open, stages[0] ?? 'observe', 'the least');
    t.equal(/MORE THAN ONE STAGE APART/.test(startFrom(known(...stages), 4, within(OPEN)).by), span > 1, 'said loudly');
    t.ok(['observe', 'accept'].includes(startFrom(known(...stages), 4, within(low)).stage), 'the ceiling');
    t.not(startFrom(known(...stages), 4, within(translating)).stage, 'observe', 'the floor');
  }
  matches(t, startFrom(known('enforce'), 1, within(low)), {
    stage: 'accept',
    by: /; this fence cannot be at enforce$/,
  });
});

t.test('a frame for a fence that is just as new is released, so that the app goes on to dial the ring', async (t) => {
  const { clock, begun, seen } = starterWith({
    '10.0.0.18': 'starting',
    '10.0.0.19': 'provisional',
    '10.0.0.1': 'enforce',
  });
  for (const address of ['10.0.0.18', '10.0.0.19']) {
    const waiting = seen(address);
    await clock.pass(150);
    t.equal(await Promise.race([waiting, 'still waiting']), true, address);
  }
  const forged = seen('10.0.0.18', false);
  t.strictSame(begun, []);
  const toRing = seen('10.0.0.1');
  await clock.pass(100);
  t.strictSame([await toRing, await forged], [false, false]);
  t.strictSame(begun, [['enforce', 'peers', "based on the peers' fences: 1 at enforce"]]);
});

t.test('once a frame was released early, frames for members without a fence wait only for queries', async (t) => {
  const { clock, begun, seen } = starterWith({ '10.0.0.18': 'provisional' }, { refused: ['192.0.2.1'] });
  const join = seen('10.0.0.18');
  await clock.pass(150);
  t.equal(await join, true);
  void seen('192.0.2.1');
  await clock.pass(150);
  t.strictSame(begun, [], 'a connection from outside the ring does not end the search');
  const ping = seen('10.0.0.5');
  await clock.pass(99);
  t.strictSame(begun, [], 'the member may have a fence that knows the stage');
  await clock.pass(1);
  t.strictSame(begun, [['observe', 'default', "no peer's fence knows the ring's stage yet (2 peers were queried)"]]);
  t.equal(await Promise.race([ping, 'still waiting']), false);
});

t.test('new fences do not use up the queries, however many DNS lists first', async (t) => {
  const young = Array.from({ length: 4 * QUERIED_MAX }, (_, i) => `10.0.1.${i}`);
  const stages = Object.fromEntries(young.map((address) => [address, 'provisional' as const]));
  const { clock, begun, seen } = starterWith(
    { ...stages, '10.0.0.1': 'enforce' },
    { listed: () => [...young, '10.0.0.1'] },
  );
  void seen('10.0.1.0');
  await clock.pass(1_000);
  matches(t, begun, [['enforce', 'peers', /1 at enforce$/]]);
});

t.test('senders of datagrams are left for the search after startup, up to a limit', async (t) => {
  const { clock, starter, seen } = starterWith({}, { refused: ['10.0.0.3'] });
  void seen('10.0.0.3', false);
  for (let i = 0; i < 2 * QUERIED_MAX; i++) void seen(`10.0.1.${i}`, false);
  await clock.pass(1_800);
  t.strictSame(
    starter.peers(),
    Array.from({ length: QUERIED_MAX }, (_, i) => `10.0.1.${i}`),
  );
});

t.test('an outsider that nothing names and any datagram can make up does not start the clock', async (t) => {
  const { clock, begun, seen } = starterWith({ '10.0.0.1': 'enforce' }, { refused: ['192.0.2.1'] });
  t.equal(await seen('192.0.2.1', false), false);
  await clock.pass(60_000);
  t.strictSame(begun, [], 'the app is not there yet');
  t.equal(clock.planned(), 0);
  void seen('10.0.0.1');
  await clock.pass(100);
  matches(t, begun, [['enforce', 'peers', "based on the peers' fences: 1 at enforce"]]);
});

t.test('a peer that hangs for longer than frames wait does not hide the answers of the others', async (t) => {
  const listed = () => ['10.0.0.2', '10.0.0.3'];
  const { clock, begun, seen } = starterWith({ '10.0.0.2': 'late', '10.0.0.3': 'enforce' }, { listed });
  void seen('10.0.0.1');
  await clock.pass(2_000);
  t.strictSame(begun, [['enforce', 'peers', "based on the peers' fences: 1 at enforce"]]);
});

/** Where a fence starts that nobody told its stage. */
import t from 'tap';
import { firstStage } from '../../../src/control/adoption/first-stage.ts';
import type { StageBounds } from '../../../src/control/adoption/stage-guard.ts';
import {
  createStarter,
  FULL_RETRIES,
  QUERIED_FROM_DNS_MAX,
  QUERIED_MAX,
  RETRY_INTERVAL_MS,
  startFrom,
} from '../../../src/control/adoption/starter.ts';
import { STAGE_INDEX, STAGES, type Stage } from '../../../src/core/policy/stage.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { configOf } from '../fence/config-kit.ts';
import { NONE } from './stages.ts';

const OPEN: StageBounds = { labelModes: NONE, ceiling: undefined };

function within(bounds: StageBounds) {
  const config = { ...configOf(), ...bounds };
  return { choose: (peerStages: readonly Stage[]) => firstStage(config, { stateFile: undefined, peerStages }) };
}

function starterWith(
  stages: Readonly<Record<string, Stage | 'late'>>,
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
    contacted: () => [],
    hasJoined: () => true,
    isStageProvisional: () => true,
    mayQuery: (address) => !(change.refused ?? []).includes(address),
    async queryStages(addresses, onAnswer) {
      asked.push(...addresses);
      const found = addresses.map((address) => stages[address]).filter((stage) => stage !== undefined);
      const late = found.includes('late');
      clock.after(100, () => onAnswer?.(found.filter((stage) => stage !== 'late')));
      await new Promise<void>((resolve) => clock.after(late ? 5_000 : 100, resolve));
      return found.map((stage) => (stage === 'late' ? 'enforce' : stage));
    },
    async begin(stage, origin, by) {
      begun.push([stage, origin, by]);
    },
  });
  const seen = (address: string, reached = true) => starter.noteWaitingFrame({ address, reached });
  return { clock, starter, begun, asked, seen };
}

t.test('the least stage that fences report; the clock starts with the first frame', async (t) => {
  const { clock, begun, seen, starter } = starterWith({ '10.0.0.1': 'enforce', '10.0.0.2': 'label' });
  await clock.pass(3_600_000);
  t.strictSame(begun, [], 'the app is not there yet, so nobody waits and nobody is asked');
  seen('10.0.0.1');
  seen('10.0.0.2');
  await clock.pass(99);
  t.strictSame(begun, []);
  await clock.pass(1);
  t.strictSame(begun, [['label', 'peers', "based on the peers' fences: 1 at label, 1 at enforce"]]);
  await starter.ended();
  t.equal(clock.planned(), 0);
});

t.test('nobody answers: the lowest, before the first frame has waited too long', async (t) => {
  const { clock, begun, seen } = starterWith({});
  seen('10.0.0.1');
  await clock.pass(1_799);
  t.strictSame(begun, []);
  await clock.pass(1);
  t.strictSame(begun, [['observe', 'default', 'no peer has a reachable fence (1 peer was queried)']]);
  const running = starterWith({}, { foundRunning: true });
  running.seen('10.0.0.1');
  await running.clock.pass(100);
  matches(
    t,
    running.begun,
    [['observe', 'default', 'no peer has a reachable fence (1 peer was queried)']],
    'an app that was found running waits for no further peer',
  );
  const alone = starterWith({});
  alone.seen('10.0.0.1', false);
  await alone.clock.pass(2_000);
  t.strictSame(alone.asked, [], 'somebody who may be made up is not asked');
  t.strictSame(alone.begun, [['observe', 'default', 'there were no peers to query']]);
});

t.test('an answer that comes too late changes nothing, and one that hangs does not hold up the rest', async (t) => {
  const { clock, begun, seen } = starterWith({ '10.0.0.1': 'late', '10.0.0.2': 'accept' });
  seen('10.0.0.1');
  seen('10.0.0.2');
  await clock.pass(60_000);
  matches(t, begun, [['accept', 'peers', "based on the peers' fences: 1 at accept"]]);
  t.equal(begun.length, 1);
  seen('10.0.0.3');
  await clock.pass(60_000);
  t.equal(begun.length, 1, 'and later frames begin nothing');
});

t.test('who is asked: DNS-listed ones and those that were reached, admitted, each once, so many', async (t) => {
  const many = Array.from({ length: 20 }, (_, i) => `10.0.1.${i}`);
  const { clock, asked, seen } = starterWith({}, { listed: () => many, refused: ['10.0.1.0', '10.9.9.9'] });
  seen('10.9.9.9');
  for (let i = 0; i < 20; i++) {
    seen('10.0.0.1');
    seen(`10.0.2.${i}`);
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
  seen('10.0.0.1', false);
  listed = ['10.0.0.5'];
  starter.querySources();
  await clock.pass(100);
  t.strictSame(asked, ['10.0.0.5']);
  matches(t, begun, [['enforce', 'peers', "based on the peers' fences: 1 at enforce"]]);
});

t.test('stopped, it lets go of who waits for it and decides nothing', async (t) => {
  const { clock, begun, seen, starter } = starterWith({ '10.0.0.1': 'enforce' });
  seen('10.0.0.1');
  starter.stop();
  await starter.ended();
  await clock.pass(60_000);
  t.strictSame(begun, []);
});

t.test('from every set of reports: next to all of them where that is possible, never out of bounds', async (t) => {
  const low: StageBounds = { labelModes: NONE, ceiling: { stage: 'accept', why: 'egress' } };
  const translating: StageBounds = { labelModes: { ...NONE, wire: 'own' }, ceiling: undefined };
  for (let mask = 0; mask < 16; mask++) {
    const stages = STAGES.filter((_, i) => (mask & (1 << i)) !== 0);
    const open = startFrom(stages, stages.length, within(OPEN)).stage;
    const distance = stages.map((stage) => Math.abs(STAGE_INDEX[stage] - STAGE_INDEX[open]));
    const span = stages.length === 0 ? 0 : STAGE_INDEX[stages.at(-1) as Stage] - STAGE_INDEX[stages[0] as Stage];
    if (span <= 2) t.ok(Math.max(0, ...distance) <= 1, `${stages} -> ${open}`);
    if (span <= 1) t.equal(open, stages[0] ?? 'observe', 'the least');
    t.equal(/MORE THAN ONE STAGE APART/.test(startFrom(stages, 4, within(OPEN)).by), span > 1, 'said loudly');
    t.ok(['observe', 'accept'].includes(startFrom(stages, 4, within(low)).stage), 'the ceiling');
    t.not(startFrom(stages, 4, within(translating)).stage, 'observe', 'the floor');
  }
  matches(t, startFrom(['enforce'], 1, within(low)), { stage: 'accept', by: /; this fence cannot be at enforce$/ });
});

t.test('a fence that answers after the start is still heard, once, and the asking ends', async (t) => {
  const stages: Record<string, Stage | 'late'> = {};
  const { clock, begun, seen } = starterWith(stages);
  seen('10.0.0.1');
  await clock.pass(1_800);
  t.equal(begun.length, 1);
  await clock.pass(3 * RETRY_INTERVAL_MS);
  t.equal(begun.length, 1, 'nobody answers yet');
  stages['10.0.0.1'] = 'enforce';
  await clock.pass(RETRY_INTERVAL_MS + 200);
  t.strictSame(begun.slice(1), [
    ['enforce', 'peers', "based on the peers' fences: 1 at enforce (queried again after startup)"],
  ]);
  stages['10.0.0.1'] = 'label';
  await clock.pass(10 * RETRY_INTERVAL_MS);
  t.equal(begun.length, 2, "what they say later is nobody's start");
  t.equal(clock.planned(), 0);
});

t.test('who was heard while the app was still on its way is asked late', async (t) => {
  const { clock, begun, asked, seen } = starterWith({ '10.0.0.1': 'enforce' }, { refused: ['10.0.0.3'] });
  seen('10.0.0.1', false);
  seen('10.0.0.3', false);
  for (let i = 0; i < 2 * QUERIED_MAX; i++) seen(`10.0.1.${i}`, false);
  await clock.pass(1_800);
  t.strictSame(asked, [], 'not while frames wait: whoever the app dials comes first');
  matches(t, begun, [['observe', 'default', /no peers to query/]]);
  await clock.pass(RETRY_INTERVAL_MS + 200);
  t.strictSame(begun.slice(1), [
    ['enforce', 'peers', "based on the peers' fences: 1 at enforce (queried again after startup)"],
  ]);
  t.equal(asked.length, QUERIED_MAX);
  t.notOk(asked.includes('10.0.0.3'), 'nobody who may not be asked');
});

t.test('nobody whose datagrams can be made up takes the place of one that DNS lists', async (t) => {
  const listed: string[] = [];
  const { clock, begun, seen } = starterWith({ '10.0.2.1': 'label' }, { listed: () => listed });
  for (let i = 0; i < QUERIED_MAX; i++) seen(`10.0.1.${i}`, false);
  await clock.pass(1_800);
  listed.push('10.0.2.1');
  await clock.pass(RETRY_INTERVAL_MS + 200);
  t.strictSame(begun.slice(1), [
    ['label', 'peers', "based on the peers' fences: 1 at label (queried again after startup)"],
  ]);
});

t.test('the late asking is bounded, and ends with the starter', async (t) => {
  const lonely = starterWith({});
  lonely.seen('10.0.0.1');
  await lonely.clock.pass(1_800 + (FULL_RETRIES + 2) * (RETRY_INTERVAL_MS + 100));
  t.equal(lonely.asked.length, 1 + FULL_RETRIES);
  t.equal(lonely.clock.planned(), 0);
  const stopped = starterWith({});
  stopped.seen('10.0.0.1');
  await stopped.clock.pass(1_800);
  stopped.starter.stop();
  await stopped.clock.pass(3 * RETRY_INTERVAL_MS);
  t.equal(stopped.asked.length, 1);
});

t.test('an outsider that nothing names and any datagram can make up does not start the clock', async (t) => {
  const { clock, begun, seen, starter } = starterWith({ '10.0.0.1': 'enforce' }, { refused: ['192.0.2.1'] });
  seen('192.0.2.1', false);
  await starter.ended();
  await clock.pass(60_000);
  t.strictSame(begun, [], 'the app is not there yet');
  t.equal(clock.planned(), 0);
  seen('10.0.0.1');
  await clock.pass(100);
  matches(t, begun, [['enforce', 'peers', "based on the peers' fences: 1 at enforce"]]);
});

t.test('a peer that hangs for longer than frames wait does not hide the answers of the others', async (t) => {
  const listed = () => ['10.0.0.2', '10.0.0.3'];
  const { clock, begun, seen } = starterWith({ '10.0.0.2': 'late', '10.0.0.3': 'enforce' }, { listed });
  seen('10.0.0.1');
  await clock.pass(2_000);
  t.strictSame(begun, [['enforce', 'peers', "based on the peers' fences: 1 at enforce"]]);
});

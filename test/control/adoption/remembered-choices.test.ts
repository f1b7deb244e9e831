/** What a fence remembers about how it reached its stage: whether it is provisional, and which command chose it. */
import t from 'tap';
import type { ManualStep } from '../../../src/control/adoption/manual-step.ts';
import { catchUpWith, type FollowingFence, reportedCommandOf } from '../../../src/control/adoption/missed-command.ts';
import { nearestPossible } from '../../../src/control/adoption/stage-guard.ts';
import { changeText, type StageMachineOptions } from '../../../src/control/adoption/stages.ts';
import {
  firstStage,
  type PodStart,
  predecessorOf,
  type StartFacts,
} from '../../../src/control/adoption/start/first-stage.ts';
import { NO_RING } from '../../../src/control/adoption/state-format.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { matches } from '../../matches.ts';
import { configOf } from '../fence/config-kit.ts';
import { known, machineAt, manualStep, NONE, stepTo, wish } from './stages.ts';

/** A machine that lists the kind of the command in each of its writes. */
function storing(stage: Stage, step?: ManualStep, change: Partial<StageMachineOptions> = {}) {
  const stored: string[] = [];
  const persist = async (_: Stage, one: ManualStep | undefined) => void stored.push(one?.kind ?? 'none');
  return { stored, ...machineAt(stage, { start: { stage, origin: 'config', manualStep: step }, persist, ...change }) };
}
const provisionalAt = (stage: Stage) => machineAt(stage, { start: { stage, origin: 'default', isProvisional: true } });

t.test('a provisional stage stays so while it only follows other fences, and ends with a command', async (t) => {
  const { machine, changes } = provisionalAt('observe');
  await machine.follow('accept', 'a peer');
  t.equal(machine.isProvisional(), true);
  await machine.catchUp({ stage: 'accept', manualStep: manualStep('down', 'accept') });
  t.equal(machine.isProvisional(), false);
  await machine.catchUp({ stage: 'observe', manualStep: manualStep('down', 'observe') });
  matches(t, changes, [
    { to: 'accept', force: false },
    { to: 'observe', force: true },
  ]);
});

t.test("peers' stages replace a provisional one in either direction, but a default only raises it", async (t) => {
  const lowered = provisionalAt('label');
  await lowered.machine.begin('accept', 'default', 'nobody');
  await lowered.machine.begin('label', 'default', 'nobody');
  t.strictSame([lowered.machine.stage(), lowered.machine.isProvisional()], ['label', true]);
  await lowered.machine.begin('accept', 'peers', 'a peer');
  matches(t, lowered.changes, [{ to: 'accept', force: false }]);
  await lowered.machine.follow('label', 'a peer');
  t.equal(lowered.machine.isProvisional(), false);
});

t.test('a new setting ends a command only if it says so, and is stored unless the fence is starting', async (t) => {
  const down = manualStep('down', 'observe');
  const cases = [
    [down, true, 'ended'],
    [down, false, 'down'],
    [undefined, true, 'none'],
  ] as const;
  for (const [step, endsCommand, expected] of cases) {
    const { machine, stored } = storing('observe', step);
    await machine.noteNewSetting(endsCommand);
    t.strictSame(stored, [expected]);
  }
  const starting = storing('observe', down, { starting: true });
  await starting.machine.noteNewSetting(true);
  t.strictSame(starting.stored, []);
});

t.test('a fence returns to its configured stage only after a command has ended, and only upwards', async (t) => {
  const stageAfter = async (stage: Stage, step: ManualStep | undefined, configured: Stage) => {
    const { machine, clock } = storing(stage, step, { configuredStage: () => configured, settleMs: () => 1_000 });
    machine.start();
    await clock.pass(10_000);
    return machine.stage();
  };
  t.equal(await stageAfter('observe', manualStep('ended', 'observe'), 'label'), 'label');
  t.equal(await stageAfter('observe', undefined, 'label'), 'observe');
  t.equal(await stageAfter('label', manualStep('ended', 'label'), 'accept'), 'label');
});

t.test('a manual step up does not keep a fence from advancing to a higher target', async (t) => {
  const up = manualStep('up', 'accept', { goal: 'label' });
  const { machine, clock } = storing('accept', up, { goal: () => 'label', settleMs: () => 1_000 });
  machine.start();
  await clock.pass(5_000);
  t.equal(machine.stage(), 'label');
});

t.test('forcing the current stage counts as a step down only at the lowest stage, and only by a user', async (t) => {
  const kindAfter = async (stage: Stage, origin: 'api' | 'config') => {
    const { machine } = machineAt(stage);
    await machine.request(wish(stage, { force: true, origin }));
    return machine.manualStep()?.kind;
  };
  t.equal(await kindAfter('observe', 'api'), 'down');
  t.equal(await kindAfter('label', 'api'), undefined);
  t.equal(await kindAfter('observe', 'config'), undefined);
});

t.test("a manual step down holds at its own stage, and the leader's refusal is not final", async (t) => {
  const { machine } = storing('accept', manualStep('down', 'accept'));
  matches(t, await machine.request(wish('label', { origin: 'ring' })), { ok: false, final: false });
  t.equal(storing('observe', manualStep('down', 'accept')).machine.isManuallyLowered(), false);
});

t.test('a missed step up never lowers a fence', async (t) => {
  const { machine } = machineAt('enforce');
  await machine.applyFleetStep({ kind: 'up', stage: 'accept', sequence: 1, atMs: 1 });
  t.equal(machine.stage(), 'enforce');
});

t.test('a fence that is waiting for its peers does not advance by itself', async (t) => {
  const { machine, clock, waits } = machineAt('observe', { starting: true, auto: true });
  machine.start();
  await clock.pass(5_000);
  t.strictSame(waits, []);
});

t.test('a fence at the default stage counts as having advanced alone only if it is the only member', async (t) => {
  for (const [origin, isSingle, expected] of [
    ['default', true, true],
    ['default', false, false],
    ['peers', true, false],
  ] as const) {
    const { machine } = machineAt('observe', { start: { stage: 'observe', origin }, isSingleMember: () => isSingle });
    await machine.request(wish('accept', { origin: 'auto' }));
    t.equal(machine.advancedAsSingleMember(), expected, `${origin} ${isSingle}`);
  }
});

t.test('a refusal gives its real reason, and the current stage is never refused', async (t) => {
  const { machine, steps } = machineAt('accept', { needsFreshAnswers: () => true });
  steps.set('label', stepTo('label', 'unsafe'));
  t.equal(machine.refusal(wish('label', { isRefreshed: true }))?.why, 'label is not safe');
  t.equal(machine.refusal(wish('accept', { isRefreshed: true })), undefined);
});

t.test('a fence that must translate labels skips only observe', async (t) => {
  const bounds = { labelModes: { ...NONE, wire: 'own' }, ceiling: undefined } as const;
  t.strictSame([nearestPossible('observe', bounds), nearestPossible('label', bounds)], ['accept', 'label']);
});

t.test('a first stage is not logged as a change', async (t) => {
  const first = { from: 'observe', to: 'accept', force: false, by: 'why', step: undefined } as const;
  t.equal(changeText({ ...first, origin: 'default' }), 'stage accept: why');
});

t.test('a fence reports --fleet commands and their end, but no command for itself alone', async (t) => {
  const reported = (step: ManualStep) => reportedCommandOf(step, 'label', 'unset')?.stage;
  t.equal(reported(manualStep('down', 'observe', { isFleet: true, atMs: 1 })), 'observe');
  t.equal(reported(manualStep('ended', 'observe', { atMs: 1 })), 'label', 'an end has the current stage');
  t.equal(reported(manualStep('down', 'observe', { atMs: 1 })), undefined);
  t.equal(reported(manualStep('ended', 'observe')), undefined);
});

t.test('a fence that catches up remembers the stage that it was first lowered from', async (t) => {
  const command = { kind: 'down', stage: 'observe', sequence: 2, atMs: 20, setting: 'unset' } as const;
  const own = manualStep('down', 'accept', { isFleet: true, sequence: 1, atMs: 10, from: 'enforce' });
  const fence: FollowingFence = {
    stage: 'accept',
    isProvisional: false,
    own,
    setting: 'unset',
    configuredAtMs: 0,
    isJoining: false,
    enteredAtMs: 30,
  };
  matches(t, catchUpWith(command, fence)?.manualStep, { kind: 'down', isFleet: true, from: 'enforce' });
  const up = { ...command, kind: 'up', stage: 'label' } as const;
  matches(t, catchUpWith(up, fence)?.manualStep, { kind: 'up', from: 'accept' });
  matches(t, catchUpWith(up, { ...fence, own: { ...own, kind: 'up', isFleet: false } }), { stage: 'label' });
  t.equal(catchUpWith({ ...up, stage: 'observe', sequence: 1, atMs: 10 }, fence), undefined, 'a concurrent step up');
  matches(t, catchUpWith(up, { ...fence, setting: 'label', configuredAtMs: 21 }), {
    stage: 'accept',
    isTentative: true,
  });
});

const RUNNING: PodStart = {
  uid: 'uid',
  foundRunning: true,
  wasGuarded: false,
  ranWithoutRules: false,
  wasPortTaken: false,
  wasNotAdvanced: false,
  isExtraPort: false,
  ringAge: 'old',
  annotatedStage: undefined,
};

function stored(stage: Stage, isProvisional = false, step?: ManualStep): StartFacts['stateFile'] {
  const basis = { setting: undefined, isProvisional };
  return { stageOf: () => stage, manualStepOf: () => step, basisOf: () => basis, ringOf: () => NO_RING };
}

t.test('a stored stage is resumed as it was, unless peers have answered or the ring was turned off', async (t) => {
  const start = (facts: Partial<StartFacts>) =>
    firstStage(configOf(), { stateFile: stored('label'), pod: RUNNING, ...facts });
  matches(t, start({ stateFile: stored('label', true) }), {
    stage: 'label',
    isProvisional: true,
    isInherited: undefined,
  });
  matches(t, start({ peers: known('enforce') }), { stage: 'enforce', origin: 'peers' });
  matches(t, start({ reached: 'observe' }), { stage: 'observe', starting: true });
  matches(t, start({ reached: 'observe', stateFile: stored('accept') }), { stage: 'accept', origin: 'state_file' });
  matches(t, start({ reached: 'accept', stateFile: stored('enforce') }), { stage: 'enforce', origin: 'state_file' });
});

t.test("with gateways, a stored command does not override a pod's configured stage", async (t) => {
  const facts = { stateFile: stored('observe', false, manualStep('down', 'observe')) };
  const config = { ...configOf(), stage: 'label' as const };
  t.equal(firstStage(config, facts).stage, 'observe');
  t.equal(firstStage(config, { ...facts, pod: RUNNING }).stage, 'label');
});

t.test('a fence inherits the stage of the one that it replaces, unless that one was still starting', async (t) => {
  const startAfter = (starting: boolean) => {
    const predecessor = predecessorOf(machineAt('label', { starting }).machine, configOf());
    return firstStage(configOf(), { stateFile: undefined, predecessor });
  };
  matches(t, startAfter(false), { stage: 'label', isInherited: true });
  matches(t, startAfter(true), { stage: 'observe', starting: true });
});

t.test("a pod whose port was taken gets its ring's stage only after it has asked its peers", async (t) => {
  const facts = { stateFile: undefined, pod: { ...RUNNING, wasPortTaken: true }, reached: 'label' } as const;
  t.equal(firstStage(configOf(), facts).stage, 'observe');
  t.equal(firstStage(configOf(), { ...facts, peers: [] }).stage, 'label');
});

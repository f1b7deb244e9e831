import t from 'tap';
import type { ManualStep } from '../../../../src/control/adoption/manual-step.ts';
import type { StageSetting } from '../../../../src/control/adoption/missed-command.ts';
import {
  firstStage,
  type PodStart,
  type Predecessor,
  type StartFacts,
} from '../../../../src/control/adoption/start/first-stage.ts';
import { NO_RING } from '../../../../src/control/adoption/state-format.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import type { FenceConfig } from '../../../../src/inputs/config/resolve.ts';
import { matches } from '../../../matches.ts';
import { configOf } from '../../fence/config-kit.ts';
import { known, manualStep } from '../stages.ts';

const DOWN = manualStep('down', 'observe');

function stored(stage: Stage, step?: ManualStep, podUid = 'uid-1', setting?: StageSetting): StartFacts['stateFile'] {
  return {
    stageOf: () => stage,
    manualStepOf: () => step,
    basisOf: () => ({ setting, isProvisional: false }),
    ringOf: () => ({ ...NO_RING, podUid }),
  };
}

/** By default the pod of a gateway that has restarted. */
function podWith(change: Partial<PodStart> = {}): PodStart {
  return {
    uid: 'uid-1',
    foundRunning: true,
    wasGuarded: false,
    ranWithoutRules: false,
    wasPortTaken: false,
    wasNotAdvanced: false,
    isExtraPort: false,
    ringAge: 'old',
    annotatedStage: undefined,
    ...change,
  };
}

function replaced(stage: Stage, change: Partial<Predecessor> = {}): Predecessor {
  return {
    stage,
    origin: 'ring',
    manualStep: undefined,
    configured: undefined,
    isProvisional: false,
    isDoubtful: false,
    ...change,
  };
}

function start(facts: Partial<StartFacts>, config: Partial<FenceConfig> = {}) {
  return firstStage({ ...configOf(), ...config }, { stateFile: undefined, ...facts });
}

function sourceOf(...given: Parameters<typeof start>): string {
  const { stage, origin, starting } = start(...given);
  return starting ? `asks its peers, else ${stage}` : `${stage} from ${origin}`;
}

t.test('the sources in the order of their rank', async (t) => {
  const ofRing = { reached: 'accept' } as const;
  const ofFile = { ...ofRing, stateFile: stored('label') };
  const ofPredecessor = { ...ofFile, predecessor: replaced('enforce') };
  t.equal(sourceOf(ofPredecessor, { stage: 'observe' }), 'observe from config');
  t.equal(sourceOf(ofPredecessor), 'enforce from ring');
  t.equal(sourceOf(ofFile), 'label from state_file');
  t.equal(sourceOf(ofRing), 'asks its peers, else accept');
  t.equal(sourceOf({ ...ofRing, peers: known('label', 'enforce') }), 'label from peers');
  t.equal(sourceOf({ ...ofRing, peers: known() }), 'accept from default');
  t.equal(sourceOf({ peers: known() }), 'observe from default');
  const { adoption } = configOf();
  t.equal(sourceOf(ofRing, { adoption: { ...adoption, strangerWaitMs: 0 } }), 'accept from default', 'no time to ask');
});

t.test('a new fence keeps a manual step down, but stays within one stage of its peers', async (t) => {
  t.equal(sourceOf({ loweredTo: 'accept', peers: known('label') }), 'accept from peers');
  t.equal(sourceOf({ loweredTo: 'accept', peers: known('label', 'enforce') }), 'label from peers');
  t.equal(sourceOf({ loweredTo: 'observe', peers: known('enforce') }), 'label from peers');
  t.equal(sourceOf({ loweredTo: 'label', peers: known('observe') }), 'observe from peers', 'it never raises the stage');
  t.equal(sourceOf({ loweredTo: 'label', peers: known() }), 'observe from default');
});

t.test('only a new ring starts at the stage that is configured for it', async (t) => {
  const config = { birthStage: 'enforce' } as const;
  t.equal(start({ pod: podWith({ ringAge: 'new' }) }, config).stage, 'enforce');
  t.equal(start({ pod: podWith({ ringAge: 'new' }), ranUnfenced: true }, config).stage, 'enforce');
  t.equal(start({ pod: podWith({ ringAge: 'presumably_new' }) }, config).stage, 'enforce');
  t.equal(start({ pod: podWith({ ringAge: 'presumably_new', wasGuarded: true }) }, config).stage, 'observe');
  t.equal(start({ pod: podWith({ ringAge: 'presumably_new' }), ranUnfenced: true }, config).stage, 'observe');
  t.equal(start({ pod: podWith({ ringAge: 'new' }), reached: 'accept' }, config).stage, 'accept');
  t.equal(start({ pod: podWith() }, config).stage, 'observe');
});

t.test("a stored stage applies only if the pod's ring cannot have moved on", async (t) => {
  const resumes = (change: Partial<PodStart>, stateFile = stored('enforce')) => {
    const { origin, isStoredStateCurrent } = start({ pod: podWith(change), stateFile });
    t.equal(isStoredStateCurrent, origin === 'state_file');
    return isStoredStateCurrent;
  };
  t.equal(resumes({}), true);
  t.equal(resumes({ isExtraPort: true }), true);
  t.equal(resumes({ foundRunning: false }), false, 'a new pod');
  t.equal(resumes({ ranWithoutRules: true }), false);
  t.equal(resumes({ wasNotAdvanced: true }), false, 'a known app after a rollback');
  t.equal(resumes({ wasNotAdvanced: true }, stored('observe', DOWN)), true, 'its step down');
  t.equal(resumes({}, stored('enforce', undefined, 'dropped')), true, 'the first port after a rollback');
  t.equal(resumes({ isExtraPort: true }, stored('enforce', undefined, 'dropped')), false, 'an extra port');
  t.equal(resumes({ isExtraPort: true, wasGuarded: true }), false, 'after a rollback that was called off');
});

t.test("an annotated stage is not where a fence starts, unless it is lower or the ring's first", async (t) => {
  const pod = podWith({ annotatedStage: 'label' });
  t.equal(sourceOf({ pod }), 'asks its peers, else label');
  t.equal(sourceOf({ pod, reached: 'observe' }), 'asks its peers, else observe');
  const late = { pod, peers: known('observe') } as const;
  t.equal(
    sourceOf(late, { stage: 'label' }),
    'observe from peers',
    'a late answer counts after the stage was requested',
  );
  t.equal(start({ pod, predecessor: replaced('accept') }).stage, 'accept');
  t.equal(start({ pod, predecessor: replaced('enforce') }).stage, 'label');
});

t.test('a manual step down outlives a restart and a replacement, but not a new configured stage', async (t) => {
  const held = { stage: 'observe', manualStep: DOWN };
  const stateFile = stored('observe', DOWN, 'uid-1', 'unset');
  matches(t, start({ stateFile }), held);
  matches(t, start({ stateFile }, { stage: 'label' }), { stage: 'label', manualStep: { kind: 'ended' } });
  const predecessor = replaced('observe', { manualStep: DOWN, isDoubtful: true, configured: 'label' });
  matches(t, start({ predecessor, pod: podWith({ ranWithoutRules: true }) }, { stage: 'label' }), held);
  matches(t, start({ predecessor }, { stage: 'accept' }), { stage: 'accept', manualStep: { kind: 'ended' } });
});

t.test('a command overrides the configured stage after a restart, until that setting changes', async (t) => {
  const up = manualStep('up', 'label');
  for (const [stage, step, before, now, expected] of [
    ['observe', DOWN, 'enforce', { stage: 'enforce' }, 'observe down'],
    ['observe', DOWN, 'enforce', {}, 'observe down'],
    ['observe', DOWN, 'enforce', { stage: 'accept' }, 'accept ended'],
    ['observe', DOWN, 'enforce', { stage: 'observe' }, 'observe ended'],
    ['observe', DOWN, 'enforce', { auto: true }, 'observe ended'],
    ['observe', DOWN, 'auto', { auto: true }, 'observe down'],
    ['label', up, 'accept', { stage: 'accept' }, 'label up'],
    ['label', up, 'accept', { stage: 'observe' }, 'observe ended'],
    ['observe', undefined, 'enforce', { stage: 'enforce' }, 'enforce undefined'],
    // Release 0.4.0 does not store the setting.
    ['observe', DOWN, undefined, { stage: 'enforce' }, 'observe down'],
    ['label', up, undefined, { stage: 'accept' }, 'accept ended'],
    ['label', up, undefined, { stage: 'observe' }, 'label up'],
  ] as const) {
    const first = start({ stateFile: stored(stage, step, 'uid-1', before) }, now);
    t.equal(`${first.stage} ${first.manualStep?.kind}`, expected, `${before}, then ${JSON.stringify(now)}`);
  }
  const atGateway = start({ pod: podWith(), stateFile: stored('observe', DOWN, 'uid-1', 'unset') }, { auto: true });
  t.equal(atGateway.manualStep?.kind, 'down', 'with gateways, only a command ends it');
});

t.test('a provisional stage is no evidence, and stays provisional in a fence that inherits it', async (t) => {
  const guess = (stage: Stage) => ({ stage, status: 'provisional' }) as const;
  matches(t, start({ peers: [guess('observe'), ...known('enforce')] }), { stage: 'enforce', isProvisional: false });
  matches(t, start({ peers: [guess('observe')] }), { stage: 'observe', origin: 'default', isProvisional: true });
  matches(t, start({ peers: [guess('enforce')] }), { stage: 'enforce', origin: 'default', isProvisional: true });
  matches(t, start({ peers: [{ stage: 'enforce', status: 'starting' }] }), { stage: 'observe' });
  matches(t, start({ predecessor: replaced('observe', { isProvisional: true }) }), { isProvisional: true });
});

t.test('a fence asks its peers again if the stage of the one that it replaces is doubtful', async (t) => {
  t.equal(start({ predecessor: replaced('accept', { isDoubtful: true }) }).starting, true);
  t.equal(start({ predecessor: replaced('accept'), pod: podWith({ ranWithoutRules: true }) }).starting, true);
});

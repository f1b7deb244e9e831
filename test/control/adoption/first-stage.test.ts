import t from 'tap';
import {
  firstStage,
  type PodStart,
  type Predecessor,
  type StartFacts,
} from '../../../src/control/adoption/first-stage.ts';
import type { ManualStep } from '../../../src/control/adoption/manual-step.ts';
import { NO_RING } from '../../../src/control/adoption/state-file.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import type { FenceConfig } from '../../../src/inputs/config/resolve.ts';
import { matches } from '../../matches.ts';
import { configOf } from '../fence/config-kit.ts';
import { manualStep } from './stages.ts';

const DOWN = manualStep('down', 'observe');

function stored(stage: Stage, step?: ManualStep, podUid = 'uid-1'): StartFacts['stateFile'] {
  return { stageOf: () => stage, manualStepOf: () => step, ringOf: () => ({ ...NO_RING, podUid }) };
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
  return { stage, origin: 'ring', manualStep: undefined, configured: undefined, isProvisional: false, ...change };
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
  t.equal(sourceOf({ ...ofRing, peerStages: ['label', 'enforce'] }), 'label from peers');
  t.equal(sourceOf({ ...ofRing, peerStages: [] }), 'accept from default');
  t.equal(sourceOf({ peerStages: [] }), 'observe from default');
  const { adoption } = configOf();
  t.equal(sourceOf(ofRing, { adoption: { ...adoption, strangerWaitMs: 0 } }), 'accept from default', 'no time to ask');
});

t.test('a new fence keeps a manual step down, but stays within one stage of its peers', async (t) => {
  t.equal(sourceOf({ loweredTo: 'accept', peerStages: ['label'] }), 'accept from peers');
  t.equal(sourceOf({ loweredTo: 'accept', peerStages: ['label', 'enforce'] }), 'label from peers');
  t.equal(sourceOf({ loweredTo: 'observe', peerStages: ['enforce'] }), 'label from peers');
  t.equal(sourceOf({ loweredTo: 'label', peerStages: ['observe'] }), 'observe from peers', 'it never raises the stage');
  t.equal(sourceOf({ loweredTo: 'label', peerStages: [] }), 'observe from default');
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
  const late = { pod, peerStages: ['observe'] } as const;
  t.equal(
    sourceOf(late, { stage: 'label' }),
    'observe from peers',
    'a late answer counts after the stage was requested',
  );
  t.equal(start({ pod, predecessor: replaced('accept') }).stage, 'accept');
  t.equal(start({ pod, predecessor: replaced('enforce') }).stage, 'label');
});

t.test('a manual step down outlives a restart and a replacement, but not a configured stage', async (t) => {
  const held = { stage: 'observe', manualStep: DOWN };
  const stateFile = stored('observe', DOWN);
  matches(t, start({ stateFile }), held);
  matches(t, start({ stateFile }, { stage: 'label' }), { stage: 'label', manualStep: { kind: 'ended' } });
  const predecessor = replaced('observe', { manualStep: DOWN, isProvisional: true, configured: 'label' });
  matches(t, start({ predecessor, pod: podWith({ ranWithoutRules: true }) }, { stage: 'label' }), held);
  matches(t, start({ predecessor }, { stage: 'accept' }), { stage: 'accept', manualStep: { kind: 'ended' } });
});

t.test('a fence asks its peers again if the stage of the one that it replaces is doubtful', async (t) => {
  t.equal(start({ predecessor: replaced('accept', { isProvisional: true }) }).starting, true);
  t.equal(start({ predecessor: replaced('accept'), pod: podWith({ ranWithoutRules: true }) }).starting, true);
});

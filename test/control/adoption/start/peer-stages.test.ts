/** Whose stage a running fence may take while its own is provisional. */
import t from 'tap';
import {
  type PeerStage,
  type RunningFence,
  usableAnswers,
} from '../../../../src/control/adoption/start/peer-stages.ts';

const STARTED_AT_MS = 1_000;
const FENCE: RunningFence = {
  stage: 'accept',
  startedAtMs: STARTED_AT_MS,
  hasJoined: false,
  isChecked: false,
  hasUnfencedMember: false,
};
const LATER = { steppedAtMs: STARTED_AT_MS + 1 };

const known = (stage: PeerStage['stage'], more: Partial<PeerStage> = {}): PeerStage => ({
  stage,
  status: 'known',
  ...more,
});
const provisional = (stage: PeerStage['stage'], more: Partial<PeerStage> = {}) =>
  known(stage, { status: 'provisional', ...more });

t.test("a fence takes another's stage only if that cannot cut off a member or skip a safety check", async (t) => {
  const cases: readonly [string, Partial<RunningFence>, PeerStage, boolean][] = [
    ['a higher stage', {}, known('enforce'), true],
    ['a higher provisional stage', {}, provisional('enforce'), true],
    ['the stage of a starting fence', {}, known('enforce', { status: 'starting' }), false],
    ['a lower stage', {}, known('observe'), true],
    ['a lower provisional stage', {}, provisional('observe'), false],
    ['a lower stage, after its own was checked', { isChecked: true }, known('observe'), false],
    ['a higher stage, after its own was checked', { isChecked: true }, known('label'), true],
    ['label, with an unfenced member', { hasUnfencedMember: true }, known('label'), false],
    ['accept, with an unfenced member', { stage: 'observe', hasUnfencedMember: true }, known('accept'), true],
    ['its own stage, with an unfenced member', { stage: 'label', hasUnfencedMember: true }, known('label'), true],
    ['a step since it started', {}, known('label', LATER), false],
    ['a step before it started', {}, known('label', { steppedAtMs: STARTED_AT_MS }), true],
    ['a later step to its own stage', {}, known('accept', LATER), true],
    ['a later step that would cut it off', {}, known('enforce', LATER), true],
  ];
  for (const [what, fence, answer, isUsable] of cases)
    t.strictSame(usableAnswers({ ...FENCE, ...fence }, [answer]), isUsable ? [answer] : [], what);
});

t.test("a fence whose app has joined stops searching once its stage has proved to be the ring's", async (t) => {
  const cases: readonly [string, Partial<RunningFence>, readonly PeerStage[], boolean][] = [
    ['a peer has stepped on from its stage', {}, [known('label', LATER)], true],
    ['that peer only guesses', {}, [provisional('label', LATER)], false],
    ['another peer knows a stage to take', {}, [known('label', LATER), known('enforce')], false],
    ['it shares label with a new peer', { stage: 'label' }, [provisional('label')], true],
    ['the app is alone', { stage: 'label', hasJoined: false }, [provisional('label')], false],
    ['it shares only accept with a new peer', {}, [provisional('accept')], false],
    ['a new peer is at another stage', { stage: 'label' }, [provisional('enforce')], false],
    ['nobody has responded', { stage: 'label' }, [], false],
  ];
  for (const [what, fence, answers, isConfirmed] of cases)
    t.equal(usableAnswers({ ...FENCE, hasJoined: true, ...fence }, answers) === 'confirmed', isConfirmed, what);
});

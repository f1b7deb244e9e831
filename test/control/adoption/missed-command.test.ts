/** The rules for a `--fleet` command that a fence has missed. test/control/fence/missed-command.test.ts has scenes. */
import t from 'tap';
import type { ManualStep } from '../../../src/control/adoption/manual-step.ts';
import {
  catchUpWith,
  type FollowingFence,
  type ReportedCommand,
} from '../../../src/control/adoption/missed-command.ts';

const DOWN: ReportedCommand = { kind: 'down', stage: 'observe', sequence: 5, atMs: 5_000, setting: 'enforce' };
const FENCE: FollowingFence = {
  stage: 'enforce',
  isProvisional: false,
  own: undefined,
  setting: 'enforce',
  configuredAtMs: undefined,
  isJoining: false,
  enteredAtMs: 0,
};

/** The last entry is the fence's new stage and the kind of its new record. */
type Case = readonly [string, Partial<ReportedCommand>, Partial<FollowingFence>, string | undefined];

function table(name: string, cases: readonly Case[]): void {
  t.test(name, async (t) => {
    for (const [what, command, fence, expected] of cases) {
      const next = catchUpWith({ ...DOWN, ...command }, { ...FENCE, ...fence });
      t.equal(next && `${next.stage} ${next.manualStep.kind}`, expected, what);
    }
  });
}

function own(change: Partial<ManualStep>): { own: ManualStep } {
  return { own: { kind: 'up', stage: 'enforce', from: 'label', isFleet: true, sequence: 4, atMs: 4_000, ...change } };
}

const UP = { kind: 'up', stage: 'label' } as const;
const LOWERED_ALONE = { stage: 'accept', ...own({ kind: 'down', stage: 'accept', isFleet: false }) } as const;

table('a fence follows a later command, and in doubt the one that lowers the stage', [
  ['a later command', {}, own({}), 'observe down'],
  ['an earlier command', {}, own({ sequence: 6, atMs: 6_000 }), undefined],
  ['a concurrent command that lowers', {}, own({ sequence: 5 }), 'observe down'],
  ['a concurrent command that raises', UP, { stage: 'accept', ...own({ sequence: 5 }) }, undefined],
  ['a concurrent step down to its own stage', { stage: 'enforce' }, own({ sequence: 5 }), undefined],
  ['a step up after it was lowered alone', UP, { ...LOWERED_ALONE, enteredAtMs: 4_999 }, 'label up'],
  ['a step up before it was lowered alone', UP, { ...LOWERED_ALONE, enteredAtMs: 5_000 }, undefined],
  ['a step down while its stage is provisional', {}, { isProvisional: true }, 'observe down'],
  ['a step up while its stage is provisional', UP, { stage: 'accept', isProvisional: true }, undefined],
]);

const NEW_POD = { configuredAtMs: DOWN.atMs + 1 };
const newPodAt = (stage: FollowingFence['stage']) => ({ ...NEW_POD, stage, setting: stage });
const AUTO = { ...NEW_POD, setting: 'auto' } as const;

table('a new pod follows an earlier command, unless its setting is a newer choice', [
  ['the same setting', {}, NEW_POD, 'observe down'],
  ['no setting', {}, { ...NEW_POD, setting: 'unset' }, 'observe down'],
  ['a new setting next to the ring', {}, newPodAt('accept'), 'accept ended'],
  ['a new setting that the ring would cut off', {}, newPodAt('label'), 'observe ended'],
  ["a gateway's command", { setting: 'gateway' }, newPodAt('accept'), 'observe down'],
  [
    "a setting below a gateway's command",
    { setting: 'gateway', stage: 'accept' },
    newPodAt('observe'),
    'observe ended',
  ],
  ['a step up over the same setting', { ...UP, setting: 'observe' }, newPodAt('observe'), 'label up'],
  ['a step up over another setting', UP, newPodAt('observe'), 'observe ended'],
  ['a step up that auto has not passed', { ...UP, setting: 'auto' }, { ...AUTO, stage: 'label' }, 'label up'],
  ['a step up that auto has passed', { ...UP, setting: 'auto' }, AUTO, 'enforce ended'],
  ['auto, far below the ring', UP, { ...AUTO, stage: 'observe' }, 'label ended'],
]);

const RESTARTED = { isJoining: true, ...own({ kind: 'ended', isFleet: false, sequence: 5, atMs: 5_000 }) };

table('after a command has ended, a fence moves only if the ring would cut it off', [
  ['the ring is one stage away', { kind: 'ended', stage: 'label' }, {}, 'enforce ended'],
  ['the ring is two stages below', { kind: 'ended', stage: 'accept' }, {}, 'accept ended'],
  ['the ring is two stages above', { kind: 'ended', stage: 'label' }, { stage: 'observe' }, 'label ended'],
  ['its own restart ended the command', {}, RESTARTED, 'observe ended'],
  ['it restarted, and has joined', {}, { ...RESTARTED, isJoining: false }, undefined],
  ['it restarted one stage above the ring', {}, { ...RESTARTED, stage: 'accept' }, undefined],
  ['it restarted far below the ring', UP, { ...RESTARTED, stage: 'observe' }, undefined],
  ['it restarted, and a peer reports an older command', { sequence: 4 }, RESTARTED, undefined],
]);

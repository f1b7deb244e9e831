import t from 'tap';
import { createSnapshot, type Direction, decide } from '../../../src/core/policy/decide.ts';
import {
  appModesOf,
  isUnexpectedLabel,
  learnedAt,
  replacesAppLabel,
  trustedLabel,
} from '../../../src/core/policy/learned-label.ts';
import type { LabelMode, Stage } from '../../../src/core/policy/stage.ts';

const [NONE, RING, OTHER] = [Buffer.from(''), Buffer.from('ring'), Buffer.from('other')];
const UNWRITTEN = {
  label: RING,
  labelModes: { sends: 'none', takes: 'none', wire: 'none' },
  learnedModes: ['sends', 'takes', 'wire'],
} as const;
const modesAt = (stage: Stage, label: Buffer) => appModesOf(UNWRITTEN, learnedAt(stage, label, undefined));

t.test('the modes follow the app, and what is written wins', async (t) => {
  t.strictSame(appModesOf(UNWRITTEN, undefined), { ...UNWRITTEN.labelModes, learnsLabel: true });
  t.strictSame(modesAt('observe', RING), { sends: 'own', takes: 'own', wire: 'own', learnsLabel: true });
  t.equal(modesAt('enforce', OTHER).appLabel, OTHER);
  const learned = learnedAt('observe', RING, undefined);
  t.equal(appModesOf({ ...UNWRITTEN, learnedModes: [] }, learned), UNWRITTEN.labelModes);
  t.equal(appModesOf({ ...UNWRITTEN, learnedModes: ['sends', 'takes'] }, learned).wire, 'none');
});

t.test('at accept the wire stays as it was', async (t) => {
  const before = learnedAt('observe', NONE, undefined);
  const wires = (['observe', 'accept', 'label'] as const).map((stage) => learnedAt(stage, RING, before).wire);
  t.strictSame(wires, ['own', 'none', 'own']);
});

t.test('any label but the learned one is unexpected', async (t) => {
  for (const learned of [NONE, RING, OTHER]) {
    const expected = [NONE, RING, OTHER].filter((label) => !isUnexpectedLabel(modesAt('label', learned), RING, label));
    t.strictSame(expected, [learned]);
  }
  t.notOk(isUnexpectedLabel(UNWRITTEN.labelModes, RING, OTHER), 'a fence that does not learn asks nothing');
});

t.test('another label of the app is replaced in both directions, but not at observe', async (t) => {
  const snapshotOf = (stage: Stage, label: Buffer) =>
    createSnapshot({ ...modesAt(stage, label), stage, shield: true, unterminatedTls: 'reject' });
  const rewrite = (stage: Stage, label: Buffer, direction: Direction, state: LabelMode) =>
    decide({ direction, state }, { admitted: true, proven: true, foreign: false }, snapshotOf(stage, label)).rewrite;
  for (const direction of ['inbound', 'outbound'] as const) {
    t.equal(rewrite('enforce', RING, direction, 'own'), 'keep');
    t.equal(rewrite('enforce', OTHER, direction, 'own'), 'add');
    t.equal(rewrite('observe', OTHER, direction, 'own'), 'keep');
  }
  t.equal(snapshotOf('observe', OTHER).app, undefined);
  const third = Buffer.from('third');
  t.strictSame([snapshotOf('label', OTHER).app?.label, snapshotOf('label', third).app?.label], [OTHER, third]);
  t.equal(
    snapshotOf('label', OTHER).table,
    snapshotOf('label', third).table,
    'labels do not fill the memory with tables',
  );
});

t.test('a trusted label stays on the wire', async (t) => {
  const written = {
    label: Buffer.from('ring'),
    labelModes: { sends: 'none', takes: 'none', wire: 'none' },
    learnedModes: ['sends', 'takes', 'wire'],
  } as const;
  const label = Buffer.from('app');
  const trusted = appModesOf(written, trustedLabel(label));
  t.strictSame([trusted.wire, trusted.appLabel, replacesAppLabel(trusted)], ['own', label, false]);
  t.equal(replacesAppLabel(appModesOf(written, learnedAt('accept', label, undefined))), true);
  t.equal(appModesOf(written, trustedLabel(new Uint8Array(0))).keepsAppLabel, undefined);
});

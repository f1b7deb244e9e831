import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import type { Step } from '../../../src/control/adoption/readiness/readiness.ts';
import {
  refusalOf,
  type StageBounds,
  type StageRequest,
  whyManualStepNeeded,
} from '../../../src/control/adoption/stage-guard.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { fenceAt, row } from './readiness/evidence-rows.ts';

t.test('the refusal of a jump names a way that is open to whoever asked', async (t) => {
  const bounds: StageBounds = { labelModes: { sends: 'none', takes: 'none', wire: 'none' }, ceiling: undefined };
  const step = { readiness: 'safe', against: [], againstTotal: 0 } as unknown as Step;
  const advice = (from: Stage, stage: Stage, origin: StageRequest['origin']) =>
    refusalOf(from, { stage, force: false, origin }, step, bounds)?.why.split('each other: ')[1];
  t.equal(advice('observe', 'label', 'api'), 'change one stage at a time, or force it');
  t.equal(advice('observe', 'label', 'config'), 'change one stage at a time, or set stage: auto');
  t.equal(advice('enforce', 'accept', 'config'), 'change one stage at a time');
});

t.test('a fence steps alone if it is the first of several in a ring with living foreigners', async (t) => {
  const isAlone = (...evidence: Evidence[]) =>
    whyManualStepNeeded('accept', { evidence }, { quarantine: true, command: 'go' })?.endsWith('together: run go') ===
    true;
  const behind = row({ fence: fenceAt('observe') });
  const foreigner = row({ name: 'x', foreignLabel: Uint8Array.of(1) });
  t.equal(isAlone(behind, foreigner), true);
  t.equal(isAlone(behind, row({ quarantined: true })), true);
  t.equal(isAlone(row({ fence: fenceAt('accept', { starting: true }) }), foreigner), true);
  t.equal(isAlone(behind), false, 'not merged');
  t.equal(isAlone(behind, { ...foreigner, state: 'dead' }), false, 'no longer merged');
  t.equal(isAlone(foreigner), false, 'it is the whole ring');
  const isJoined = (to: 'accept' | 'label', one: Evidence) =>
    /To keep one ring, .* To separate them, .* run go/.test(
      whyManualStepNeeded(to, { evidence: [one] }, { quarantine: false, command: 'go' }) ?? '',
    );
  t.equal(isJoined('accept', foreigner), true, 'it may have been joined with another release on purpose');
  t.equal(isJoined('accept', { ...foreigner, state: 'dead' }), false, 'no longer joined');
  t.equal(isJoined('label', foreigner), false, 'people have split them');
  t.equal(isAlone(behind, row({ fence: fenceAt('accept') }), foreigner), false, 'it follows another fence');
});

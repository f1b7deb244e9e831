import t from 'tap';
import { readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import { matches } from '../../../matches.ts';
import { NOW_MS, row, situation } from './evidence-rows.ts';

const STEPS = [
  ['observe', 'accept'],
  ['accept', 'label'],
  ['label', 'enforce'],
] as const;

t.test('a fence that its app bypasses does not advance, but may be lowered', async (t) => {
  const whyBypassed = 'the program has uid 65534';
  for (const [stage, to] of STEPS) {
    t.equal(readiness(to, situation([row()], { stage })).readiness, 'safe');
    matches(t, readiness(to, situation([row()], { stage, whyBypassed })), {
      readiness: 'unsafe',
      against: [{ code: 'fence_bypassed', text: /bypasses the fence, because the program has uid 65534/ }],
    });
  }
  t.equal(readiness('accept', situation([row()], { stage: 'label', whyBypassed })).readiness, 'safe');
});

t.test("a member's bypassed fence stops the other fences too", async (t) => {
  const fence = { outcome: 'fence', stage: 'label', starting: false, atMs: NOW_MS, isBypassed: true } as const;
  const unnamed = { outcome: 'unknown', problem: 'member_unknown', atMs: NOW_MS, isBypassed: true } as const;
  const blocked = { readiness: 'unsafe', against: [{ code: 'fence_bypassed', name: 'm-1' }] };
  for (const [stage, to] of STEPS) matches(t, readiness(to, situation([row({ fence })], { stage })), blocked);
  matches(t, readiness('accept', situation([row({ fence: unnamed })], { stage: 'observe' })), blocked);
  t.equal(readiness('accept', situation([row({ fence })], { stage: 'label' })).readiness, 'safe', 'lowering');
});

import t from 'tap';
import {
  CLOSED_AFTER_REJECTION_MS,
  type KernelPathFacts,
  TABLE_MAX_AGE_MS,
  whyKernelPathIsClosed,
} from '../../../../src/control/adoption/readiness/kernel-path.ts';
import type { Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import { createSnapshot, decide, PEER_VIEWS } from '../../../../src/core/policy/decide.ts';
import { STAGES } from '../../../../src/core/policy/stage.ts';
import { matches } from '../../../matches.ts';
import { dnsRow, NOW_MS, row, situation } from './evidence-rows.ts';

const CALM: KernelPathFacts = {
  ...{ dscpMarks: true, isDskit: true, isAppUp: true, hasSecondLabel: false },
  ...{ isAdvancing: false, hasMergeFindings: false, rejectedMs: 0 },
};
const MEMBER = row({ listed: true });
const OTHER = { name: 'm-2', address: '10.0.0.2' };
const VERIFIES = { sends: 'own', takes: 'own', wire: 'own' } as const;
const why = (change: Partial<Situation>, facts: Partial<KernelPathFacts> = {}) =>
  whyKernelPathIsClosed(situation([MEMBER], change), { ...CALM, ...facts });

t.test('it is open in a calm ring whose bytes the fence would not change', async (t) => {
  t.equal(why({}), undefined);
  t.equal(why({ stage: 'enforce', labelModes: VERIFIES }), undefined);
  t.equal(why({}, { rejectedMs: NOW_MS - CLOSED_AFTER_REJECTION_MS }), undefined, 'a minute after a rejection');
  t.equal(why({ evidence: [MEMBER, row({ ...OTHER, state: 'left' })] }), undefined, 'after a member has left');
  const restarted = [MEMBER, { ...MEMBER, name: 'former', state: 'dead' } as const];
  t.equal(why({ evidence: restarted }), undefined, 'after a restart under another name');
});

t.test('each reason closes it by itself', async (t) => {
  const foreignFence = { outcome: 'unknown', atMs: NOW_MS, problem: 'other_cluster' } as const;
  const cases: readonly [Partial<Situation>, Partial<KernelPathFacts>, RegExp][] = [
    [{}, { dscpMarks: false }, /no DSCP marks/],
    [{}, { whenDown: 'closed' }, /no DSCP marks/],
    [{ inspects: false }, {}, /inspection is off/],
    [{}, { isAppUp: false }, /is not running/],
    [{}, { isDskit: false }, /over TCP without TLS/],
    [{}, { isAdvancing: true }, /next stage is safe/],
    [{ stage: 'observe' }, {}, /observe/],
    [{ stage: 'label' }, {}, /adds, strips or replaces/],
    [{ labelModes: { ...VERIFIES, appLabel: Uint8Array.of(1) } }, {}, /adds, strips or replaces/],
    [{ labelModes: VERIFIES }, { hasSecondLabel: true }, /label is changing/],
    [{ labelModes: { ...VERIFIES, takes: 'any' } }, {}, /does not verify/],
    [{ labelModes: { ...VERIFIES, takesAny: true } }, {}, /does not verify/],
    [{ labelModes: VERIFIES, isLabelShared: true }, {}, /same cluster label/],
    [{ tableMs: NOW_MS - TABLE_MAX_AGE_MS - 1 }, {}, /member list/],
    [{ tableMs: 0 }, {}, /member list/],
    [{}, { hasMergeFindings: true }, /foreign members/],
    [{ evidence: [{ ...MEMBER, foreignLabel: Uint8Array.of(1) }] }, {}, /foreign members/],
    [{ evidence: [{ ...MEMBER, fence: foreignFence }] }, {}, /foreign members/],
    [{}, { rejectedMs: NOW_MS - CLOSED_AFTER_REJECTION_MS + 1 }, /rejected traffic/],
    [{ evidence: [MEMBER, row(OTHER)] }, {}, /^neither DNS nor the pod list includes m-2/],
    [{ evidence: [MEMBER, dnsRow({ address: OTHER.address })] }, {}, /^the ring is missing 10\.0\.0\.2/],
  ];
  for (const [change, facts, text] of cases) matches(t, why(change, facts), text);
});

t.test("where it is open, the fence would pass a member's frames as they are", async (t) => {
  const view = PEER_VIEWS.find((one) => one.admitted && !one.proven && !one.foreign && !one.newOwner);
  const modes = (['none', 'own'] as const).flatMap((sends) =>
    (['none', 'own', 'any'] as const).flatMap((takes) =>
      (['none', 'own'] as const).map((wire) => ({ sends, takes, wire })),
    ),
  );
  const open = STAGES.flatMap((stage) => modes.map((labelModes) => ({ stage, labelModes }))).filter(
    (one) => why(one) === undefined,
  );
  t.equal(open.length, 7);
  for (const { stage, labelModes } of open) {
    const snapshot = createSnapshot({ ...labelModes, stage, shield: true, unterminatedTls: 'pass' });
    for (const direction of ['inbound', 'outbound'] as const)
      matches(t, view && decide({ direction, state: labelModes.sends }, view, snapshot), {
        verdict: 'pass',
        rewrite: 'keep',
      });
  }
});

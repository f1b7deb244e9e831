import t from 'tap';
import { isJoinObsolete, type JoinSources, wouldRejectJoin } from '../../../../src/control/adoption/readiness/joins.ts';
import { objectionText, readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import type { IndirectJoin } from '../../../../src/core/gossip/indirect-joins.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../../src/core/policy/admission.ts';
import { matches } from '../../../matches.ts';
import { fenceAt, NOW_MS, row, situation } from './evidence-rows.ts';

const BALANCER = '10.0.1.254';
const OURS: IndirectJoin = {
  address: BALANCER,
  direction: 'outbound',
  hasLabel: false,
  members: [{ name: 'm-1', address: '10.0.0.1' }],
};
const THEIRS: IndirectJoin = { ...OURS, direction: 'inbound' };
const admitting = (address: string) => createAdmission({ ...NO_ADMISSION_RULES, byListing: true, dns: [address] });

function fateOf(join: IndirectJoin, change: Partial<JoinSources> = {}): string {
  const local = { has: () => false, port: 7946 };
  const sources = { admission: admitting('10.0.0.1'), local, tableMs: NOW_MS, evidence: [row()], ...change };
  if (isJoinObsolete(join, sources)) return 'over';
  return wouldRejectJoin(join, sources) ? 'blocks' : 'kept';
}

t.test('a join blocks until the rules admit its way, unless it was with a foreigner', async (t) => {
  for (const join of [OURS, THEIRS]) {
    t.equal(fateOf(join), 'blocks');
    t.equal(fateOf(join, { admission: admitting(BALANCER) }), 'over');
    t.equal(fateOf(join, { admission: createAdmission(NO_ADMISSION_RULES) }), 'kept', 'rules may come later');
    t.equal(fateOf(join, { evidence: [row({ quarantined: true })] }), 'over');
    const admission = Object.create(admitting('10.0.0.1'), { services: { value: [{ address: BALANCER }] } });
    t.equal(fateOf(join, { admission, evidence: [row({ fence: fenceAt('observe') })] }), 'over', "the ring's Service");
  }
});

t.test('in a merged ring, a foreigner in the answer does not end the join with our own members', async (t) => {
  const foreigner = { name: 'other-1', address: '10.0.9.1' };
  const join = { ...OURS, members: [...OURS.members, foreigner] };
  const fateBeside = (other: Parameters<typeof row>[0]) =>
    fateOf(join, { evidence: [row(other), row({ ...foreigner, listed: false, quarantined: true })] });
  t.equal(fateBeside({ listed: true }), 'blocks');
  t.equal(fateBeside({ listed: false, fence: fenceAt('observe') }), 'blocks');
  t.equal(
    fateBeside({ listed: false, hasRecentOwnLabel: false, fence: undefined }),
    'over',
    'nobody in the answer is known as ours',
  );
});

t.test("another member's join ends with that member, and the app's own outlives all members", async (t) => {
  t.equal(fateOf(OURS, { evidence: [] }), 'blocks');
  t.equal(fateOf(THEIRS, { evidence: [] }), 'over');
  t.equal(fateOf(THEIRS, { evidence: [], tableMs: 0 }), 'kept', 'the fence has just started');
  t.equal(fateOf(THEIRS, { evidence: [row({ state: 'dead' })] }), 'kept');
  t.equal(fateOf({ ...THEIRS, hasLabel: true }), 'kept', 'the label admits it');
  t.equal(fateOf({ ...THEIRS, hasLabel: true }, { isLabelShared: true }), 'blocks');
});

t.test('the objection names the address and both ways to end it', async (t) => {
  const step = readiness('accept', situation([], { stage: 'observe', joins: [OURS, THEIRS] }));
  t.equal(step.readiness, 'unsafe');
  matches(t, step.against.map(objectionText), [
    /^10.0.1.254: the app joined .*admit.cidrs, or .* restart the app/,
    /: m-1 joined/,
  ]);
});

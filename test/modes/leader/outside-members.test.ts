import t from 'tap';
import { type AllowlistFacts, decideAllowlistStatus } from '../../../src/modes/leader/outside-members.ts';

const [NONE, SOME, STRICT] = [{ outsideMembers: [] }, { outsideMembers: ['192.0.2.1'] }, { needsListing: true }];
const decide = (change: Partial<AllowlistFacts>) =>
  decideAllowlistStatus({
    hasExplicitName: false,
    before: undefined,
    reports: [NONE, NONE],
    isComplete: true,
    ...change,
  });

t.test('the label stops admitting once every node has found no outside member', async (t) => {
  t.strictSame(decide({}), STRICT);
  t.strictSame(decide({ hasExplicitName: true, before: STRICT }), {}, 'a written name keeps its meaning');
  t.strictSame(decide({ reports: [NONE, {}] }), {}, 'a gateway is still listening, or is of an earlier release');
  t.strictSame(decide({ isComplete: false }), {}, 'a node is silent');
  t.strictSame(decide({ reports: [NONE, SOME] }), SOME);
});

t.test('both results last', async (t) => {
  t.strictSame(decide({ before: SOME, reports: [{}] }), SOME, 'over a restart');
  t.strictSame(decide({ before: STRICT, reports: [SOME] }), STRICT, 'a later sender opens nothing');
  t.strictSame(decide({ reports: [STRICT, SOME] }), STRICT, 'nor does a deleted object');
});

import t from 'tap';
import type { Evidence } from '../../../src/control/adoption/readiness/evidence.ts';
import type { Situation } from '../../../src/control/adoption/readiness/situation.ts';
import type { PodDirectory } from '../../../src/core/gossip/merge/pod-directory.ts';
import {
  type AllowlistFacts,
  decideAllowlistStatus,
  findOutsideMembers,
} from '../../../src/modes/leader/outside-members.ts';
import { row, situation } from '../../control/adoption/readiness/evidence-rows.ts';
import { fenceState } from '../../control/fence/state-kit.ts';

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

function outsideWith(
  member: Partial<Evidence>,
  pods: readonly object[] = [],
  recorded?: string[],
  change: Partial<Situation> = {},
) {
  const known = situation([row({ address: '192.0.2.1', ...member })], { stage: 'observe', tableMs: 1, ...change });
  const { fence } = fenceState({
    adoption: {
      own: { has: () => false, port: 7946 },
      machine: { stage: () => known.stage },
      admission: { namedBy: (address) => (address.startsWith('10.') ? 'listing' : undefined) },
      evidence: { situation: () => known },
    },
  });
  const directory = { at: () => pods } as unknown as PodDirectory;
  return findOutsideMembers([{ ...fence, env: { ...fence.env, pods: directory } }], recorded);
}

t.test("a member outside the allowlist is found, unless its address is a pod's outdated one", async (t) => {
  const podAt = (listing: string, isPrevious = false) => [{ address: '192.0.2.1', pod: { listing }, isPrevious }];
  t.strictSame(outsideWith({}), ['192.0.2.1']);
  t.strictSame(outsideWith({ address: '10.0.0.1' }), []);
  t.strictSame(outsideWith({ state: 'dead' }), []);
  t.strictSame(outsideWith({ hasRecentOwnLabel: false }), [], 'at observe, only the label would keep it in');
  t.strictSame(outsideWith({}, podAt('placed')), ['192.0.2.1']);
  t.strictSame(outsideWith({}, podAt('placed', true)), []);
  t.strictSame(outsideWith({}, podAt('unlisted')), []);
  t.strictSame(outsideWith({ state: 'dead' }, [], ['192.0.2.7', '10.0.0.7']), ['192.0.2.7'], 'a recorded one stays');
});

t.test('above observe, every live member counts, unless it belongs to another ring', async (t) => {
  t.strictSame(outsideWith({ hasRecentOwnLabel: false }, [], [], { stage: 'accept' }), ['192.0.2.1']);
  t.strictSame(outsideWith({ foreignLabel: Buffer.from('green') }), []);
});

t.test(
  'a new fence reports no result until it has seen a member list at observe, or has run for a minute',
  async (t) => {
    const resultWith = (change: Partial<Situation>) =>
      outsideWith({ state: 'dead' }, [], [], { watchedSinceMs: Number.MAX_SAFE_INTEGER, ...change });
    t.strictSame(resultWith({}), []);
    t.equal(resultWith({ tableMs: 0 }), undefined);
    t.equal(resultWith({ stage: 'accept' }), undefined);
    t.strictSame(resultWith({ stage: 'accept', watchedSinceMs: -60_000 }), []);
    t.strictSame(decide({ reports: [] }), {}, 'a ring without reports stays open');
  },
);

/** One headline for all rings of a process. */
import t from 'tap';
import type { GatewayOverview, Verdict } from '../../../src/control/api/overview.ts';
import { type JudgedRing, overallVerdict, worstRing } from '../../../src/report/verdict/overall.ts';
import { lacks, matches } from '../../matches.ts';

const HEALTHY = { kind: 'own', code: 'isolated', health: 'healthy', protection: 'full' } as const;
const MERGED = { kind: 'merged', code: 'merged', health: 'unhealthy' } as const;
const CUT_OFF = { kind: 'cut_off', code: 'cut_off', health: 'unhealthy' } as const;
const STARTING = { kind: 'no_merge_seen', code: 'still_looking', health: 'no_problem_seen' } as const;
const ADDRESS_ONLY = { ...STARTING, code: 'address_only' } as const;

function ring(cluster: string, verdict: Partial<Verdict> = {}, traffic: JudgedRing['knocks']['kind'] = 'none') {
  const words = { head: `Headline of ${cluster}`, text: `Details of ${cluster}.`, short: '' };
  const knocks = { ...words, kind: traffic, text: `Senders at ${cluster}.` };
  return { cluster, verdict: { ...words, ...HEALTHY, ...verdict }, knocks, problems: [] } satisfies JudgedRing;
}

const overallOf = (...verdicts: readonly Partial<Verdict>[]) =>
  overallVerdict(
    verdicts.map((verdict, i) => ring(`ring-${i}`, verdict)),
    null,
  );

t.test('the worst ring decides the health, and the weakest one the protection', async (t) => {
  matches(t, overallOf({ protection: 'partial' }, MERGED, CUT_OFF), {
    kind: 'cut_off',
    health: 'unhealthy',
    protection: 'partial',
    head: 'Headline of ring-2',
  });
  matches(t, overallOf(MERGED, {}, MERGED), { head: /^2 of 3 rings have merged/, text: /ring-0 and ring-2/ });
});

t.test('healthy rings are called protected only if all of them are', async (t) => {
  matches(t, overallOf({}, {}), { protection: 'full', head: /both rings is healthy and protected$/, text: '' });
  matches(t, overallOf({}, { protection: 'none' }, {}), { protection: 'none', head: /3 rings .* 2 of them are fully/ });
  matches(t, overallOf({ protection: 'partial' }, { protection: 'none' }), { head: /not protected yet$/ });
  matches(t, overallOf({ seen: { members: 3, of: 3 } }, { seen: { members: 2, of: 3 } }), {
    text: /only some members of ring-1\.$/,
  });
});

t.test('a reason for doubt is named only if all doubtful rings share it', async (t) => {
  matches(t, overallOf(STARTING, {}).head, /^Discovering the members of 1 of 2 rings/);
  matches(t, overallOf(ADDRESS_ONLY, {}).head, /^1 of 2 rings is protected by address only/);
  matches(t, overallOf(STARTING, ADDRESS_ONLY).head, /^No merge seen/);
});

t.test('a ring that has opted out or does not gossip counts only if there is no other', async (t) => {
  for (const code of ['opted_out', 'no_gossip']) {
    const unwatched = { kind: 'no_merge_seen', code, protection: 'unknown' } as const;
    matches(t, overallOf(unwatched, {}), { ...HEALTHY, head: 'Headline of ring-1' });
    t.equal(overallOf(unwatched).code, code);
  }
  t.equal(overallOf().code, 'nothing_fenced');
});

t.test('healthy rings hide neither a past merge nor the pods without a fence', async (t) => {
  matches(t, overallOf({}, { lastMerge: '2026-01-31T12:00:00Z' }).text, /^ring-1 had a merge/);
  const textWith = (waiting: number, alone: number) =>
    overallVerdict([ring('a')], { counts: { waiting, alone } } as GatewayOverview).text;
  t.equal(textWith(0, 0), 'Details of a.');
  matches(t, textWith(1, 0), /1 pod is waiting for a fence\.$/);
  matches(t, textWith(0, 1), /1 pod is skipped/);
});

t.test('unexpected senders are mentioned unless a ring is broken, and allowed ones matter most', async (t) => {
  const rings = [ring('a'), ring('b', {}, 'rejected'), ring('c', {}, 'let_in')];
  t.equal(overallVerdict(rings, null).text, 'b: Senders at b. c: Senders at c.');
  matches(t, overallVerdict([...rings, ring('d', {}, 'rejected')], null).text, /allowed in c\..*rejected in b and d\./);
  lacks(t, overallVerdict([...rings, ring('d', MERGED)], null).text, 'Senders');
  t.strictSame([worstRing(rings)?.cluster, worstRing(rings.slice(0, 2))?.cluster], ['c', 'b']);
});

/** Each line that can stand against a step; and, by a model of a ring, that a safe step cuts nobody. */

import t from 'tap';
import { type Evidence, FENCE_PROBLEMS } from '../../../../src/control/adoption/readiness/evidence.ts';
import {
  NO_RULES_NOTE,
  OBJECTION_CODES,
  OBJECTIONS_MAX,
  type ObjectionCode,
  objectionText,
  readiness,
  removable,
  type Step,
} from '../../../../src/control/adoption/readiness/readiness.ts';
import { answerLifeMs, knowsMembers, type Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import { FENCE_PROBLEM_TEXTS, spanText } from '../../../../src/control/adoption/readiness/texts.ts';
import { needsTranslation, STAGE_INDEX, STAGES, type Stage } from '../../../../src/core/policy/stage.ts';
import { containing, matches, startingWith } from '../../../matches.ts';
import { sampleSize } from '../../../property.ts';
import {
  dnsRow,
  fenceAt,
  LEG,
  NO_FENCE,
  NOW_MS,
  probe,
  row,
  SECOND_MS,
  situation,
  WINDOW_MS,
} from './evidence-rows.ts';
import { asYoungPods, cutAt, Dice, drawModel, type Model, newlyCut } from './readiness-model.ts';

const MINUTE_MS = 60 * SECOND_MS;

/** Each line against `to` as [code, cuts, text], and the readiness. */
function said(to: Stage, known: Situation) {
  const step = readiness(to, known);
  return [step.readiness, ...step.against.map((one) => [one.code, one.cuts, objectionText(one)])];
}

/** The code of each objection to a step, and whether the step would cut that member off. */
function objectionsTo(to: Stage, evidence: readonly Evidence[], change: Partial<Situation>): string[] {
  return readiness(to, situation(evidence, change)).against.map(({ code, cuts }) => (cuts ? `${code} cuts` : code));
}

t.test('all that is known speaks for every step', async (t) => {
  const ring = [row(), row({ name: 'm-2', address: '10.0.0.2', probe: { packet: undefined, stream: LEG.answered } })];
  for (const stage of ['observe', 'accept', 'label'] as const) {
    for (const to of ['accept', 'label', 'enforce'] as const) {
      t.strictSame(said(to, situation(ring, { stage })), ['safe'], `${stage} to ${to}`);
    }
  }
  t.strictSame(said('accept', situation([], { stage: 'observe' })), ['safe'], 'nobody else is there, by a full table');
  t.equal(answerLifeMs(1_000), 30_000);
  t.equal(answerLifeMs(60_000), 180_000);
});

t.test('accept: whom the rules do not name', async (t) => {
  const known = situation(
    [
      row({ name: 'tempo-\n1', admitted: false, ownMs: 0 }),
      row({ name: 'proven', address: '10.0.0.2', admitted: false }),
      row({ name: undefined, state: undefined, address: '10.0.0.3', admitted: false }),
    ],
    { stage: 'observe' },
  );
  const text =
    "is not on the allowlist: the local fence would reject the member's unlabelled gossip and send the member nothing. This does not apply if the member's own fence confirms that it belongs to this ring";
  t.strictSame(said('accept', known), [
    'unsafe',
    ['not_admitted', true, `tempo-\\x0a1 10.0.0.1: ${text}`],
    ['not_admitted', false, `proven 10.0.0.2: ${text}`],
  ]);
  t.strictSame(readiness('accept', { ...known, hasRules: false }).notes, [NO_RULES_NOTE]);
});

t.test('accept and label: who left DNS is admitted for the grace alone', async (t) => {
  const rows = [
    row({ name: 'unready', ownMs: 0, leaving: true }),
    row({ name: 'labels', address: '10.0.0.2', leaving: true }),
    row({ name: 'gone', address: '10.0.0.3', ownMs: 0, state: 'dead', leaving: true }),
  ];
  const line = [
    'not_admitted',
    false,
    'unready 10.0.0.1: is no longer in DNS, and is allowed only for the grace period (admit.grace)',
  ];
  t.strictSame(said('accept', situation(rows, { stage: 'observe' })), ['unknown', line]);
  t.strictSame(said('label', situation(rows, { stage: 'accept' })).slice(0, 2), ['unknown', line]);
});

t.test('what a fence said is told with its age, once that is more than a few seconds', async (t) => {
  const at = (stage: Stage, ageMs: number) => fenceAt(stage, { atMs: NOW_MS - ageMs });
  const silent = (ageMs: number) => [row({ fence: at('observe', ageMs), probe: probe(LEG.silent) })];
  const text = (to: Stage, rows: readonly Evidence[], change: Partial<Situation> = {}) =>
    readiness(to, situation(rows, change)).against.map((one) => one.text);
  t.strictSame(text('label', silent(5 * SECOND_MS)), ['drops labelled pings (its fence is at observe)']);
  t.strictSame(text('label', silent(40 * SECOND_MS)), [
    'drops labelled pings (its fence is at observe, reported 40 s ago)',
  ]);
  const old = { fence: at('observe', 40 * SECOND_MS) };
  matches(t, text('label', [row(old)]), [
    /its fence is at observe and must advance to accept first \(reported 40 s ago\)$/,
  ]);
  matches(t, text('label', [row({ ...old, probe: undefined })]), [
    / its app drops labelled gossip \(reported 40 s ago\)$/,
  ]);
  t.strictSame(text('enforce', [row(old)], { stage: 'label' }), ['its fence is at observe (reported 40 s ago)']);
  const ahead = [row({ fence: at('enforce', 40 * SECOND_MS) })];
  matches(t, text('accept', ahead, { stage: 'label' }), [/more than one stage above accept \(reported 40 s ago\)$/]);
});

t.test('label: who does not take the label', async (t) => {
  const old = { ...LEG.answered, answeredMs: NOW_MS - 2 * MINUTE_MS };
  const known = situation([
    row({ name: 'a', fence: fenceAt('observe'), probe: probe(LEG.silent) }),
    row({ name: 'b', probe: { packet: LEG.silent, stream: LEG.answered }, fence: NO_FENCE }),
    row({ name: 'c', probe: { packet: LEG.answered, stream: LEG.silent }, fence: undefined }),
    row({ name: 'd', probe: undefined, fence: fenceAt('accept', { starting: true }) }),
    row({ name: 'e', probe: probe(old), fence: NO_FENCE }),
    row({ name: 'f', address: '10.0.0.7', probe: probe(LEG.silent), state: 'dead' }),
    row({ name: 'g', probe: probe(LEG.silent), state: 'left', listed: true }),
    dnsRow({ address: '10.0.0.9' }),
    row({ name: 'h', fence: fenceAt('observe') }),
    row({ name: 'i', fence: fenceAt('observe'), probe: undefined }),
  ]);
  t.strictSame(
    said('label', known),
    [
      'unsafe',
      ['drops_labelled', true, 'a 10.0.0.1: drops labelled pings (its fence is at observe)'],
      [
        'fence_behind',
        true,
        'i 10.0.0.1: its fence is at observe and does not strip the cluster label, so its app drops labelled gossip',
      ],
      ['never_seen', false, '10.0.0.9: is in DNS, but has never appeared in gossip'],
      ['drops_labelled', false, 'b 10.0.0.1: does not respond to labelled pings over UDP'],
      ['drops_labelled', false, 'c 10.0.0.1: does not respond to labelled pings over TCP'],
      ['not_asked_yet', false, 'd 10.0.0.1: has not been probed with a labelled ping yet (its fence is starting)'],
      ['not_asked_yet', false, 'e 10.0.0.1: has not been probed with a labelled ping yet, last answered 2 min ago'],
      [
        'not_asked_yet',
        false,
        'f 10.0.0.7: is marked dead and cannot be probed, so it may not be ready for the new stage when it returns',
      ],
      ['never_seen', false, 'g 10.0.0.1: is in DNS, but has left the ring'],
      [
        'fence_behind',
        false,
        'h 10.0.0.1: answers labelled pings, but its fence is at observe and must advance to accept first',
      ],
    ].toSorted(byCertainty),
  );
  t.strictSame(said('label', { ...known, evidence: [row({ probe: undefined })], sealedWithoutKeys: true }), [
    'unknown',
    [
      'sealed_without_keys',
      false,
      'gossip is encrypted and the fence has no keys (encryption.keyFiles), so it cannot probe members with labelled pings',
    ],
  ]);
});

function byCertainty(a: unknown, b: unknown): number {
  const key = (value: unknown) =>
    Array.isArray(value) ? `${value[1] ? 1 : 2} ${String(value[2]).replace(/^(10\S+):/, ' $1')}` : '0';
  return key(a) < key(b) ? -1 : 1;
}

t.test('enforce: who does not send the label', async (t) => {
  const sent = { count: 14, sinceMs: NOW_MS - WINDOW_MS, lastMs: NOW_MS - 3 * MINUTE_MS };
  const own = { ownMs: 0 };
  const known = situation(
    [
      row({ name: undefined, state: undefined, address: '10.0.3.9', unlabelled: sent, ...own, fence: undefined }),
      row({ name: 'b', unlabelled: { ...sent, count: 1, sinceMs: NOW_MS - 500 }, ...own, fence: fenceAt('accept') }),
      row({ name: 'c', unlabelled: sent, ...own }),
      row({ name: 'd', unlabelled: sent, fence: NO_FENCE }),
      row({ name: 'e', unlabelled: sent, ambiguous: true }),
      row({ name: 'f', fence: fenceAt('accept') }),
      row({ name: 'g', ...own, fence: NO_FENCE }),
      row({ name: 'h', ...own, ambiguous: true }),
      row({ name: 'i', address: '10.0.0.7', ...own, state: 'dead' }),
      dnsRow({ address: '10.0.0.8' }),
      row({ name: 'j', fence: undefined }),
      row({ name: 'k', fence: undefined, admitted: false }),
      row({ name: 'l', fence: { outcome: 'unknown', problem: 'redirected', atMs: NOW_MS } }),
      row({ name: 'm', fence: fenceAt('enforce', { starting: true }) }),
      row({ name: undefined, state: undefined, address: '10.0.3.10', ...own, fence: undefined }),
    ],
    { stage: 'label' },
  );
  t.strictSame(said('enforce', known), [
    'unsafe',
    ['sends_unlabelled', true, '10.0.3.9: sent 14 unlabelled packets in the last 10 min'],
    ['sends_unlabelled', true, 'b 10.0.0.1: sent 1 unlabelled packet in the last 1 s (its fence is at accept)'],
    ['fence_behind', true, 'f 10.0.0.1: its fence is at accept'],
    ['never_seen', false, '10.0.0.8: is in DNS, but has never appeared in gossip'],
    [
      'sends_unlabelled',
      false,
      'c 10.0.0.1: sent 14 unlabelled packets in the last 10 min, none for 3 min (its fence is at label)',
    ],
    ['sends_unlabelled', false, 'd 10.0.0.1: sent 14 unlabelled packets in the last 10 min, none for 3 min'],
    [
      'ambiguous',
      false,
      'e 10.0.0.1: shares its address with other members, and that address sent 14 unlabelled packets in the last 10 min',
    ],
    ['not_heard', false, 'g 10.0.0.1: sent no labelled gossip in the last 10 min'],
    ['ambiguous', false, 'h 10.0.0.1: shares its address with other members, so its traffic cannot be identified'],
    ['not_heard', false, 'i 10.0.0.7: is marked dead, and sent no labelled gossip in the last 10 min'],
    ['fence_unknown', false, 'j 10.0.0.1: cannot verify its fence: its admin API has not been queried yet'],
    [
      'fence_unknown',
      false,
      'k 10.0.0.1: cannot verify its fence: its address is not on the allowlist, so it is not queried',
    ],
    ['fence_unknown', false, 'l 10.0.0.1: cannot verify its fence: its admin API returned a redirect'],
    ['fence_unknown', false, 'm 10.0.0.1: its fence is starting'],
  ]);
  const { notes } = readiness('enforce', known);
  t.strictSame(notes, [
    'Partly labelled ring: 7 of 11 members sent the cluster label in the last 10 min.',
    'No fence responds for 2 of 11 members: either there is no fence, or its admin API is unreachable.',
  ]);
  const native = { sends: 'own', takes: 'own', wire: 'own' } as const;
  t.strictSame(
    said('enforce', situation([row({ fence: fenceAt('accept') })], { stage: 'label', labelModes: native })),
    ['unknown', ['fence_behind', false, 'm-1 10.0.0.1: its fence is at accept']],
  );
});

t.test('what is not known of the ring as a whole', async (t) => {
  const lost = {
    tableMs: 0,
    watchedSinceMs: NOW_MS - 9 * MINUTE_MS,
    peersEvictedMs: NOW_MS - 1,
    membersEvictedMs: NOW_MS - 1,
    dnsUnknown: [{ kind: 'dns', name: 'ring.example' } as const],
  };
  const table = (text: string) => ['members_unknown', false, text];
  const rest = [
    [
      'memory_evicted',
      false,
      'the member table was full recently and evicted entries early, so some members may be unknown',
    ],
    ['dns_unknown', false, 'DNS name ring.example has not resolved yet'],
  ];
  const nothing = table('waiting for the next push/pull to provide the full member list');
  t.strictSame(said('accept', situation([row()], { ...lost, stage: 'observe' })), ['unknown', nothing, ...rest]);
  t.strictSame(said('enforce', situation([row()], { ...lost, stage: 'label' })), [
    'unknown',
    nothing,
    ...rest,
    ['window_short', false, 'the fence must monitor traffic for 10 min (memory.window) first, with 60 s to go'],
    [
      'memory_evicted',
      false,
      'the peer table was full recently and evicted entries early, so some peers may be unknown (memory.peers)',
    ],
  ]);
  t.strictSame(said('label', situation([row()], { tableMs: NOW_MS - WINDOW_MS - 1 })), [
    'unknown',
    table(
      'no full member list was seen in the last 10 min: check that the app is running, can reach a peer, and gossips through this fence',
    ),
  ]);
  t.strictSame(said('label', situation([row()], { inspects: false })), [
    'unknown',
    table('inspection is off (limits.inspectBytesPerSecond: 0), so the members are unknown'),
  ]);
});

t.test("accept: a dead member whose address is behind another cluster's fence", async (t) => {
  const fence = { outcome: 'unknown', problem: 'other_cluster', atMs: NOW_MS } as const;
  const stepWith = (parts: Partial<Evidence>) => {
    const member = row({ state: 'dead', admitted: false, ownMs: 0, fence, ...parts });
    return readiness('accept', situation([member], { stage: 'observe' })).readiness;
  };
  t.equal(stepWith({}), 'safe');
  t.equal(stepWith({ state: 'suspect' }), 'unsafe');
  t.equal(stepWith({ fence: NO_FENCE }), 'unsafe');
  t.equal(stepWith({ ambiguous: true }), 'unsafe', 'at a shared address that fence may guard somebody else');
});

t.test('accept: an app whose label does not fit the settings', async (t) => {
  const appLabel = { labelState: 'foreign', label: Buffer.from('other') } as const;
  matches(t, said('accept', situation([row()], { stage: 'observe', appLabel })), [
    'unsafe',
    ['app_label', true, containing('"other"')],
  ]);
  t.strictSame(said('observe', situation([], { stage: 'accept', appLabel })), ['safe'], 'the way back stays open');
});

t.test('foreigners, and the dead whose place is taken, are noted and not waited for', async (t) => {
  const silent = probe(LEG.silent);
  const foreign = Array.from({ length: 7 }, (_, i) =>
    row({ name: `x-${i}`, address: `10.0.1.${i}`, probe: silent, foreignLabel: new TextEncoder().encode('b\n') }),
  );
  const dead = row({ name: 'old', state: 'dead', probe: silent });
  const known = situation([row(), dead, ...foreign]);
  t.equal(readiness('label', known).readiness, 'safe');
  t.strictSame(readiness('label', known).notes, [
    ...[0, 1, 2, 3, 4].map(
      (i) => `foreign member x-${i} 10.0.1.${i} (label "b\\x0a"): advancing cuts it off, as intended`,
    ),
    'and 2 more of the same kind',
    'old 10.0.0.1 is dead, and another member has its address now',
  ]);
  const unlabelled = { count: 1, sinceMs: NOW_MS, lastMs: NOW_MS };
  const admitted = row({ name: 'x', unlabelled, foreignLabel: new Uint8Array([98]) });
  matches(t, readiness('accept', situation([row(), admitted], { stage: 'observe' })).notes, [
    'foreign member x 10.0.0.1 (label "b"): its address is on the allowlist, so its unlabelled gossip is allowed until the ring reaches the label stage',
  ]);
  const taken = situation([row({ foreignLabel: new Uint8Array([1]) }), dead]);
  t.equal(readiness('label', taken).readiness, 'unknown', 'a foreigner that has its address is no reason');
});

t.test('several steps at once must meet the conditions of each', async (t) => {
  const bare = row({ admitted: false, probe: probe(LEG.silent), ownMs: 0, fence: NO_FENCE });
  const step = readiness('enforce', situation([bare, dnsRow({ address: '10.0.0.9' })], { stage: 'observe' }));
  t.strictSame(
    step.against.map(({ code, address }) => [code, address]),
    [
      ['not_admitted', '10.0.0.1'],
      ['never_seen', '10.0.0.9'],
      ['not_heard', '10.0.0.1'],
    ],
    'what two steps say of one member is said once',
  );
  t.strictSame(said('accept', situation([bare])), ['safe'], 'to where it is');
});

t.test('down: only evidence is unsafe', async (t) => {
  const at = (stage: Stage, change: Partial<Situation> = {}) => ({ stage, ...change });
  t.strictSame(said('label', situation([row({ probe: undefined, fence: undefined })], at('enforce'))), ['safe']);
  const ahead = row({ fence: fenceAt('enforce') });
  t.strictSame(said('label', situation([ahead], at('enforce'))), ['safe']);
  t.strictSame(said('accept', situation([ahead], at('label'))), [
    'unsafe',
    ['fence_ahead', true, 'm-1 10.0.0.1: its fence is at enforce, more than one stage above accept'],
  ]);
  const native = { labelModes: { sends: 'own', takes: 'own', wire: 'own' } } as const;
  t.strictSame(said('accept', situation([ahead, row({ fence: NO_FENCE })], at('label', native))), [
    'unknown',
    ['fence_ahead', false, 'm-1 10.0.0.1: its fence is at enforce, more than one stage above accept'],
  ]);
  const bare = (change: object) => situation([row({ fence: NO_FENCE, ...change })], at('label'));
  const labelled =
    "sends the cluster label and has no reachable fence. If the stage is lowered, this member and the local app may drop each other's gossip";
  t.strictSame(said('accept', bare({})), ['unsafe', ['bare_labelled', true, `m-1 10.0.0.1: ${labelled}`]]);
  t.strictSame(said('accept', bare({ fenced: true })), [
    'unknown',
    ['fence_unknown', false, 'm-1 10.0.0.1: cannot verify its fence: its admin API cannot be reached'],
  ]);
  const sent = { count: 2, sinceMs: NOW_MS - SECOND_MS, lastMs: NOW_MS - SECOND_MS };
  t.strictSame(said('accept', bare({ ownMs: 0, unlabelled: sent })), ['safe']);
  t.strictSame(said('accept', bare({ ownMs: 0 })), [
    'unknown',
    [
      'not_heard',
      false,
      'm-1 10.0.0.1: sent no gossip in the last 10 min, so it is unknown whether it accepts unlabelled gossip',
    ],
  ]);
  matches(t, said('accept', situation([row({ fence: undefined })], at('label', { tableMs: 0 }))), [
    'unknown',
    ['members_unknown', false, /full member list/],
    startingWith(['fence_unknown', false]),
  ]);
  const both = { labelModes: { sends: 'none', takes: 'any', wire: 'none' } } as const;
  t.strictSame(said('observe', situation([row({ fence: NO_FENCE })], at('accept', both))), ['safe']);
  const strict = { labelModes: { sends: 'own', takes: 'own', wire: 'own' } } as const;
  t.strictSame(said('observe', situation([row({ unlabelled: sent })], at('accept', strict))), [
    'unsafe',
    ['sends_unlabelled', true, 'm-1 10.0.0.1: sent unlabelled packets 1 s ago, which the app drops at observe'],
  ]);
  t.strictSame(said('observe', situation([row()], at('accept'))), [
    'unsafe',
    ['fence_ahead', true, 'm-1 10.0.0.1: its fence is at label, more than one stage above observe'],
  ]);
});

t.test('a list is bounded, who is cut stands first', async (t) => {
  const bare = Array.from({ length: OBJECTIONS_MAX + 50 }, (_, i) => row({ name: `m-${i}`, probe: undefined }));
  const step = readiness('label', situation([...bare, row({ name: 'z', probe: probe(LEG.silent) })]));
  t.equal(step.against.length, OBJECTIONS_MAX);
  t.equal(step.againstTotal, OBJECTIONS_MAX + 51);
  t.equal(step.against[0]?.name, 'z');
});

t.test('texts', async (t) => {
  t.strictSame([1, 1_001, 119_000, 120_000, 600_001, 7_200_000].map(spanText), [
    '1 s',
    '2 s',
    '119 s',
    '2 min',
    '11 min',
    '2 h',
  ]);
  t.strictSame(Object.keys(FENCE_PROBLEM_TEXTS), [...FENCE_PROBLEMS]);
  t.equal(new Set(OBJECTION_CODES).size, OBJECTION_CODES.length);
});

t.test('enforce: who sent the label and drops it since is who it was no more', async (t) => {
  const silentSinceMs = NOW_MS - 60 * SECOND_MS;
  const silent = probe({ ...LEG.silent, silentSinceMs });
  const before = { ownMs: silentSinceMs - 1, fence: NO_FENCE };
  const at = (change: Parameters<typeof row>[0]) => said('enforce', situation([row(change)], { stage: 'label' }));
  const text = 'm-1 10.0.0.1: sent the cluster label earlier, but now drops labelled pings';
  t.strictSame(at({ ...before, probe: silent }), ['unknown', ['drops_labelled', false, text]]);
  t.strictSame(at({ ...before, probe: { packet: undefined, stream: silent.stream } }), [
    'unknown',
    ['drops_labelled', false, text],
  ]);
  t.strictSame(at({ ...before, probe: { packet: silent.packet, stream: LEG.answered } }), ['safe'], 'one way is lost');
  t.strictSame(at({ ...before, ownMs: silentSinceMs, probe: silent }), ['safe'], 'it still sends it');
  t.strictSame(at({ ...before, probe: undefined }), ['safe'], 'nobody asked');
});

// Readiness against the truth: safe cuts nobody; with force, whoever is cut was named; and each rule is needed for that.

const RINGS = sampleSize(20_000);
const SEED = 20_261_122;

/** Every step of every ring, one after the other; ends early when `visit` gives false. */
function walk(rings: number, visit: (step: Step, model: Model, seed: number) => boolean): void {
  for (let seed = SEED; seed < SEED + rings; seed++) {
    const model = drawModel(new Dice(seed));
    for (const to of STAGES) {
      // What a fence cannot be at all is refused before anybody asks.
      if (to === model.stage || (to === 'observe' && needsTranslation(model.labelModes))) continue;
      if (!visit(readiness(to, model.situation), model, seed)) return;
    }
  }
}

/** Whom a step would cut that neither a row of its own names nor one about the whole ring. */
function unnamed(step: Step, model: Model, cut: readonly string[]): readonly string[] {
  const named = new Set(step.against.map(({ address }) => address));
  const known = new Set(model.situation.evidence.map(({ address }) => address));
  const covered = (address: string) =>
    named.has(address) || (named.has(undefined) && !(known.has(address) && model.complete));
  return cut.filter((address) => !covered(address));
}

/** Rows that call somebody cut who is not. A member without verification takes both: nothing shows that. */
function wronglyCut(step: Step, model: Model): readonly string[] {
  const cut = cutAt(step.to, model);
  const rows = step.against.filter(({ cuts, code }) => cuts && code !== 'bare_labelled');
  return rows.flatMap(({ address }) => (address === undefined || cut.has(address) ? [] : [address]));
}

t.test('in rings of every kind, with evidence that is partial, stale or left out', async (t) => {
  const safe: Record<Stage, number> = { observe: 0, accept: 0, label: 0, enforce: 0 };
  const wrong: unknown[] = [];
  let forced = 0;
  walk(RINGS, (step, model, seed) => {
    const { to } = step;
    const up = STAGE_INDEX[to] > STAGE_INDEX[model.stage];
    const cut = [...newlyCut(to, model)];
    const note = (what: string, addresses: readonly string[]) => {
      if (addresses.length > 0) wrong.push({ what, seed, from: model.stage, to, addresses, step });
    };
    if (step.readiness === 'safe') note('cut by a step that was called safe', cut);
    if (step.readiness === 'safe' && up) safe[to]++;
    note('cut and not named', unnamed(step, model, cut));
    if (model.complete) {
      note('named as cut and not cut', wronglyCut(step, model));
      if (up && step.readiness !== 'unsafe') note('cut by a step up that all the evidence does not call unsafe', cut);
      if (cut.length > 0) forced++;
    }
    return wrong.length < 3;
  });
  t.strictSame(wrong, []);
  for (const to of ['accept', 'label', 'enforce'] as const)
    t.ok(safe[to] > 100, `${safe[to]} steps to ${to} were safe`);
  t.ok(forced > RINGS / 20, `${forced} steps with all the evidence cut somebody`);
});

t.test('a ring of pods that was watched for less than a window enforces only where that cuts nobody', async (t) => {
  const wrong: unknown[] = [];
  let safe = 0;
  for (let seed = SEED; seed < SEED + RINGS; seed++) {
    const dice = new Dice(seed);
    const model = asYoungPods(dice, drawModel(dice));
    if (model.stage === 'enforce' || readiness('enforce', model.situation).readiness !== 'safe') continue;
    safe++;
    const isSafeAnyway = readiness('enforce', { ...model.situation, admitsOnlyPods: false }).readiness === 'safe';
    if (isSafeAnyway || newlyCut('enforce', model).size > 0 || model.truths.some(({ fenced }) => !fenced))
      wrong.push(seed);
  }
  t.strictSame(wrong.slice(0, 3), []);
  t.ok(safe > 100, `${safe} steps were safe`);
});

/** Readiness as if a rule did not exist. */
function without(code: ObjectionCode, step: Step): Step {
  const against = step.against.filter((row) => row.code !== code);
  return { ...step, against, readiness: against.length === 0 ? 'safe' : step.readiness };
}

const NEEDED: readonly ObjectionCode[] = [
  'not_admitted',
  'drops_labelled',
  'not_asked_yet',
  'never_seen',
  'sends_unlabelled',
  'not_heard',
  'fence_behind',
  'fence_ahead',
  'bare_labelled',
  'fence_unknown',
  'ambiguous',
  'members_unknown',
  'window_short',
  'memory_evicted',
  'sealed_without_keys',
  'dns_unknown',
];

for (const code of NEEDED) {
  t.test(`without ${code} a step that cuts somebody is called safe`, async (t) => {
    let found = false;
    walk(10 * RINGS, (step, model) => {
      const broken = step.readiness !== 'safe' && without(code, step).readiness === 'safe';
      found = broken && newlyCut(step.to, model).size > 0;
      return !found;
    });
    t.ok(found);
  });
}

const native = { sends: 'own', takes: 'own', wire: 'none' } as const;

t.test('the fence is removable when the app and every member speak the label themselves', async (t) => {
  matches(t, removable(situation([row()], { stage: 'enforce', labelModes: native })), { yes: true });
  matches(t, removable(situation([row()], { stage: 'enforce', labelModes: { ...native, takes: 'any' } })), {
    yes: true,
  });
  matches(t, removable(situation([row()], { stage: 'observe', labelModes: { ...native, wire: 'own' } })), {
    yes: true,
  });
});

t.test('observe translates nothing, so it is not left or entered while the fence must translate', async (t) => {
  const cut = { readiness: 'unsafe', against: [{ code: 'app_label' }] };
  matches(t, readiness('accept', situation([row()], { stage: 'observe', labelModes: native })), cut);
  const replacing = situation([], {
    stage: 'accept',
    labelModes: { ...native, wire: 'own', appLabel: Buffer.from('x') },
  });
  matches(t, readiness('observe', replacing), cut);
  matches(t, removable(replacing), { yes: false, why: /label differs/ });
});

t.test('a fence that is not removable says why', async (t) => {
  const why = (change: object, rows = [row()]) =>
    removable(situation(rows, { stage: 'enforce', labelModes: native, ...change }));
  matches(t, why({ labelModes: { ...native, sends: 'none' } }), { yes: false, why: /app\.sends/ });
  matches(t, why({ labelModes: { ...native, takes: 'none' } }), { yes: false, why: /app\.takes/ });
  matches(t, why({ isLabelShared: true }), { yes: false, why: /another ring/ });
  matches(t, why({ stage: 'label' }), { yes: false, why: 'the fence is at label, and not at enforce yet' });
  const silent = row({ name: 'old', probe: probe(LEG.silent) });
  matches(t, why({}, [silent]), {
    yes: false,
    why: /: old 10\.0\.0\.1: drops labelled pings \(its fence is at label\)$/,
  });
  matches(t, why({}, [silent, row({ ownMs: 0 })]), { yes: false, why: /, and 1 more$/ });
});

t.test('an outdated stage blocks the same steps, but a step up is not called unsafe for it', async (t) => {
  const outdated = (stage: Stage) => ({ ...fenceAt(stage), isOutdated: true }) as const;
  const was = (stage: Stage) =>
    `its fence last reported ${stage}, but that report is older than the latest stage change here`;
  const judge = (stage: Stage, to: Stage, change: Partial<Evidence>) => {
    const step = readiness(to, situation([row(change)], { stage }));
    return [step.readiness, ...step.against.map(({ text }) => text)];
  };
  t.strictSame(judge('accept', 'label', { fence: outdated('observe'), probe: undefined }), ['unknown', was('observe')]);
  t.strictSame(judge('label', 'enforce', { fence: outdated('accept') }), ['unknown', was('accept')]);
  const unlabelled = { count: 2, sinceMs: NOW_MS - MINUTE_MS, lastMs: NOW_MS };
  t.strictSame(judge('label', 'enforce', { fence: outdated('accept'), unlabelled }), [
    'unknown',
    `sent 2 unlabelled packets in the last 60 s (${was('accept')})`,
  ]);
  t.equal(judge('label', 'accept', { fence: outdated('enforce') })[0], 'unsafe', 'only unsafe refuses a step down');
});

t.test('a member that cannot be reached blocks the step, but is not said to drop the label', async (t) => {
  const stream = { ...LEG.silent, isUnreachable: true } as const;
  const step = readiness('label', situation([row({ probe: { packet: LEG.silent, stream }, fence: undefined })]));
  matches(t, step, {
    readiness: 'unsafe',
    against: [{ code: 'drops_labelled', text: 'cannot be reached on its gossip port' }],
  });
});

t.test("gossip from a dead member's address blocks enforce, but is not known to be the member's", async (t) => {
  const unlabelled = { count: 2, sinceMs: NOW_MS - 2_000, lastMs: NOW_MS - 1_000 };
  const readinessWith = (state: 'alive' | 'dead') =>
    said('enforce', situation([row({ name: 'b', state, unlabelled })], { stage: 'label' }))[0];
  t.strictSame([readinessWith('alive'), readinessWith('dead')], ['unsafe', 'unknown']);
});

t.test('an objection says if its member does not match admit.names', async (t) => {
  const rows = [row({ name: 'ours', admitted: false }), row({ name: 'other', admitted: false, isMisnamed: true })];
  const { against } = readiness('accept', situation(rows, { stage: 'observe' }));
  const warned = against.filter(({ text }) => text.includes('admit.names, so it may be foreign'));
  t.strictSame([against.length, warned.map(({ name }) => name)], [2, ['other']]);
});

t.test('the fence of a peer counts only once it has chosen its stage', async (t) => {
  const startingAt = (stage: Stage) => fenceAt(stage, { starting: true });
  const unlabelled = { count: 1, sinceMs: NOW_MS - MINUTE_MS, lastMs: NOW_MS - MINUTE_MS };
  const unprobed = probe(LEG.never);
  const cases: [from: Stage, to: Stage, member: Partial<Evidence>, objections: string[]][] = [
    ['accept', 'label', { fence: startingAt('observe') }, []],
    ['accept', 'label', { fence: startingAt('observe'), probe: unprobed }, ['not_asked_yet']],
    ['accept', 'label', { fence: fenceAt('observe'), probe: unprobed }, ['fence_behind cuts']],
    ['label', 'enforce', { fence: startingAt('observe') }, ['fence_unknown']],
    ['label', 'enforce', { fence: startingAt('label'), unlabelled, ownMs: 0 }, ['sends_unlabelled cuts']],
    ['label', 'accept', { fence: startingAt('enforce') }, ['fence_unknown']],
  ];
  for (const [stage, to, member, objections] of cases)
    t.strictSame(objectionsTo(to, [row(member)], { stage }), objections, JSON.stringify([to, member.fence]));
});

t.test('a problem of the app or the ring blocks only the step that it affects', async (t) => {
  const own = { sends: 'own', takes: 'own', wire: 'own' } as const;
  const any = { sends: 'none', takes: 'any', wire: 'none' } as const;
  const behind = row({ fence: fenceAt('observe'), probe: probe(LEG.never) });
  const unlabelled = { count: 1, sinceMs: NOW_MS, lastMs: NOW_MS };
  const cases: [to: Stage, member: Evidence, known: Partial<Situation>, objections: string[]][] = [
    ['accept', row(), { stage: 'observe', sealedWithoutKeys: true }, []],
    ['label', row(), { sealedWithoutKeys: true }, ['sealed_without_keys']],
    ['label', row(), { labelModes: { ...own, takes: 'none' } }, []],
    ['label', behind, { labelModes: any }, ['not_asked_yet']],
    ['label', behind, { labelModes: { ...own, takes: 'none' } }, ['not_asked_yet']],
    ['label', row({ probe: probe({ ...LEG.answered, silentSinceMs: NOW_MS }) }), {}, ['drops_labelled cuts']],
    ['label', row(), { stage: 'enforce', inspects: false }, []],
    ['accept', row(), { stage: 'label', inspects: false }, ['members_unknown']],
    ['accept', row({ unlabelled }), { stage: 'label', inspects: false, labelModes: own }, []],
    ['accept', row(), { stage: 'label', labelModes: { ...own, appLabel: Uint8Array.of(1) } }, []],
    ['observe', row({ fence: NO_FENCE }), { labelModes: any }, []],
    ['observe', row({ fence: NO_FENCE }), {}, ['bare_labelled cuts']],
    ['accept', row({ fence: NO_FENCE }), { stage: 'label', labelModes: any }, ['bare_labelled cuts']],
  ];
  for (const [to, member, known, objections] of cases)
    t.strictSame(objectionsTo(to, [member], known), objections, JSON.stringify([to, known]));
});

t.test('the notes say when a foreign member is cut off', async (t) => {
  const foreignLabel = Buffer.from('green');
  const unlabelled = { count: 1, sinceMs: NOW_MS, lastMs: NOW_MS };
  const noteOn = (to: Stage, member: Partial<Evidence>) =>
    readiness(to, situation([row({ foreignLabel, unlabelled, ...member })], { stage: 'observe' })).notes;
  matches(t, noteOn('accept', {}), [/allowed until the ring reaches the label stage/]);
  for (const notes of [
    noteOn('label', {}),
    noteOn('accept', { admitted: false }),
    noteOn('accept', { unlabelled: undefined }),
  ])
    matches(t, notes, [/advancing cuts it off/]);
});

t.test('unreadable gossip blocks a step up for the whole ring, and TLS blocks no step down', async (t) => {
  const listed = [row({ name: undefined, state: undefined, listed: true, probe: undefined })];
  const codesOf = (to: Stage, change: Partial<Situation>) =>
    readiness(to, situation(listed, { stage: 'accept', tableMs: 0, ...change })).against.map(({ code }) => code);
  const tls = { tlsWithoutCertificates: () => true };
  t.strictSame(codesOf('label', tls), ['members_unknown']);
  t.strictSame(codesOf('label', { sealedWithoutKeys: true }), ['members_unknown', 'sealed_without_keys']);
  t.notOk(codesOf('observe', tls).includes('members_unknown'));
  t.equal(knowsMembers(situation(listed, tls)), false, 'a member table from before TLS is stale');
});

/** When evidence expires, whom it is attributed to, and how long a user is told to wait. */
import t from 'tap';
import {
  type Evidence,
  type EvidenceSources,
  gatherEvidence,
} from '../../../../src/control/adoption/readiness/evidence.ts';
import { needsFreshAnswers } from '../../../../src/control/adoption/readiness/fresh-answers.ts';
import { isFullyFenced, QUIET_MS } from '../../../../src/control/adoption/readiness/fully-fenced.ts';
import { isJoinObsolete } from '../../../../src/control/adoption/readiness/joins.ts';
import { readiness, wouldCutOff } from '../../../../src/control/adoption/readiness/readiness.ts';
import {
  type RejectedFrames,
  RejectionMemory,
  rejectedTraffic,
  type TrafficSources,
} from '../../../../src/control/adoption/readiness/rejected-traffic.ts';
import { isSingleMemberRing, listsOtherMembers } from '../../../../src/control/adoption/readiness/single-member.ts';
import { isWithinWindow, knowsMembers, type Situation } from '../../../../src/control/adoption/readiness/situation.ts';
import type { IndirectJoin } from '../../../../src/core/gossip/indirect-joins.ts';
import type { MemberView } from '../../../../src/core/gossip/members.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../../src/core/policy/admission.ts';
import type { Stage } from '../../../../src/core/policy/stage.ts';
import { matches } from '../../../matches.ts';
import { dnsRow, fenceAt, LEG, NO_FENCE, NOW_MS, probe, row, situation, WINDOW_MS } from './evidence-rows.ts';

const [ADDRESS, OUTSIDE, SERVICE] = ['10.0.0.1', '10.9.0.1', '10.96.0.1'];
const LOCAL = { has: () => false, port: 7946 };
const FOREIGN = { foreignLabel: Uint8Array.of(1) };
const services = [{ name: 'a/join', address: SERVICE, port: 7946, pods: [] }];
const admission = createAdmission({ ...NO_ADMISSION_RULES, byListing: true, dns: [ADDRESS], services });
const stepTo = (to: Stage, rows: readonly Evidence[], change: Partial<Situation> = {}) =>
  readiness(to, situation(rows, change));
const sentAt = (lastMs: number) => ({ count: 1, sinceMs: lastMs, lastMs });

function gather(members: readonly Partial<MemberView>[], change: Partial<EvidenceSources> = {}) {
  const usual = {
    name: 'a',
    address: ADDRESS,
    port: 7946,
    state: 'alive',
    lastSeenMs: NOW_MS,
    stateSinceMs: 1,
    addressSinceMs: 1,
  };
  return gatherEvidence({
    nowMs: NOW_MS,
    windowMs: WINDOW_MS,
    tableMs: NOW_MS,
    members: members.map((one) => ({ ...usual, ...one }) as MemberView),
    listed: [],
    spare: new Set(),
    records: [],
    admission,
    isLeaving: () => false,
    local: LOCAL,
    probe: () => undefined,
    fence: () => undefined,
    ...change,
  });
}
const record = (lastOwnMs: number, unlabelled?: Evidence['unlabelled']) => ({
  records: [{ address: ADDRESS, port: 0, ambiguous: false, lastOwnMs, unlabelled }],
});

t.test("a member's traffic counts for exactly memory.window, and what never happened is never recent", async (t) => {
  for (const [atMs, counts] of [
    [NOW_MS - WINDOW_MS, true],
    [NOW_MS - WINDOW_MS - 1, false],
  ] as const) {
    matches(t, gather([{}], record(atMs, sentAt(atMs))), [
      { hasRecentOwnLabel: counts, unlabelled: counts ? Object : undefined },
    ]);
    t.equal(gather([], record(0, sentAt(atMs))).length, Number(counts));
    t.equal(isWithinWindow(atMs, situation([])), counts);
  }
  matches(t, gather([{}], { windowMs: NOW_MS }), [{ hasRecentOwnLabel: false }]);
  t.equal(isWithinWindow(0, situation([], { windowMs: NOW_MS })), false);
});

t.test('unlabelled traffic is excused only if its member has just left', async (t) => {
  const sent = record(0, sentAt(NOW_MS - 1_000));
  const forgotten = { lastSeenMs: 1, stateSinceMs: NOW_MS - 6_000 };
  t.equal(gather([{ ...forgotten, state: 'left' }], sent).length, 0);
  t.equal(gather([{ ...forgotten, state: 'dead' }], sent).length, 1);
  t.equal(
    gather(
      [
        { ...forgotten, state: 'left' },
        { ...forgotten, name: 'b' },
      ],
      sent,
    ).length,
    0,
  );
});

t.test("a member's row has its last change and its listed port, and a dead foreign member keeps its row", async (t) => {
  const rows = gather([{ stateSinceMs: 5 }, { addressSinceMs: 7 }], { listedPortAt: () => 7000 });
  matches(t, rows, [{ changedMs: 5, listedPort: 7000 }, { changedMs: 7 }]);
  const dead = { state: 'dead', address: OUTSIDE } as const;
  matches(t, gather([dead, { ...dead, ...FOREIGN, name: 'foreign' }]), [{ name: 'foreign' }]);
});

const JOIN: IndirectJoin = {
  address: OUTSIDE,
  direction: 'inbound',
  hasLabel: false,
  members: [{ name: 'm-1', address: ADDRESS }],
};

t.test("a join through another address ends with its own members' fences or departure", async (t) => {
  const isOver = (evidence: readonly Evidence[], join = JOIN) =>
    isJoinObsolete(join, { admission, local: LOCAL, tableMs: NOW_MS, evidence });
  const unfenced = row({ fence: NO_FENCE });
  t.equal(isOver([unfenced, row({ name: 'm-2' }), row({ address: '10.0.0.2' })]), false);
  t.equal(isOver([unfenced, row()]), true);
  t.equal(isOver([{ ...unfenced, state: 'left' }]), true);
  t.equal(isOver([unfenced], { ...JOIN, direction: 'outbound' }), false, 'it was not through the Service');
});

function frames(change: Partial<RejectedFrames>): RejectedFrames {
  return {
    address: OUTSIDE,
    reason: 'peer_not_admitted',
    direction: 'inbound',
    labelState: 'none',
    count: 1,
    limit: 0,
    lastMs: NOW_MS,
    ...change,
  };
}

t.test('a join is not listed a second time if its traffic is already an objection', async (t) => {
  const count = (change: Partial<RejectedFrames>) =>
    stepTo('accept', [], { stage: 'observe', joins: [JOIN], rejected: [{ member: row(), frames: frames(change) }] })
      .againstTotal;
  t.strictSame([count({}), count({ address: ADDRESS }), count({ reason: 'shield_bomb' })], [1, 2, 2]);
});

t.test(
  "rejected traffic blocks a step only if it is a member's, and would be rejected again for that reason",
  async (t) => {
    const blocks = (change: Partial<RejectedFrames>, more: Partial<TrafficSources> = {}) =>
      rejectedTraffic({
        nowMs: NOW_MS,
        windowMs: WINDOW_MS,
        rejected: [frames(change)],
        evidence: [row()],
        members: [],
        records: [],
        admission,
        policy: {
          stage: 'observe',
          sends: 'none',
          takes: 'none',
          wire: 'none',
          unterminatedTls: 'reject',
          shield: true,
        },
        secondAddress: (address) => (address === ADDRESS ? undefined : { member: undefined, atMs: NOW_MS - WINDOW_MS }),
        ...more,
      }).length > 0;
    t.equal(blocks({ direction: 'outbound' }), true);
    t.equal(blocks({ direction: 'outbound', address: SERVICE }), false);
    t.equal(blocks({ address: SERVICE }), true);
    t.equal(blocks({}, { evidence: [row(), row(FOREIGN)] }), false, 'in a merged ring, the sender may be foreign');
    t.equal(blocks({ reason: 'tls_unterminated' }), false);
    const held = { address: ADDRESS, reason: 'hold_limit' } as const;
    t.equal(blocks(held), true);
    t.equal(blocks(held, { evidence: [row({ state: 'dead', listed: true })] }), false);
    t.equal(blocks(held, { evidence: [dnsRow({ listed: false })] }), false);
  },
);

t.test('of the datagrams that the label would fragment, the largest is remembered', async (t) => {
  const memory = new RejectionMemory();
  const report = {
    peer: { address: ADDRESS },
    direction: 'outbound',
    labelState: 'none',
    reason: 'label_over_mtu',
    atMs: 1,
  } as const;
  for (const bytes of [1_400, 1_420, 1_410])
    memory.note({ ...report, sizes: { bytes, labelBytes: 20, mtu: 1_450, roomBytes: 1_402 } }, true);
  matches(
    t,
    memory.since(0, () => true),
    [{ sizes: { bytes: 1_420 } }],
  );
});

t.test('a wait is promised only where a ping is on its way, which it is not at observe', async (t) => {
  const sizes = { bytes: 1_420, labelBytes: 20, mtu: 1_450, roomBytes: 1_402 };
  const overMtu = (member: Evidence) => ({
    rejected: [{ member, frames: frames({ reason: 'label_over_mtu', sizes }) }],
  });
  matches(t, stepTo('label', [], overMtu(row())), { waitMs: 20_000, against: [{ text: /No ping has confirmed/ }] });
  t.equal(stepTo('label', [], { ...overMtu(row()), stage: 'observe' }).waitMs, undefined);
  t.equal(
    stepTo('label', [], overMtu(row({ probe: { ...probe(LEG.answered), padded: LEG.silent } }))).waitMs,
    undefined,
  );
  t.equal(stepTo('label', [row({ probe: undefined })]).waitMs, 20_000);
  t.equal(stepTo('label', [row({ probe: undefined })], { stage: 'observe' }).waitMs, undefined);
});

t.test('the short wait after unlabelled traffic needs a fully fenced ring, and a fence that explains it', async (t) => {
  const lastMs = NOW_MS - 10_000;
  const waitMs = (admitsOnlyPods: boolean, labellingMs: number) =>
    stepTo('enforce', [row({ listed: true, unlabelled: sentAt(lastMs) })], {
      stage: 'label',
      admitsOnlyPods,
      labellingSinceMs: new Map([[ADDRESS, labellingMs]]),
    }).waitMs;
  t.equal(waitMs(true, lastMs - 2_000), QUIET_MS - 10_000);
  t.equal(waitMs(true, lastMs - 2_001), WINDOW_MS - 10_000);
  t.equal(waitMs(false, lastMs), WINDOW_MS - 10_000);
  t.equal(isFullyFenced(situation([row({ listed: true })])), false, 'an allowlist may cover more than pods');
});

t.test('a step is safe at the moment when its wait ends', async (t) => {
  t.equal(stepTo('enforce', [row()], { watchedSinceMs: NOW_MS - WINDOW_MS }).readiness, 'safe');
  t.equal(stepTo('label', [row({ probe: probe({ ...LEG.answered, answeredMs: NOW_MS - 30_000 }) })]).readiness, 'safe');
  t.equal(stepTo('label', [row({ probe: probe(LEG.never) })], { answerLifeMs: NOW_MS }).readiness, 'unknown');
});

t.test('the current stage has no objections, and a sender that is no member blocks only enforce', async (t) => {
  t.equal(stepTo('accept', [], { inspects: false }).readiness, 'safe');
  const sender = dnsRow({ listed: false, unlabelled: sentAt(NOW_MS), ambiguous: true });
  t.equal(stepTo('label', [sender]).readiness, 'safe');
  t.equal(stepTo('observe', [sender]).readiness, 'safe');
  matches(t, stepTo('enforce', [sender]).against, [{ code: 'sends_unlabelled' }]);
});

t.test('a missing member list is explained by its cause', async (t) => {
  const why = (change: Partial<Situation>) => stepTo('label', [], change).against[0]?.text;
  matches(t, why({ tableMs: 0, hasWrongKeys: true }), /^no key in encryption\.keyFiles/);
  matches(t, why({ tableMs: 1, watchedSinceMs: NOW_MS }), /^no full member list/);
  t.equal(knowsMembers(situation([], { hasWrongKeys: true })), false);
});

t.test("objections are ordered by certainty, then the ring's before the members', then by member", async (t) => {
  const at = (address: string, port = 7946) => row({ address, port, probe: undefined });
  const rows = [
    at('10.0.0.2'),
    at('10.0.0.3'),
    at(ADDRESS, 7947),
    at(ADDRESS),
    row({ name: 'z', admitted: false, ownMs: 0 }),
  ];
  t.strictSame(
    stepTo('label', rows, { inspects: false }).against.map(({ name, address, port }) => `${name} ${address}:${port}`),
    [
      'z 10.0.0.1:7946',
      'undefined undefined:undefined',
      'm-1 10.0.0.1:7946',
      'm-1 10.0.0.1:7947',
      'm-1 10.0.0.2:7946',
      'm-1 10.0.0.3:7946',
    ],
  );
});

t.test('a ring without any labelled member is not called partly labelled', async (t) => {
  t.strictSame(stepTo('enforce', [row({ ownMs: 0 })]).notes, []);
});

t.test('an app that sends the label itself is not cut off from enforce at observe', async (t) => {
  t.equal(wouldCutOff('observe', 'enforce', { sends: 'own', takes: 'any', wire: 'none' }), false);
});

t.test("a step down needs fresh answers if any fence's last report is old", async (t) => {
  const needs = (to: Stage, ...rows: Evidence[]) => needsFreshAnswers(stepTo(to, rows), situation(rows), 5_000);
  const old = row({ fence: fenceAt('accept', { atMs: NOW_MS - 5_001 }) });
  t.equal(needs('observe', row(), old), true);
  t.equal(needs('accept', old), false);
  t.equal(needs('observe', row({ fence: fenceAt('accept', { atMs: NOW_MS - 5_000 }) })), false);
  t.equal(needs('observe', row({ fence: { outcome: 'none', atMs: 1 } })), false);
});

t.test('an app is alone despite foreign and dead members, but not while it talks to an alive one', async (t) => {
  t.equal(listsOtherMembers([row(FOREIGN), row({ state: 'dead' })]), false);
  const isAlone = (state: 'alive' | 'dead') =>
    isSingleMemberRing({
      nowMs: NOW_MS,
      windowMs: WINDOW_MS,
      admission,
      local: LOCAL,
      readySinceMs: 1,
      evidence: [],
      members: [{ address: ADDRESS, port: 7946, state }],
      traffic: () => [
        { address: ADDRESS, port: 7946, lastSentMs: NOW_MS, lastOwnMs: 0, lastNoneMs: 0, unlabelled: undefined },
      ],
    });
  t.strictSame([isAlone('dead'), isAlone('alive')], [true, false]);
});

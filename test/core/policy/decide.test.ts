import t from 'tap';
import {
  appSealForm,
  createSnapshot,
  type Decision,
  DIRECTIONS,
  type Direction,
  decide,
  FRAME_STATES,
  type FrameState,
  PEER_VIEWS,
  type PeerView,
  type PolicySettings,
  type Rewrite,
  verdictAt,
  wireSealForm,
} from '../../../src/core/policy/decide.ts';
import { SHIELD_REASONS } from '../../../src/core/policy/reason.ts';
import {
  LABEL_MODES,
  type LabelMode,
  STAGES,
  type Stage,
  TAKES,
  type Takes,
  wireLabelMode,
} from '../../../src/core/policy/stage.ts';
import { MALFORMED_REASONS } from '../../../src/core/protocol/reason.ts';

const OUTSIDER: PeerView = { admitted: false, proven: false, foreign: false };
const ADMITTED: PeerView = { ...OUTSIDER, admitted: true };
const PROVEN: PeerView = { ...OUTSIDER, proven: true };
const FOREIGN: PeerView = { ...ADMITTED, foreign: true };

const PRE_LABEL: PolicySettings = {
  stage: 'accept',
  sends: 'none',
  takes: 'none',
  wire: 'none',
  unterminatedTls: 'reject',
  shield: true,
};
const NATIVE: PolicySettings = { ...PRE_LABEL, sends: 'own', takes: 'own' };

/** `pass:<rewrite>`, or the reason. */
function said({ verdict, reason, rewrite }: Decision): string {
  return verdict === 'pass' ? `pass:${rewrite}` : String(reason);
}

type Row = readonly [Stage, FrameState, admitted: string, proven: string, foreign: string, outsider: string];

/** The inbound half of the design's table, for an app that predates labels. */
const INBOUND: readonly Row[] = [
  ['observe', 'own', 'pass:keep', 'pass:keep', 'pass:keep', 'pass:keep'],
  ['observe', 'none', 'pass:keep', 'pass:keep', 'pass:keep', 'pass:keep'],
  ['observe', 'foreign', 'pass:keep', 'pass:keep', 'pass:keep', 'pass:keep'],
  ['observe', 'label_double', 'pass:keep', 'pass:keep', 'pass:keep', 'pass:keep'],
  ['observe', 'opaque', 'pass:keep', 'pass:keep', 'pass:keep', 'pass:keep'],
  ['accept', 'own', 'pass:strip', 'pass:strip', 'pass:strip', 'pass:strip'],
  ['accept', 'none', 'pass:keep', 'peer_not_admitted', 'peer_foreign', 'peer_not_admitted'],
  ['accept', 'foreign', 'label_foreign', 'label_foreign', 'label_foreign', 'label_foreign'],
  ['accept', 'label_double', 'label_double', 'label_double', 'label_double', 'label_double'],
  ['accept', 'opaque', 'tls_unterminated', 'tls_unterminated', 'tls_unterminated', 'tls_unterminated'],
  ['label', 'own', 'pass:strip', 'pass:strip', 'pass:strip', 'pass:strip'],
  ['label', 'none', 'pass:keep', 'peer_not_admitted', 'peer_foreign', 'peer_not_admitted'],
  ['label', 'foreign', 'label_foreign', 'label_foreign', 'label_foreign', 'label_foreign'],
  ['label', 'label_empty', 'label_empty', 'label_empty', 'label_empty', 'label_empty'],
  ['label', 'opaque', 'tls_unterminated', 'tls_unterminated', 'tls_unterminated', 'tls_unterminated'],
  ['enforce', 'own', 'pass:strip', 'pass:strip', 'pass:strip', 'pass:strip'],
  ['enforce', 'none', 'label_missing', 'label_missing', 'label_missing', 'label_missing'],
  ['enforce', 'foreign', 'label_foreign', 'label_foreign', 'label_foreign', 'label_foreign'],
  ['enforce', 'label_truncated', 'label_truncated', 'label_truncated', 'label_truncated', 'label_truncated'],
  ['enforce', 'opaque', 'tls_unterminated', 'tls_unterminated', 'tls_unterminated', 'tls_unterminated'],
];

/** The outbound half, for an app that predates labels on a bare wire. */
const OUTBOUND: readonly Row[] = [
  ['observe', 'none', 'pass:keep', 'pass:keep', 'pass:keep', 'pass:keep'],
  ['observe', 'foreign', 'pass:keep', 'pass:keep', 'pass:keep', 'pass:keep'],
  ['accept', 'none', 'pass:keep', 'pass:keep', 'peer_foreign', 'peer_not_admitted'],
  ['accept', 'own', 'pass:strip', 'pass:strip', 'peer_foreign', 'peer_not_admitted'],
  ['accept', 'foreign', 'label_foreign', 'label_foreign', 'label_foreign', 'label_foreign'],
  ['label', 'none', 'pass:add', 'pass:add', 'peer_foreign', 'peer_not_admitted'],
  ['label', 'own', 'pass:keep', 'pass:keep', 'peer_foreign', 'peer_not_admitted'],
  ['label', 'label_double', 'label_double', 'label_double', 'label_double', 'label_double'],
  ['enforce', 'none', 'pass:add', 'pass:add', 'peer_foreign', 'peer_not_admitted'],
  ['enforce', 'own', 'pass:keep', 'pass:keep', 'peer_foreign', 'peer_not_admitted'],
  ['enforce', 'foreign', 'label_foreign', 'label_foreign', 'label_foreign', 'label_foreign'],
];

for (const [direction, rows] of [
  ['inbound', INBOUND],
  ['outbound', OUTBOUND],
] as const) {
  t.test(`the stage table, ${direction}, row by row`, async (t) => {
    for (const [stage, state, admitted, proven, foreign, outsider] of rows) {
      const snapshot = createSnapshot({ ...PRE_LABEL, stage });
      const facts = { direction, state };
      t.equal(said(decide(facts, ADMITTED, snapshot)), admitted, `${stage}, ${state}, an admitted peer`);
      t.equal(said(decide(facts, PROVEN, snapshot)), proven, `${stage}, ${state}, a proven peer outside the rules`);
      t.equal(said(decide(facts, FOREIGN, snapshot)), foreign, `${stage}, ${state}, an admitted address gone foreign`);
      t.equal(said(decide(facts, OUTSIDER, snapshot)), outsider, `${stage}, ${state}, an outsider`);
    }
  });
}

t.test('equal settings share a table, and decisions that say the same are one', async (t) => {
  const settings = { ...PRE_LABEL, stage: 'accept' } as const;
  const snapshot = createSnapshot(settings);
  t.equal(createSnapshot({ ...settings }).table, snapshot.table);
  t.not(createSnapshot({ ...settings, shield: !settings.shield }).table, snapshot.table);
  const said = new Set(snapshot.table.map((decision) => JSON.stringify(decision)));
  t.equal(new Set(snapshot.table).size, said.size);
  t.ok(snapshot.table.every((decision) => Object.isFrozen(decision)));
});

t.test('the app always gets its own label mode from accept on', async (t) => {
  const rows: [Takes, LabelMode, Rewrite][] = [
    ['none', 'none', 'keep'],
    ['none', 'own', 'strip'],
    ['own', 'none', 'add'],
    ['own', 'own', 'keep'],
    ['any', 'none', 'keep'],
    ['any', 'own', 'keep'],
  ];
  for (const [takes, state, rewrite] of rows) {
    for (const sends of LABEL_MODES) {
      for (const wire of LABEL_MODES) {
        for (const stage of ['accept', 'label'] as const) {
          const snapshot = createSnapshot({ ...PRE_LABEL, stage, sends, takes, wire });
          const decision = decide({ direction: 'inbound', state }, ADMITTED, snapshot);
          t.equal(
            said(decision),
            `pass:${rewrite}`,
            `${stage}: takes ${takes}, sends ${sends}, wire ${wire}, ${state}`,
          );
        }
      }
    }
  }
});

t.test(
  "accept puts the wire's label mode on the wire, label and enforce the own label, whatever the app sends",
  async (t) => {
    for (const sends of LABEL_MODES) {
      for (const wire of LABEL_MODES) {
        for (const stage of ['accept', 'label', 'enforce'] as const) {
          const snapshot = createSnapshot({ ...PRE_LABEL, stage, sends, wire });
          const target = stage === 'accept' ? wire : 'own';
          const rewrite = target === sends ? 'keep' : target === 'own' ? 'add' : 'strip';
          const decision = decide({ direction: 'outbound', state: sends }, ADMITTED, snapshot);
          t.equal(said(decision), `pass:${rewrite}`, `${stage}: sends ${sends}, wire ${wire}`);
          t.equal(wireLabelMode(stage, wire), target);
        }
      }
    }
  },
);

t.test("ciphertext with the app's label passes unchanged by address alone, whatever the TLS setting", async (t) => {
  for (const stage of ['accept', 'label', 'enforce'] as const) {
    const snapshot = createSnapshot({ ...NATIVE, stage, appLabel: Buffer.from('app') });
    for (const direction of DIRECTIONS) {
      t.strictSame(
        [ADMITTED, FOREIGN, PROVEN, OUTSIDER].map((view) =>
          said(decide({ direction, state: 'sealed' }, view, snapshot)),
        ),
        ['pass:keep', 'pass:keep', 'peer_not_admitted', 'peer_not_admitted'],
      );
    }
  }
});

t.test('TLS that is not terminated passes by address alone', async (t) => {
  for (const stage of ['accept', 'label', 'enforce'] as const) {
    const snapshot = createSnapshot({ ...PRE_LABEL, stage, unterminatedTls: 'pass' });
    const at = (direction: 'inbound' | 'outbound', view: PeerView) =>
      said(decide({ direction, state: 'opaque' }, view, snapshot));
    t.equal(at('inbound', ADMITTED), 'pass:keep');
    t.equal(at('inbound', PROVEN), 'peer_not_admitted');
    t.equal(at('inbound', FOREIGN), 'peer_foreign');
    t.equal(at('outbound', ADMITTED), 'pass:keep');
    t.equal(at('outbound', PROVEN), 'pass:keep');
    t.equal(at('outbound', FOREIGN), 'peer_foreign');
    t.equal(at('outbound', OUTSIDER), 'peer_not_admitted');
  }
});

t.test('an unlabelled frame of a proven peer is a fall-back: counted, and never cut for it', async (t) => {
  for (const stage of STAGES) {
    const snapshot = createSnapshot({ ...NATIVE, stage });
    const member = { admitted: true, proven: true, foreign: false };
    const fallen = decide({ direction: 'inbound', state: 'none' }, member, snapshot);
    t.equal(fallen.fallback, true, stage);
    t.equal(fallen.verdict, stage === 'enforce' ? 'reject' : 'pass', stage);
    t.equal(decide({ direction: 'inbound', state: 'own' }, member, snapshot).fallback, false);
    t.equal(decide({ direction: 'inbound', state: 'none' }, ADMITTED, snapshot).fallback, false);
    t.equal(decide({ direction: 'outbound', state: 'none' }, member, snapshot).fallback, false);
  }
});

t.test('a label that a peer has not proved to take would cut it off, at each later stage that sends one', async (t) => {
  const stranded = (settings: PolicySettings, state: FrameState, view: PeerView, direction: Direction = 'outbound') =>
    decide({ direction, state }, view, createSnapshot(settings)).wouldStrand;
  t.strictSame(stranded({ ...PRE_LABEL, stage: 'observe' }, 'none', ADMITTED), ['label', 'enforce']);
  t.strictSame(stranded({ ...PRE_LABEL, stage: 'accept' }, 'none', ADMITTED), ['label', 'enforce']);
  t.strictSame(stranded({ ...PRE_LABEL, stage: 'label' }, 'none', ADMITTED), ['enforce']);
  t.strictSame(stranded({ ...PRE_LABEL, stage: 'enforce' }, 'none', ADMITTED), []);
  t.strictSame(stranded({ ...NATIVE, stage: 'observe', wire: 'own' }, 'own', ADMITTED), ['accept', 'label', 'enforce']);
  t.strictSame(stranded(PRE_LABEL, 'none', PROVEN), [], 'a proven peer takes it');
  t.strictSame(stranded(PRE_LABEL, 'none', OUTSIDER), [], 'what is rejected now is not stranded later');
  t.strictSame(stranded(PRE_LABEL, 'none', ADMITTED, 'inbound'), [], 'nothing inbound is');
  t.strictSame(stranded({ ...PRE_LABEL, unterminatedTls: 'pass' }, 'opaque', ADMITTED), [], 'TLS carries no label');
});

t.test('a snapshot is immutable and shows its settings; decisions are shared', async (t) => {
  const settings = { ...PRE_LABEL };
  const snapshot = createSnapshot(settings);
  settings.stage = 'enforce';
  t.equal(snapshot.settings.stage, 'accept', 'the settings are a copy');
  t.ok(Object.isFrozen(snapshot) && Object.isFrozen(snapshot.table) && Object.isFrozen(snapshot.settings));
  const facts = { direction: 'inbound', state: 'none' } as const;
  t.equal(decide(facts, ADMITTED, snapshot), decide(facts, { ...ADMITTED }, snapshot), 'one object');
  t.ok(Object.isFrozen(decide(facts, ADMITTED, snapshot)));
  t.strictSame(verdictAt('accept', facts, ADMITTED, PRE_LABEL), { verdict: 'pass', rewrite: 'keep' });
});

/** Every policy that can be configured, in every stage. */
const EVERY_POLICY: PolicySettings[] = STAGES.flatMap((stage) =>
  LABEL_MODES.flatMap((sends) =>
    TAKES.flatMap((takes) =>
      LABEL_MODES.flatMap((wire) =>
        (['pass', 'reject'] as const).map((unterminatedTls) => ({
          stage,
          sends,
          takes,
          wire,
          unterminatedTls,
          shield: true,
        })),
      ),
    ),
  ),
);
const EVERY_FRAME = DIRECTIONS.flatMap((direction) =>
  FRAME_STATES.flatMap((state) => PEER_VIEWS.map((view) => ({ facts: { direction, state }, view }))),
);

t.test('exhaustively: observe passes and keeps everything', async (t) => {
  let frames = 0;
  for (const settings of EVERY_POLICY.filter(({ stage }) => stage === 'observe')) {
    const snapshot = createSnapshot(settings);
    for (const { facts, view } of EVERY_FRAME) {
      frames++;
      const decision = decide(facts, view, snapshot);
      if (decision.verdict !== 'pass' || decision.rewrite !== 'keep') t.fail(JSON.stringify({ facts, view, settings }));
    }
  }
  t.equal(frames, 2 * 3 * 2 * 2 * EVERY_FRAME.length);
});

t.test(
  'exhaustively: what a stage counts as would-reject is what that stage rejects, given the same memory',
  async (t) => {
    let rejections = 0;
    for (const settings of EVERY_POLICY) {
      const now = createSnapshot(settings);
      const later = STAGES.slice(STAGES.indexOf(settings.stage) + 1);
      const snapshots = later.map((stage) => ({ stage, snapshot: createSnapshot({ ...settings, stage }) }));
      for (const { facts, view } of EVERY_FRAME) {
        const rejected = snapshots.flatMap(({ stage, snapshot }) => {
          const { verdict, reason } = decide(facts, view, snapshot);
          return verdict === 'reject' ? [{ stage, reason }] : [];
        });
        rejections += rejected.length;
        const counted = decide(facts, view, now).wouldReject;
        if (JSON.stringify(counted) !== JSON.stringify(rejected))
          t.strictSame(counted, rejected, JSON.stringify(facts));
      }
    }
    t.ok(rejections > 1000, `${rejections} rejections compared`);
  },
);

t.test('exhaustively: malformed and foreign never pass from accept on, own always does inbound', async (t) => {
  for (const settings of EVERY_POLICY.filter(({ stage }) => stage !== 'observe')) {
    for (const { facts, view } of EVERY_FRAME) {
      const { verdict, reason, rewrite } = decide(facts, view, createSnapshotOnce(settings));
      const bad = facts.state === 'foreign' || (MALFORMED_REASONS as readonly string[]).includes(facts.state);
      if (bad && (verdict !== 'reject' || rewrite !== 'keep')) t.fail(JSON.stringify({ facts, settings }));
      if (facts.direction === 'inbound' && facts.state === 'own' && verdict !== 'pass')
        t.fail(JSON.stringify(settings));
      if ((verdict === 'reject') !== (reason !== undefined)) t.fail('a rejection has a reason, and nothing else has');
    }
  }
  t.pass('no exception found');
});

t.test(
  'exhaustively: from accept on nothing leaves for an address with another owner, and what comes from there is judged as ever',
  async (t) => {
    let kept = 0;
    for (const settings of EVERY_POLICY.filter(({ stage }) => stage !== 'observe')) {
      const snapshot = createSnapshotOnce(settings);
      for (const { facts, view } of EVERY_FRAME.filter(({ view }) => view.newOwner)) {
        const { verdict, reason } = decide(facts, view, snapshot);
        const before = decide(facts, { ...view, newOwner: false }, snapshot);
        // An app whose gossip is unreadable answers no ping of a fence, so `newOwner` says nothing about it.
        const isReadable = facts.state !== 'opaque' && facts.state !== 'sealed';
        if (facts.direction === 'outbound' && before.verdict === 'pass' && isReadable) {
          kept++;
          if (verdict !== 'reject' || reason !== 'peer_changed') t.fail(JSON.stringify({ facts, view, settings }));
        } else if (verdict !== before.verdict) t.fail(JSON.stringify({ facts, view, settings }));
      }
    }
    t.ok(kept > 0, `${kept} frames kept in`);
  },
);

const made = new Map<PolicySettings, ReturnType<typeof createSnapshot>>();
function createSnapshotOnce(settings: PolicySettings) {
  const snapshot = made.get(settings) ?? createSnapshot(settings);
  made.set(settings, snapshot);
  return snapshot;
}

t.test(
  'exhaustively: an exploit turns what would pass into a rejection from accept on, and nothing else',
  async (t) => {
    let rejected = 0;
    for (const settings of EVERY_POLICY.filter(({ takes }) => takes === 'none')) {
      const snapshot = createSnapshotOnce(settings);
      const off = createSnapshot({ ...settings, shield: false });
      for (const { facts, view } of EVERY_FRAME) {
        const harmless = decide(facts, view, snapshot);
        for (const exploit of SHIELD_REASONS) {
          const decision = decide({ ...facts, exploit }, view, snapshot);
          const cut = settings.stage !== 'observe' && harmless.verdict === 'pass';
          if (cut) rejected++;
          const expected = cut ? { verdict: 'reject', reason: exploit, rewrite: 'keep' } : harmless;
          const { verdict, reason, rewrite } = decision;
          if (verdict !== expected.verdict || reason !== expected.reason || rewrite !== expected.rewrite)
            t.strictSame(decision, expected, JSON.stringify({ facts, exploit, settings }));
          const { fallback } = decision;
          if (fallback !== harmless.fallback) t.fail('an exploit says nothing of the label mode');
          const without = decide({ ...facts, exploit }, view, off);
          if (without.verdict !== harmless.verdict || without.reason !== harmless.reason) t.fail('the shield is off');
        }
      }
    }
    t.ok(rejected > 1000, `${rejected} rejections`);
  },
);

t.test('exhaustively: what a later stage would do about an exploit is counted in observe', async (t) => {
  for (const settings of EVERY_POLICY.filter(({ stage, takes }) => stage === 'observe' && takes === 'none')) {
    const snapshot = createSnapshotOnce(settings);
    for (const { facts, view } of EVERY_FRAME) {
      const harmful = { ...facts, exploit: 'shield_bomb' } as const;
      const expected = STAGES.slice(1).map((stage) => {
        const { reason } = decide(harmful, view, createSnapshotOnce(stageOf(settings, stage)));
        return { stage, reason };
      });
      const { wouldReject, wouldStrand } = decide(harmful, view, snapshot);
      if (JSON.stringify(wouldReject) !== JSON.stringify(expected)) t.strictSame(wouldReject, expected);
      if (wouldStrand.length > 0) t.fail('what is rejected is not stranded');
    }
  }
  t.pass('no exception found');
});

/** The policy in EVERY_POLICY that differs by its stage alone. */
function stageOf(settings: PolicySettings, stage: PolicySettings['stage']): PolicySettings {
  const { sends, takes, wire, unterminatedTls } = settings;
  const same = EVERY_POLICY.find(
    (other) =>
      other.stage === stage &&
      other.sends === sends &&
      other.takes === takes &&
      other.wire === wire &&
      other.unterminatedTls === unterminatedTls,
  );
  if (same === undefined) throw new Error('every policy is there');
  return same;
}

t.test('the associated data with which the app decrypts', async (t) => {
  t.equal(appSealForm({ sends: 'none' }, false), 'empty', 'it predates labels');
  t.equal(appSealForm({ sends: 'own' }, true), 'label', 'a native one');
  t.equal(appSealForm({ sends: 'own' }, false), 'label', 'SkipInboundLabelCheck: its label, though the frame has none');
  t.equal(appSealForm({ sends: 'none' }, true), 'label');
});

t.test('what bare members open', async (t) => {
  t.equal(wireSealForm(true), 'label');
  t.equal(wireSealForm(false), 'empty');
});

t.test('a shared label proves no peer, and a second label is always replaced', async (t) => {
  const verifies = { ...PRE_LABEL, sends: 'own', takes: 'own', wire: 'own', stage: 'enforce' } as const;
  const shared = createSnapshot({ ...verifies, isLabelShared: true });
  for (const direction of ['inbound', 'outbound'] as const) {
    const saidOf = (view: PeerView) => said(decide({ direction, state: 'own' }, view, shared));
    t.strictSame([ADMITTED, PROVEN, FOREIGN].map(saidOf), ['pass:keep', 'peer_not_admitted', 'peer_foreign']);
  }
  const changing = createSnapshot({ ...verifies, secondLabel: Buffer.from('next') });
  t.equal(said(decide({ direction: 'inbound', state: 'own' }, ADMITTED, changing)), 'pass:add');
  t.equal(said(decide({ direction: 'outbound', state: 'own' }, ADMITTED, changing)), 'pass:keep');
});

t.test('where a listing is needed, the label admits only admitted peers', async (t) => {
  const snapshot = createSnapshot({ ...PRE_LABEL, sends: 'own', takes: 'own', stage: 'enforce', needsListing: true });
  for (const direction of ['inbound', 'outbound'] as const) {
    const saidOf = (view: PeerView) => said(decide({ direction, state: 'own' }, view, snapshot));
    const atRecycled = { admitted: true, proven: true, foreign: true };
    t.strictSame([ADMITTED, PROVEN, atRecycled].map(saidOf), ['pass:keep', 'peer_not_admitted', 'pass:keep']);
  }
});

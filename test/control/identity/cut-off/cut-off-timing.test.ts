/** When a suspected cut-off is examined, reported and cleared, and which cause it is given. */
import t from 'tap';
import { CUT_OFF_MS, CutOffWatch, type RingSnapshot } from '../../../../src/control/identity/cut-off/cut-off.ts';
import {
  type AddressFacts,
  type Cause,
  diagnose,
  type ExaminationResult,
} from '../../../../src/control/identity/cut-off/cut-off-cause.ts';
import { currentCutOff } from '../../../../src/control/identity/cut-off/cut-off-report.ts';
import { matches } from '../../../matches.ts';

const ADDRESS = '10.0.0.8';
const START_MS = 1_000_000;
const LISTED: AddressFacts = {
  address: ADDRESS,
  stage: 'enforce',
  isListed: true,
  isAdmitted: true,
  isSelectedPod: false,
  hasAliveMember: false,
  isAppIsolated: false,
  refusal: undefined,
  hasLostJoin: false,
  isVetoed: false,
  guarded: undefined,
  podName: 'pod',
  areNamedAsPods: true,
};
const ABSENT: ExaminationResult = { fence: 'none', reply: 'absent' };
const HANGS: ExaminationResult = { fence: 'none', reply: 'hangs' };
const unfenced = (writer = 'pod', hasUnknownMembers = false): ExaminationResult => ({
  fence: 'none',
  reply: 'rebuffs',
  unfencedTable: { writer, hasUnknownMembers, endsAt: 'accept' },
});

function setUp(answer: ExaminationResult, facts: Partial<AddressFacts> = {}) {
  const world = { second: 0, answer, failing: [] as string[], rejections: [] as RingSnapshot['rejections'][number][] };
  const examined: { second: number; facts: AddressFacts; isCached: boolean }[] = [];
  const now = () => START_MS + world.second * 1_000;
  const watch = new CutOffWatch({
    clock: { now },
    snapshot: () => ({ ...world, factsAbout: (address, refusal) => ({ ...LISTED, ...facts, address, refusal }) }),
    async examine(facts, lastRead) {
      examined.push({ second: world.second, facts, isCached: lastRead !== undefined });
      const { unfencedTable } = world.answer;
      return unfencedTable ? { ...world.answer, unfencedTable: lastRead ?? { ...unfencedTable } } : world.answer;
    },
    refresh() {},
  });
  /** Ticks once a second, and returns the cut-offs. */
  const until = async (second: number) => {
    for (; world.second <= second; world.second++) await watch.tick();
    return watch.all();
  };
  const reject = (change: Partial<RingSnapshot['rejections'][number]> = {}) => {
    const peer = { address: ADDRESS, port: 7946 };
    const usual = {
      peer,
      reason: 'label_missing',
      direction: 'inbound',
      kind: 'stream',
      wouldRejectAt: undefined,
    } as const;
    world.rejections = [{ ...usual, lastMs: now(), ...change }];
  };
  return { world, watch, examined, until, reject };
}

t.test('an address without a diagnosis is examined less and less often', async (t) => {
  const { world, examined, until } = setUp(ABSENT);
  world.failing = [ADDRESS];
  await until(70);
  t.strictSame(
    examined.map(({ second }) => second),
    [10, 18, 34, 50, 66],
  );
});

t.test('a proven cut-off is reported sooner than a likely one, and only its proof can last', async (t) => {
  const proven = setUp(unfenced());
  const likely = setUp(unfenced('pod', true));
  for (const { world } of [proven, likely]) world.failing = [ADDRESS];
  t.strictSame(await proven.until(25), []);
  matches(t, await proven.until(26), [{ cause: { code: 'unfenced' }, hasLastingProof: false }]);
  matches(t, await proven.until(42), [{ hasLastingProof: true }]);
  t.strictSame(await likely.until(41), []);
  matches(t, await likely.until(80), [{ hasLastingProof: false }]);
  t.strictSame(
    proven.examined.flatMap(({ second, isCached }) => (isCached ? [] : second)),
    [10, 38],
    'tables are cached',
  );
});

t.test('time without proof does not count towards a lasting proof', async (t) => {
  const { world, until } = setUp(HANGS, { guarded: 'pod' });
  world.failing = [ADDRESS];
  await until(60);
  world.answer = unfenced();
  matches(t, await until(64), [{ cause: { code: 'unfenced' }, hasLastingProof: false }]);
  world.answer = HANGS;
  matches(t, await until(100), [{ cause: { code: 'fence_away' }, hasLastingProof: false }]);
});

t.test('a report is updated at once if its cause becomes less certain', async (t) => {
  const { world, until } = setUp(unfenced(), { guarded: 'pod' });
  world.failing = [ADDRESS];
  await until(26);
  world.answer = HANGS;
  matches(t, await until(30), [{ cause: { code: 'fence_away' } }]);
});

t.test('an address is forgotten when it stops failing, unless it has a diagnosis or a rejected join', async (t) => {
  const isTrackedLater = async (answer: ExaminationResult, isListed: boolean, isRejected: boolean) => {
    const { world, watch, until, reject } = setUp(answer, { isListed });
    if (isRejected) reject();
    else world.failing = [ADDRESS];
    await until(0);
    world.failing = world.rejections = [];
    await until(CUT_OFF_MS.clearAfter / 1_000);
    t.ok(watch.isTrackingAny());
    await until(60);
    return watch.isTrackingAny();
  };
  t.equal(await isTrackedLater(ABSENT, true, false), false);
  t.equal(await isTrackedLater(unfenced(), true, false), true);
  t.equal(await isTrackedLater(ABSENT, true, true), true);
  t.equal(await isTrackedLater(ABSENT, false, true), false);
});

t.test("a rejection of the app's own datagram counts, even if it is reported late", async (t) => {
  const { examined, until, reject } = setUp(ABSENT);
  await until(1);
  reject({ direction: 'outbound', kind: 'packet', lastMs: START_MS });
  await until(4);
  reject({ direction: 'outbound', kind: 'packet' });
  await until(12);
  matches(t, examined, [{ facts: { refusal: { firstMs: START_MS, lastMs: START_MS + 5_000 } } }]);
});

t.test('a flood of unlisted addresses is bounded, and never displaces a listed one', async (t) => {
  for (const [isListed, expected] of [
    [false, 256],
    [true, 300],
  ] as const) {
    const { world, examined, until } = setUp(ABSENT, { isListed, isAdmitted: false });
    world.failing = Array.from({ length: 300 }, (_, i) => `fd00::${i}`);
    await until(90);
    t.equal(new Set(examined.map(({ facts }) => facts.address)).size, expected);
  }
});

t.test('the cause says whether the peer has a fence, and whose fence is down', async (t) => {
  const causeOf = (facts: Partial<AddressFacts>, answer: ExaminationResult) =>
    diagnose({ ...LISTED, ...facts }, answer, 0)?.cause;
  matches(t, causeOf({ hasLostJoin: true }, { fence: 'ours', reply: 'answers' }), {
    code: 'join_lost',
    hasFence: true,
  });
  matches(t, causeOf({ hasLostJoin: true }, { fence: 'none', reply: 'answers' }), {
    code: 'join_lost',
    hasFence: false,
  });
  t.strictSame(causeOf({ isAppIsolated: true }, HANGS), { code: 'fence_away', address: ADDRESS });
  t.strictSame(causeOf({}, HANGS), { code: 'fence_away' });
  t.equal(causeOf({ isNodeSilent: true }, HANGS), undefined, 'the whole node is down');
});

t.test('a rejection is blamed for an absent app only if the app keeps trying', async (t) => {
  const isBlamed = (change: Partial<NonNullable<AddressFacts['refusal']>>, answer = ABSENT, stage = LISTED.stage) => {
    const refusal = { reason: 'label_missing', direction: 'inbound', firstMs: 0, lastMs: 25_000, ...change } as const;
    return diagnose({ ...LISTED, stage, refusal }, answer, 50_000)?.cause.code === 'refused';
  };
  t.equal(isBlamed({}), true);
  t.equal(isBlamed({ firstMs: 26_000, lastMs: 50_000 }), false);
  t.equal(isBlamed({ reason: 'label_foreign' }, HANGS), false, 'nothing shows that it is ours');
  t.equal(isBlamed({ reason: 'streams_limit' }, ABSENT, 'observe'), true, 'limits apply at observe too');
});

t.test('a reported cause stays until this fence can tell that it has ended', async (t) => {
  const facts = {
    stage: 'observe',
    isAlive: false,
    hasFence: true,
    isAddressShared: false,
    hasUntriedCertificates: true,
  } as const;
  const now = (cause: Cause) =>
    currentCutOff({ cause, address: ADDRESS, isApp: false, name: 'pod', hasLastingProof: false }, facts)?.cause;
  const refused = { code: 'refused', reason: 'tls_handshake_failed', address: ADDRESS } as const;
  t.strictSame(now(refused), { code: 'join_lost', hasFence: true, isVetoed: false });
  const lasting: readonly Cause[] = [
    { ...refused, isReportedByPeer: true },
    { code: 'stages_apart', lower: 'observe', higher: 'label' },
    { code: 'fence_away' },
    { code: 'join_lost', hasFence: false, isVetoed: true },
  ];
  t.strictSame(lasting.map(now), lasting);
});

import t from 'tap';
import { CutOffWatch } from '../../../../src/control/identity/cut-off/cut-off.ts';
import {
  type AddressFacts,
  diagnose,
  type ExaminationResult,
  type RejectedSpan,
} from '../../../../src/control/identity/cut-off/cut-off-cause.ts';
import type { RejectionRow } from '../../../../src/control/telemetry/recent-rejections.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';

const ADDRESS = '10.0.0.8';
const POD: AddressFacts = {
  ...{
    address: ADDRESS,
    isListed: true,
    isAdmitted: true,
    hasAliveMember: false,
    isAppIsolated: false,
    hasLostJoin: false,
  },
  stage: 'enforce',
  isSelectedPod: false,
  isVetoed: false,
  ...{ refusal: undefined, guarded: undefined, podName: 'ingester-8', areNamedAsPods: true },
};
const BY_DNS = { podName: undefined, areNamedAsPods: false };
const UNLISTED = { ...BY_DNS, isListed: false, isAdmitted: false };
const bare = (writer: string | undefined, hasStrangers = false): ExaminationResult => ({
  fence: 'none',
  reply: 'rebuffs',
  unfencedTable: { writer, hasUnknownMembers: hasStrangers, endsAt: 'accept' },
});
const refused = (direction: RejectedSpan['direction'], reason: RejectedSpan['reason'], firstMs = 0) => ({
  refusal: { direction, reason, firstMs, lastMs: 0 },
});
const [KNOCK, DIAL] = [refused('inbound', 'label_missing'), refused('outbound', 'peer_not_admitted')];
const FENCED: ExaminationResult = { fence: 'ours', member: 'ingester-8', reply: 'answers' };
const ABSENT: ExaminationResult = { fence: 'none', reply: 'absent' };
const MUTE: ExaminationResult = { fence: 'none', reply: 'rebuffs' };
const HANGS: ExaminationResult = { fence: 'none', reply: 'hangs' };
const REPORTED = { cause: { code: 'stages_apart', lower: 'observe', higher: 'label' }, isApp: false } as const;
const LONE = { ...UNLISTED, ...DIAL, isAppIsolated: true };

const CASES: Record<string, readonly [Partial<AddressFacts>, ExaminationResult, expected?: string]> = {
  'a pod without a fence': [{}, bare('ingester-8-0a1b2c3d'), 'unfenced proven'],
  'it refutes its death again and again': [{ hasAliveMember: true }, bare('ingester-8'), 'unfenced proven'],
  'it has met another ring': [{}, bare('ingester-8', true), 'unfenced likely'],
  'a member has lost its fence': [{ ...BY_DNS, guarded: '01J' }, bare('01J'), 'unfenced proven'],
  'only DNS says that it is ours': [{ ...BY_DNS, ...KNOCK }, bare('01J'), 'unfenced likely'],
  'a foreigner at a listed address': [KNOCK, bare('querier-1')],
  'the same with its ring, by DNS': [{ ...BY_DNS, ...KNOCK }, bare('01J', true)],
  "a silent new owner of a member's address": [{ ...BY_DNS, guarded: '01K' }, bare('01J')],
  'one with a label': [refused('outbound', 'peer_foreign'), MUTE],
  "one behind another ring's fence": [KNOCK, { fence: 'foreign' }],
  'a foreigner knocks from within the CIDRs': [{ ...UNLISTED, ...KNOCK, isAdmitted: true }, bare('01J')],
  'an old refusal of what the stage now passes': [{ ...KNOCK, stage: 'accept' }, MUTE],
  'a pod has ended': [KNOCK, ABSENT],
  'an app exits whenever its join fails': [refused('inbound', 'label_missing', -30_000), ABSENT, 'refused likely'],
  'a split that no fence has caused': [{}, FENCED],
  'the fence has come, and the join is lost': [KNOCK, FENCED, 'join_lost proven'],
  "its fence now replaces the app's label": [refused('inbound', 'label_foreign'), FENCED, 'join_lost proven'],
  "its fence is at observe, and leaves the app's label": [
    refused('inbound', 'label_foreign'),
    { ...FENCED, reply: 'rebuffs' },
    'refused proven',
  ],
  'the app has turned on TLS': [
    { ...refused('outbound', 'tls_unterminated'), isAppIsolated: true },
    FENCED,
    'refused proven app',
  ],
  'a limit': [refused('inbound', 'shield_push_pull_size'), FENCED, 'refused proven'],
  'a load balancer': [LONE, { ...MUTE, takesLabel: true }, 'refused proven app'],
  'one before members without fences': [LONE, { ...bare(undefined), reply: 'answers' }, 'refused likely app'],
  'the app has got in by another way': [
    { ...LONE, isAppIsolated: false },
    { ...MUTE, takesLabel: true },
  ],
  'a ring of one dials a recycled address': [LONE, bare('querier-1', true)],
  'the same, and the new owner tells nothing': [LONE, MUTE],
  'the rules of a dead fence drop gossip': [{ guarded: 'a' }, { fence: 'none', reply: 'hangs' }, 'fence_away likely'],
  'they drop a member that has started since': [
    { isAppIsolated: true },
    { fence: 'none', reply: 'hangs' },
    'fence_away likely app',
  ],
  'at observe a member that hangs need never have had a fence': [
    { isAppIsolated: true, stage: 'observe' },
    { fence: 'none', reply: 'hangs' },
  ],
  'unless the gateways select its pod': [
    { isAppIsolated: true, stage: 'observe', isSelectedPod: true },
    { fence: 'none', reply: 'hangs' },
    'fence_away likely app',
  ],
  'DNS has dropped a member whose fence is down': [{ ...UNLISTED, guarded: 'a' }, HANGS, 'fence_away likely'],
  'an isolated app has met the member whose fence is down': [
    { isAppIsolated: true, guarded: 'a' },
    HANGS,
    'fence_away likely',
  ],
  'the app has other peers, and a listed member hangs': [{}, HANGS, 'fence_away likely'],
  'an unlisted address that once had a fence drops pings': [{ ...UNLISTED, ...KNOCK, guarded: 'a' }, MUTE],
  'a listed address sends another label': [refused('inbound', 'label_foreign'), MUTE],
  'a successor with another name tries to join': [
    { ...BY_DNS, ...KNOCK, guarded: '01K' },
    bare('01J'),
    'unfenced likely',
  ],
  'a successor is alive': [{ ...BY_DNS, guarded: '01K', hasAliveMember: true }, bare('01J'), 'unfenced likely'],
  'a successor has lost its join': [{ ...BY_DNS, guarded: '01K', hasLostJoin: true }, bare('01J'), 'unfenced likely'],
  'a listed address returns the table of another member': [BY_DNS, bare(undefined)],
  "the peer's fence reports the cause": [{}, { ...FENCED, reportedCause: REPORTED }, 'stages_apart proven'],
  'the same, but its app is down': [{}, { ...FENCED, reportedCause: REPORTED, reply: 'absent' }],
  'an isolated app rejects a join': [{ ...KNOCK, isAppIsolated: true }, MUTE, 'refused likely'],
  'the app dials a rejected address, but has other peers': [{ ...DIAL, isAdmitted: false }, MUTE, 'refused likely'],
  'the address has been allowed since': [DIAL, FENCED, 'join_lost proven'],
  'an app stopped restarting long ago': [{ refusal: { ...KNOCK.refusal, firstMs: -60_000, lastMs: -30_000 } }, ABSENT],
  'the app keeps dialling a pod that has ended': [refused('outbound', 'tls_unterminated', -30_000), ABSENT],
  'observe no longer rejects it': [
    { ...refused('inbound', 'tls_unterminated'), stage: 'observe' },
    FENCED,
    'join_lost proven',
  ],
  'a lower stage still rejects oversized tables': [
    { ...refused('inbound', 'shield_push_pull_size'), stage: 'accept' },
    FENCED,
    'refused proven',
  ],
  "the app's own label is rejected": [refused('outbound', 'label_foreign'), FENCED, 'refused proven'],
  'a member without a fence now sets the label itself': [KNOCK, { ...MUTE, reply: 'answers' }, 'join_lost likely'],
  'its fence has come, but its app drops pings': [KNOCK, { ...FENCED, reply: 'rebuffs' }],
  'a node has lost its power': [
    { guarded: 'a', ...KNOCK },
    { fence: 'unknown', reply: 'hangs' },
  ],
};

t.test('who is to blame', async (t) => {
  for (const [name, [known, answers, expected]] of Object.entries(CASES)) {
    const found = diagnose({ ...POD, ...known }, answers, 10_000);
    t.equal(found && `${found.cause.code} ${found.ours}${found.isApp ? ' app' : ''}`, expected, name);
  }
});

function watched(answers: ExaminationResult, failing = [ADDRESS]) {
  const clock = createFakeClock();
  const world = { answers, failing, known: POD, rejections: [] as RejectionRow[], asked: 0, refresh() {} };
  const watch = new CutOffWatch({
    clock,
    refresh: () => world.refresh(),
    snapshot: () => ({ ...world, factsAbout: (address, refusal) => ({ ...world.known, address, refusal }) }),
    async examine({ address }) {
      world.asked++;
      return address === ADDRESS ? world.answers : ABSENT;
    },
  });
  const after = async (seconds: number) => {
    for (let passed = 0; passed < seconds; passed += 3) await watch.tick().then(() => clock.pass(3_000));
    return watch
      .all()
      .map(({ cause, hasLastingProof }) => `${cause.code}${hasLastingProof ? ' proven' : ''}`)
      .join();
  };
  const reject = (change: Partial<RejectionRow>) => {
    const row = { peer: { address: ADDRESS }, kind: 'stream', ...KNOCK.refusal, lastMs: clock.now(), ...change };
    world.rejections = [row as RejectionRow];
  };
  return { world, watch, clock, after, reject };
}

t.test("a cut-off is not cleared because of a member that only the app's previous process knew", async (t) => {
  const { world, after } = watched(bare('ingester-8'));
  world.known = { ...POD, hasAliveMember: true };
  t.equal(await after(36), 'unfenced');
  world.answers = { ...world.answers, reply: 'answers' };
  world.refresh = () => {
    world.known = POD;
  };
  t.equal(await after(60), 'join_lost proven');
});

t.test('from the first trouble to the join', async (t) => {
  const { world, after } = watched(bare('ingester-8'));
  t.equal(await after(24), '', 'the seconds before a fence raise nothing');
  t.equal(await after(12), 'unfenced');
  t.equal(await after(12), 'unfenced proven');
  world.answers = { ...world.answers, reply: 'answers' };
  t.equal(await after(600), 'join_lost proven', 'a lower stage alone does not bring it in');
  Object.assign(world, { known: { ...POD, hasAliveMember: true }, failing: [] });
  t.equal(await after(6), '');
  await after(30);
  world.asked = 0;
  await after(600);
  t.equal(world.asked, 0, 'a healthy ring is asked nothing');
});

t.test('a proof begins anew with another member, and one lost ping ends no alarm', async (t) => {
  const { world, after } = watched(bare('ingester-8-00000000'));
  await after(36);
  world.answers = bare('ingester-8-11111111');
  t.equal(await after(24), 'unfenced');
  world.answers = ABSENT;
  t.equal(await after(6), 'unfenced');
  t.equal(await after(6), '');
});

t.test('a member that the hold keeps in the ring is suspected once', async (t) => {
  const { world, after } = watched(bare('ingester-8'));
  world.known = { ...POD, hasAliveMember: true };
  await after(6);
  world.failing = [];
  for (let i = 0; i < 10; i++) t.equal(await after(6), '');
});

t.test('one refused join is enough, unless it may be forged or was only counted', async (t) => {
  const outcomes = [{}, { kind: 'packet' }, { wouldRejectAt: 'accept' }, { reason: 'peer_changed' }] as const;
  for (const [i, change] of outcomes.entries()) {
    const { after, reject } = watched(MUTE, []);
    reject(change);
    t.equal(await after(3_600), i === 0 ? 'refused' : '', JSON.stringify(change));
  }
});

t.test('the pods of a lost zone do not delay the alarm', async (t) => {
  const { after, reject } = watched(
    bare('ingester-8'),
    Array.from({ length: 250 }, (_, i) => `10.1.0.${i}`),
  );
  reject({});
  t.equal(await after(36), 'unfenced');
});

t.test('a new owner of the address does not inherit the lost join', async (t) => {
  const { world, after, reject } = watched(bare('01J'));
  world.known = { ...POD, ...BY_DNS };
  reject({});
  t.equal(await after(48), 'unfenced');
  Object.assign(world, {
    known: { ...world.known, stage: 'accept' },
    answers: { ...bare('foreign'), reply: 'answers' },
  });
  t.equal(await after(6), '');
});

t.test('the proof of a cut-off that has ended does not count for the next one', async (t) => {
  const { world, after } = watched(bare('ingester-8'));
  t.equal(await after(48), 'unfenced proven');
  world.answers = ABSENT;
  t.equal(await after(12), '');
  world.answers = bare('ingester-8');
  const states = new Set<string>();
  for (let seconds = 0; seconds < 60; seconds += 3) states.add(await after(3));
  t.strictSame([...states], ['', 'unfenced', 'unfenced proven']);
});

t.test('a known cause is confirmed as soon as the peer reports it', async (t) => {
  const cause = { code: 'refused', reason: 'peer_not_admitted', address: ADDRESS, isReportedByPeer: true } as const;
  const { after } = watched({ ...FENCED, reportedCause: { cause, isApp: true } });
  t.equal(await after(15), 'refused');
});

t.test('a join clears a lost join, but no other cut-off', async (t) => {
  const { world, watch, after, clock } = watched(bare('ingester-8'));
  await after(6);
  t.equal(watch.lastCutOffMs(), 0);
  await after(30);
  watch.noteJoined(ADDRESS);
  t.equal(await after(0), 'unfenced');
  world.answers = { ...world.answers, reply: 'answers' };
  t.equal(await after(6), 'join_lost');
  t.equal(watch.lastCutOffMs(), clock.now() - 3_000);
  watch.noteJoined(ADDRESS);
  t.equal(await after(0), '');
});

t.test("the app's table is read when a cause is first found, and once more when it is proven", async (t) => {
  const { world, after } = watched(bare('ingester-8'));
  let refreshes = 0;
  world.refresh = () => void refreshes++;
  await after(24);
  t.equal(refreshes, 1);
  await after(120);
  t.equal(refreshes, 2);
});

t.test('a vetoed join counts as lost, and the rejection of a member that has joined is forgotten', async (t) => {
  const vetoed = watched(FENCED);
  vetoed.world.known = { ...POD, isVetoed: true };
  t.equal(await vetoed.after(36), 'join_lost');

  const { world, after, reject } = watched(MUTE, []);
  reject({});
  world.known = { ...POD, hasAliveMember: true };
  await after(12);
  world.known = POD;
  t.equal(await after(90), '');
});

t.test('at most four addresses are probed at once, and none of them twice', async (t) => {
  const clock = createFakeClock();
  const probed: string[] = [];
  const watch = new CutOffWatch({
    clock,
    refresh() {},
    snapshot: () => ({ failing, rejections: [], factsAbout: (address) => ({ ...POD, address }) }),
    examine: ({ address }) => new Promise(() => probed.push(address)),
  });
  let failing = ['a', 'b'];
  for (let seconds = 0; seconds < 60; seconds += 3) {
    if (seconds === 30) failing = ['a', 'b', 'c', 'd', 'e'];
    void watch.tick();
    await clock.pass(3_000);
  }
  t.strictSame(probed, ['a', 'b', 'c', 'd']);
});

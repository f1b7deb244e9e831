/** The signals decide the verdict, at a sidecar and across nodes. */
import t from 'tap';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { STALE_AFTER_MS } from '../../../src/control/health/stale-sources.ts';
import type { NodeFacts } from '../../../src/modes/leader/status/ring-facts.ts';
import { UNREADY_AFTER_MS } from '../../../src/modes/leader/status/ring-signals.ts';
import type { RingOverview } from '../../../src/report/admin/overview/model.ts';
import { FAILURE_UNEXPLAINED_MS } from '../../../src/report/findings/signals/of-members.ts';
import { LEADER_SILENT_AFTER_MS } from '../../../src/report/findings/signals/of-setup.ts';
import { SIGNAL_NAMES } from '../../../src/report/findings/signals/signal.ts';
import { FINDING_CODES, FINDINGS } from '../../../src/report/findings/table.ts';
import { createMetrics } from '../../../src/report/metrics/metrics.ts';
import { changed, type StateChange } from '../../control/fence/state-kit.ts';
import { alive, dead, frame } from '../../core/gossip/frames.ts';
import { matches } from '../../matches.ts';
import { gatewayState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';
import { objectOf, overNodes, overviewAt, RING, SILENT, type Trouble, troubledFence } from './scenes.ts';
import { absentFor, blocked, dnsFailingFor, NOW_MS, PEER, STALLS } from './symptoms.ts';

const fenceWith = (change: StateChange, troubles: readonly Trouble[] = [], app = 0) =>
  changed(troubledFence('enforce', troubles, app), change);
const ringAt = async (fence: FenceState) => (await overviewAt(processOf(fence))).rings[0] as RingOverview;
const unmerged = (isLasting: boolean) => ({ symptoms: { unmerged: [{ ...PEER, isLasting }] } });
/** The last suspicion was long ago. The member was last heard `runningMs` after it. */
const flapping = (runningMs: number) => ({
  symptoms: { flapping: [{ ...PEER, count: 3, lastMs: 0, runningMs, accusers: [], hasUnknownAccuser: false }] },
});
/** The signals that are not good, as "name state". */
const notGood = ({ signals = [] }: Pick<RingOverview, 'signals'>) =>
  signals.flatMap(({ name, state }) => (state === 'good' ? [] : `${name} ${state}`));

t.test('a ring is healthy only if every signal is good', async (t) => {
  const cases: readonly [StateChange, string, ...string[]][] = [
    [{}, 'isolated'],
    [absentFor(59_000), 'members_missing', 'members unknown'],
    [absentFor(60_000), 'members_absent', 'members bad'],
    [
      { path: { appUp: () => false } },
      'signal_unknown',
      'members unknown',
      'exchanges not_measured',
      'stability not_measured',
    ],
    [{ symptoms: { justReturned: [{ ...PEER, sinceMs: NOW_MS }] } }, 'signal_unknown', 'members unknown'],
    [STALLS, 'exchanges_failing', 'exchanges bad'],
    [{ symptoms: { failedJoins: [{ ...PEER, result: 'closed' }] } }, 'exchanges_failing', 'exchanges bad'],
    [
      { symptoms: { failedJoins: [{ ...PEER, result: 'rejected' }] } },
      'exchanges_failing',
      'exchanges bad',
      'harm unknown',
    ],
    [
      {
        symptoms: {
          failedJoins: [{ ...PEER, result: 'completed', peerError: { from: 'fence', text: 'not admitted' } }],
        },
      },
      'exchanges_failing',
      'exchanges bad',
      'harm unknown',
    ],
    [{ symptoms: { retriedPings: [PEER] } }, 'signal_unknown', 'exchanges unknown'],
    [{ symptoms: { retriedPings: [{ ...PEER, sinceMs: NOW_MS - 62_000 }] } }, 'health_unknown', 'exchanges unknown'],
    [{ symptoms: { recurringAbsences: [PEER] } }, 'members_suspected', 'stability bad'],
    [{ symptoms: { wronglySuspected: [PEER] } }, 'signal_unknown', 'stability unknown'],
    [unmerged(true), 'members_absent', 'members bad'],
    [unmerged(false), 'signal_unknown', 'members unknown'],
    [flapping(30_000), 'members_suspected', 'stability bad'],
    [flapping(30_001), 'isolated'],
    [{ symptoms: { repeatedJoins: [{ ...PEER, sinceMs: NOW_MS - 62_000 }] } }, 'health_unknown', 'members unknown'],
    [blocked(true), 'member_blocked', 'harm bad'],
    [blocked(false), 'joiner_blocked', 'harm unknown'],
    [{ path: { whyTaken: () => 'a mesh intercepts the port' } }, 'gossip_unfenced', 'coverage bad'],
    [dnsFailingFor(STALE_AFTER_MS - 1), 'isolated'],
    [dnsFailingFor(STALE_AFTER_MS), 'sources_stale', 'freshness bad'],
    [
      { ...dnsFailingFor(STALE_AFTER_MS + 10_000), symptoms: { stall: { fromMs: NOW_MS - 10_001, toMs: NOW_MS } } },
      'isolated',
    ],
    [
      { ...dnsFailingFor(STALE_AFTER_MS + 10_000), symptoms: { stall: { fromMs: NOW_MS - 10_000, toMs: NOW_MS } } },
      'sources_stale',
      'freshness bad',
    ],
  ];
  for (const [change, ...expected] of cases) {
    const ring = await ringAt(fenceWith(change));
    t.strictSame([ring.verdict.code, ...notGood(ring)], expected);
  }
});

t.test('without a list of members, one that fails without leaving is unknown for a while', async (t) => {
  const after = async (accuser: string, ms: number, joinsAfterMs = 60_000) => {
    const fence = fedFence({ stage: 'enforce', app: 0 });
    fence.pass(joinsAfterMs);
    fence.hear(alive('prod-7', '10.0.0.7'));
    const peer = { address: '10.0.0.7', port: 7946 };
    fence.inspection.gossip?.frame(frame({ atMs: fence.context.now(), peer }), undefined);
    fence.hear(dead('prod-7', 1, accuser));
    fence.pass(ms);
    return notGood(await ringAt(fence));
  };
  t.strictSame(await after('prod-1', 90_000), ['members unknown']);
  t.strictSame(await after('prod-1', 90_000, 1_000), ['members unknown'], 'older members do not replace it');
  t.strictSame(await after('prod-1', FAILURE_UNEXPLAINED_MS), []);
  t.strictSame(await after('prod-7', 90_000), [], 'it has left');
});

t.test('a dead member whose address now sends another cluster label counts only if it has sent ours', async (t) => {
  const membersAfter = async (hasSentOurLabel: boolean) => {
    const fence = fedFence();
    const peer = { address: '10.0.0.7', port: 7946 };
    fence.merge('prod-7', peer.address);
    const atMs = fence.context.now();
    fence.inspection.gossip?.frame(frame({ atMs, peer }), undefined);
    fence.hear(dead('prod-7', 1, 'prod-1'));
    fence.pass(90_000);
    const seen = fence.adoption.evidence.situation();
    const evidence = seen.evidence.map((row) => ({ ...row, ownMs: hasSentOurLabel ? atMs : 0 }));
    const ring = await ringAt(changed(fence, { adoption: { evidence: { situation: () => ({ ...seen, evidence }) } } }));
    return ring.signals?.find(({ name }) => name === 'members')?.state;
  };
  t.equal(await membersAfter(true), 'unknown');
  t.equal(await membersAfter(false), 'good');
});

t.test('failing gossip behind an unverified label mode may be our fault', async (t) => {
  const withModes = async (change: StateChange, takes: 'none' | 'own') => {
    const fence = fenceWith(change);
    const labelModes = { ...fence.labelModes, sends: 'none', takes } as const;
    return notGood(await ringAt({ ...changed(fence, { config: { learnedModes: [] } }), labelModes }));
  };
  t.strictSame(await withModes(STALLS, 'own'), ['exchanges bad', 'harm unknown']);
  t.strictSame(await withModes(STALLS, 'none'), ['exchanges bad']);
  t.strictSame(await withModes({}, 'own'), []);
});

t.test('failing gossip with an unlabelled member may be our fault, if we add the cluster label', async (t) => {
  const harmAt = async (stage: 'accept' | 'label', change: StateChange, hasFence = false) => {
    const fence = changed(fedFence({ stage }), change);
    const seen = fence.adoption.evidence.situation();
    const unlabelled = { count: 1, sinceMs: NOW_MS, lastMs: NOW_MS };
    const evidence = seen.evidence.map((row) =>
      row.name === PEER.name ? { ...row, unlabelled, fence: hasFence ? row.fence : undefined } : row,
    );
    const ring = await ringAt(changed(fence, { adoption: { evidence: { situation: () => ({ ...seen, evidence }) } } }));
    return ring.signals?.find(({ name }) => name === 'harm')?.state;
  };
  const otherStalls = { symptoms: { failingPeers: [{ ...PEER, name: 'prod-1', result: 'stalled' }] } } as const;
  t.equal(await harmAt('label', STALLS), 'unknown');
  t.equal(await harmAt('accept', STALLS), 'good');
  t.equal(await harmAt('label', STALLS, true), 'good', 'it has a fence');
  t.equal(await harmAt('label', otherStalls), 'good', 'another member fails');
  t.equal(await harmAt('label', {}), 'good');
});

t.test('a bad signal says what was seen, between whom, since when, and what to check', async (t) => {
  const { verdict, signals } = await ringAt(fenceWith(STALLS));
  matches(t, verdict, { kind: 'unsure', text: /from prod-0 to prod-2 \(10\.0\.0\.2\).*stalled.* UTC\. Check .*MTU/ });
  matches(t, signals?.[1], { peers: ['prod-2 (10.0.0.2)'], since: /^\d{4}-.*Z$/, findings: ['exchanges_failing'] });
});

t.test('if the cause of a failure is known, its fix replaces the general advice', async (t) => {
  const textFor = async (symptoms: NonNullable<StateChange['symptoms']>) =>
    (await ringAt(fenceWith({ symptoms }))).verdict.text;
  const peerError = { from: 'app', text: 'no installed keys' } as const;
  matches(
    t,
    await textFor({ failedJoins: [{ ...PEER, result: 'completed', peerError }] }),
    /by the peer's app \(no installed keys\).* UTC\. Fix the error that the peer's app reports\.$/,
  );
  matches(
    t,
    await textFor({ failingPeers: [{ ...PEER, result: 'rejected', reason: 'peer_not_admitted' }] }),
    /own fence \(peer_not_admitted\).* UTC\. .*allowlist.* the fence's settings\.$/,
  );
  matches(
    t,
    await textFor({ failedJoins: [{ ...PEER, result: 'unreachable', cause: 'EHOSTUNREACH\n' }] }),
    /could not connect \(EHOSTUNREACH\\[^)]+\).*firewalls/,
  );
  matches(t, await textFor(unmerged(true).symptoms), /prod-2.*table of prod-0.* Check the app's log for gossip/);
});

t.test('a signal that a finding explains stays bad, and gets no finding of its own', async (t) => {
  const ring = await ringAt(fenceWith(STALLS, ['cut_off']));
  t.strictSame(notGood(ring), ['exchanges bad', 'harm bad']);
  t.strictSame(ring.signals?.[1]?.findings, ['cut_off']);
  t.notOk(ring.findings?.some(({ code }) => code === 'exchanges_failing' || code === 'member_blocked'));
});

t.test("an unfenced port is a bypass only if it is the ring's own", async (t) => {
  const withUnfenced = async (port: number) => {
    const unfenced = { ring: RING, pod: 'prod/a', port, isWan: false, advice: '' };
    const gateway = gatewayState({ unfencedPorts: () => [unfenced] });
    return notGood((await overviewAt({ ...processOf(fenceWith({})), gateway })).rings[0] ?? {});
  };
  t.strictSame([await withUnfenced(7946), await withUnfenced(9094)], [['coverage bad'], []]);
});

t.test('a signal that is not measured changes no verdict', async (t) => {
  const ring = await ringAt(fenceWith({ adoption: { kernelPath: { state: () => ({ whyClosed: undefined }) } } }));
  t.strictSame([ring.verdict.code, ...notGood(ring)], ['isolated', 'exchanges not_measured']);
});

t.test('a gateway that the leader no longer contacts is not healthy', async (t) => {
  const codeAfter = async (ms: number) => {
    const gateway = gatewayState({ leaderContactMs: () => NOW_MS - ms });
    return (await overviewAt({ ...processOf(fenceWith({})), gateway })).verdict.code;
  };
  t.strictSame([await codeAfter(20_000), await codeAfter(LEADER_SILENT_AFTER_MS)], ['isolated', 'sources_stale']);
});

t.test("every gateway, the GossipRing and the leader's metrics show another node's bad signal", async (t) => {
  const { object, gateways } = await overNodes([fenceWith({}), fenceWith(STALLS, [], 1)]);
  t.strictSame([object.verdict, ...notGood(object)], ['Unsure', 'exchanges bad']);
  for (const gateway of gateways) {
    const overview = await overviewAt(gateway);
    t.strictSame(notGood(overview.rings[0] ?? {}), ['exchanges bad']);
    t.strictSame(notGood(overview.gateway?.cluster?.rings.rows[0] ?? {}), ['exchanges bad']);
    const series: string[] = (await createMetrics(gateway).render()).match(/^ringfence_signal\{.*/gm) ?? [];
    t.equal(series.length, SIGNAL_NAMES.length);
    t.ok(series.includes(`ringfence_signal{ring="${RING}",signal="exchanges",state="bad"} 1`));
  }
});

t.test('Ready turns false only for one of the first four signals, after a minute', async (t) => {
  const readyAfter = async (change: StateChange, wallMs: number) => {
    const { object, nodes } = await overNodes([fenceWith(change)]);
    return objectOf(nodes, { before: object, wallMs }).conditions[0];
  };
  matches(t, await readyAfter(STALLS, UNREADY_AFTER_MS), { status: 'True' });
  matches(t, await readyAfter(STALLS, UNREADY_AFTER_MS + 1), {
    status: 'False',
    reason: 'Unhealthy',
    message: /prod-2/,
  });
  matches(t, await readyAfter(blocked(false), 600_000), { status: 'True' });
  matches(t, await readyAfter(dnsFailingFor(STALE_AFTER_MS), 600_000), { status: 'True' });
});

t.test("a node's bad signal is the ring's, and a silent node makes freshness bad", async (t) => {
  const { nodes } = await overNodes([fenceWith(STALLS), fenceWith({}, [], 1)]);
  const [stalling, well] = nodes as [NodeFacts, NodeFacts];
  t.ok(notGood(objectOf([well, stalling])).includes('exchanges bad'));
  t.strictSame(notGood(objectOf([well, SILENT])), ['freshness bad']);
});

t.test('only known findings hide others, and none hides itself', async (t) => {
  const rowsByCode = new Map(Object.entries(FINDINGS));
  const problemsUnder = (code: string, path: readonly string[]): string[] => {
    const row = rowsByCode.get(code);
    if (row === undefined || path.includes(code)) return [[...path, code].join(' < ')];
    return (row.hiddenBy ?? []).flatMap((other) => problemsUnder(other, [...path, code]));
  };
  t.strictSame(
    FINDING_CODES.flatMap((code) => problemsUnder(code, [])),
    [],
  );
});

t.test('no possibility or doubt outranks a problem that was observed', async (t) => {
  const verdicts = FINDING_CODES.filter((code) => FINDINGS[code].verdict !== undefined);
  const lastProblem = verdicts.findLastIndex((code) => FINDINGS[code].level === 'problem');
  const others = verdicts.slice(0, lastProblem).filter((code) => FINDINGS[code].level !== 'problem');
  t.strictSame(others, ['not_gossip'], 'the fence has read that traffic');
});

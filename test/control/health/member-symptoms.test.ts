/** Which recorded failures are reported as symptoms of a member, and which are put down to a restart. */
import t from 'tap';
import { AbsentMembers, exemptionMs } from '../../../src/control/health/absent-members.ts';
import { blockedPeerOf, recordRejection } from '../../../src/control/health/blocked-peers.ts';
import { FAULT_EXPLAINS_MS, FAULT_SHOWN_MS, LocalFaults } from '../../../src/control/health/local-faults.ts';
import { memberSymptoms } from '../../../src/control/health/member-symptoms.ts';
import type { FailureDetails, FailureKind } from '../../../src/core/gossip/history/kinds.ts';
import { PeerHistory, type PeerMember, TRACKED_PEERS_MAX } from '../../../src/core/gossip/history/peer-history.ts';
import type { Rejection } from '../../../src/proxy/contract.ts';
import { matches } from '../../matches.ts';
import { row } from '../adoption/readiness/evidence-rows.ts';
import { rejection } from '../telemetry/helpers.ts';

const START_MS = 1_000_000;
const peerOf = (host: number) => ({ name: `m${host}`, address: `10.0.0.${host}`, port: 7946 });

/** Records one failure for each member, 30 s apart. `changes` say how each member differs from an alive one. */
function symptomsOf<Kind extends FailureKind>(
  kind: Kind,
  detail: FailureDetails[Kind],
  changes: Partial<PeerMember>[],
) {
  const history = new PeerHistory();
  const nowMs = START_MS + 30_000 * (changes.length - 1);
  const alive = { state: 'alive', stateSinceMs: nowMs, incarnation: 1, lastHeardMs: nowMs } as const;
  const members = changes.map((change, i) => ({ ...peerOf(i), ...alive, ...change }));
  for (const [i, member] of members.entries()) history.fail(kind, member, START_MS + 30_000 * i, detail);
  history.review(nowMs, { memberAt: ({ name }) => members.find((one) => one.name === name), isExpected: () => true });
  return memberSymptoms(history, () => undefined, nowMs);
}

t.test('stalled connections to different members add up, but resets do not', async (t) => {
  t.equal(symptomsOf('exchange', { result: 'stalled', bytes: 1 }, [{}, {}]).failingPeers.length, 2);
  t.equal(symptomsOf('exchange', { result: 'reset', bytes: 1 }, [{}, {}]).failingPeers.length, 0);
});

t.test('an app is blamed for its suspicions only if the suspects refute them, and while it goes on', async (t) => {
  const refuted = { incarnation: 2 };
  const suspects = (...changes: Partial<PeerMember>[]) =>
    symptomsOf('suspicionByApp', { incarnation: 1 }, changes).wronglySuspected.map(({ name }) => name);
  t.strictSame(suspects(refuted, refuted, {}), ['m0', 'm1', 'm2'], 'the last refutation may be on its way');
  t.strictSame(suspects({}, refuted, refuted), []);
  t.strictSame(suspects({ ...refuted, state: 'dead' }, refuted, refuted), []);
  t.strictSame(suspects(refuted, refuted, { ...refuted, lastHeardMs: START_MS + 120_000 }), ['m0', 'm1', 'm2']);
  t.strictSame(suspects(refuted, refuted, { ...refuted, lastHeardMs: START_MS + 120_001 }), []);
});

t.test('a pod that is not ready is exempt for minutes, unless its fence has named its member', async (t) => {
  const exemption = (member: string | undefined) =>
    exemptionMs(
      row({
        state: 'dead',
        fence: { outcome: 'unknown', problem: 'member_unknown', atMs: 1, ...(member && { member }) },
      }),
      {},
    );
  t.equal(exemption('m-1'), 0);
  t.ok(exemption(undefined) >= 60_000);
  t.ok(exemptionMs(row({}), { isTerminating: true }) > exemption(undefined));
});

t.test('an exemption ends, and exempt members cannot crowd out one that is absent', async (t) => {
  const absences = new AbsentMembers(new PeerHistory());
  const absent = () => absences.read(() => [], START_MS).absent.map(({ name }) => name);
  const starting = { ...peerOf(1), exemptionMs: 10_000 };
  absences.update([starting], START_MS);
  absences.update([starting], START_MS + 10_000);
  t.strictSame(absent(), ['m1']);
  const crowd = Array.from({ length: TRACKED_PEERS_MAX }, (_, i) => ({
    name: 'x',
    address: `fd00::${i}`,
    exemptionMs: 1,
  }));
  absences.update([...crowd, { ...peerOf(2), exemptionMs: 0 }], START_MS + 11_000);
  t.strictSame(absent(), ['m2']);
});

t.test('a member has returned only if it is alive at the address where it was missing', async (t) => {
  const returned = (name: string | undefined, alive: ReturnType<typeof peerOf>) => {
    const absences = new AbsentMembers(new PeerHistory());
    for (let ms = 0; ms <= 60_000; ms += 10_000)
      absences.update([{ ...peerOf(1), name, exemptionMs: 0 }], START_MS + ms);
    return absences.read(() => [alive], START_MS + 61_000).justReturned.length;
  };
  t.equal(returned(undefined, peerOf(1)), 1);
  t.equal(returned(undefined, peerOf(2)), 0);
});

t.test('a peer counts as blocked by what it has tried, not only by its last attempt', async (t) => {
  const blockedAfter = (isAppAlone: boolean, ...changes: Partial<Rejection>[]) => {
    const history = new PeerHistory();
    const usual = { ...rejection({}), transport: 'native', reason: 'label_missing', atMs: START_MS } as const;
    for (const change of changes) recordRejection(history, { ...usual, ...change }, true);
    const known = {
      row: undefined,
      isAllowed: true,
      isListStale: false,
      seemsForeign: false,
      isAppAlone,
      isMissing: false,
    };
    return history.all('rejection').some((series) => blockedPeerOf(series, known, START_MS + 20_000));
  };
  const dial = { direction: 'outbound', kind: 'stream' } as const;
  const join = { direction: 'inbound', kind: 'stream' } as const;
  t.equal(blockedAfter(false, dial), false);
  t.equal(blockedAfter(false, join, dial), true);
  t.equal(blockedAfter(true, dial, { direction: 'inbound', kind: 'packet', transport: 'dskit' }), true);
  t.equal(blockedAfter(true, { ...dial, reason: 'stream_unknown_type' }), true);
});

t.test("a fault of the fence's process is shown for a minute, and explains symptoms for longer", async (t) => {
  const faults = new LocalFaults();
  for (const cause of ['ENFILE', 'ENOMEM', 'EPERM'] as const) faults.note(cause, START_MS);
  matches(t, faults.read('none', START_MS + FAULT_SHOWN_MS), [{ cause: 'ENFILE' }, { cause: 'ENOMEM' }]);
  t.equal(faults.read('other', START_MS + FAULT_EXPLAINS_MS).length, 3);
  const counters = { conntrackDrops: 0, conntrackFailedInserts: 0, conntrackEvictions: 0, udpOverflows: 0 };
  faults.noteCounters(counters, START_MS);
  faults.noteCounters({ ...counters, udpOverflows: 1 }, START_MS + 1_000);
  matches(t, faults.read('pings', START_MS + 1_000).at(-1), { cause: 'udp_overflow' });
});

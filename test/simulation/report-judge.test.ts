import t from 'tap';
import { matches } from '../matches.ts';
import { type Block, judgeReports, type Moment, type Symptom } from './report-judge.ts';

const NOW_MS = 200_000;
const TCP_BLOCK: Block = {
  pod: 'logs-1',
  address: '10.0.2.1',
  isIncoming: false,
  protocols: ['tcp'],
  startedMs: 50_000,
};
const UDP_BLOCK: Block = { ...TCP_BLOCK, protocols: ['udp'] };

function symptomsAt(kind: Symptom['kind'], ...timesMs: readonly number[]): Symptom[] {
  return timesMs.map((atMs) => ({ atMs, kind, pod: 'logs-1' }));
}

/** Judges one report with one finding. */
function faultsOf(code: string, text: string, changes: Partial<Moment> = {}): string {
  return judgeReports({
    nowMs: NOW_MS,
    reports: [{ source: 'it', isHealthy: code === 'isolated', findings: [{ code, text }] }],
    symptoms: [],
    block: undefined,
    wholeSinceMs: NOW_MS,
    gatewaysUpSinceMs: 0,
    mayCutOff: false,
    hasUnfencedMember: false,
    ...changes,
  }).join('\n');
}

t.test('a lasting problem must be reported, with the blocked member', async (t) => {
  const lasting = { block: TCP_BLOCK, symptoms: symptomsAt('push/pull failed', 100_000, 160_000) };
  matches(t, faultsOf('isolated', '', lasting), /calls the ring healthy/);
  matches(t, faultsOf('members_missing', 'logs-2', lasting), /does not name the blocked member logs-1/);
  t.equal(faultsOf('members_missing', 'logs-1', lasting), '');
  t.equal(faultsOf('isolated', '', { ...lasting, nowMs: 180_000 }), '', 'the report is not due yet');
  t.equal(faultsOf('isolated', '', { ...lasting, gatewaysUpSinceMs: 150_000 }), '', 'a gateway has restarted');
  const brief = symptomsAt('suspected', 100_000, 110_000);
  t.equal(faultsOf('isolated', '', { ...lasting, symptoms: brief }), '', 'the problem did not last');
});

t.test('a network finding needs a block that fits it', async (t) => {
  for (const code of ['member_unreachable', 'member_flapping', 'udp_blocked'])
    matches(t, faultsOf(code, 'logs-1'), /no port was blocked/);
  t.equal(faultsOf('member_unreachable', 'logs-1', { block: TCP_BLOCK }), '');
  matches(t, faultsOf('member_unreachable', 'logs-2', { block: TCP_BLOCK }), /the blocked member is logs-1/);
  matches(t, faultsOf('member_unreachable', 'logs-1', { block: UDP_BLOCK }), /only UDP was blocked/);
  matches(t, faultsOf('udp_blocked', 'logs-1', { block: TCP_BLOCK }), /only TCP was blocked/);
  const suspected = { block: TCP_BLOCK, symptoms: symptomsAt('suspected', 190_000) };
  t.equal(faultsOf('member_flapping', 'logs-1', suspected), '');
  matches(t, faultsOf('member_flapping', 'logs-2', suspected), /no member that it names was suspected/);
});

t.test('a member whose port is blocked must be named as the one that cannot be reached', async (t) => {
  const incoming = { block: { ...TCP_BLOCK, isIncoming: true } };
  t.equal(faultsOf('member_unreachable', 'from logs-2 to logs-1 (10.0.2.1:7946)', incoming), '');
  matches(t, faultsOf('member_unreachable', 'from logs-1 to logs-2 (10.0.2.12:7946)', incoming), /blocked member/);
});

t.test('a network finding must clear after the block', async (t) => {
  const endedAt = (endedMs: number) => ({ block: { ...TCP_BLOCK, endedMs } });
  t.equal(faultsOf('member_unreachable', 'logs-1', endedAt(170_000)), '');
  matches(t, faultsOf('member_unreachable', 'logs-1', endedAt(150_000)), /the block ended 50 s ago/);
});

t.test('whole tables rule out a split, a merge and a member that is cut off', async (t) => {
  for (const code of ['split', 'merged', 'cut_off']) {
    matches(t, faultsOf(code, '', { wholeSinceMs: 100_000 }), /the tables have been whole for 100 s/);
    t.equal(faultsOf(code, '', { wholeSinceMs: 190_000 }), '');
  }
});

t.test('a firewall is neither a fence nor a wrong address', async (t) => {
  matches(t, faultsOf('cut_off', 'logs-1', { block: TCP_BLOCK }), /a firewall drops the gossip/);
  t.equal(faultsOf('cut_off', 'logs-1', { block: TCP_BLOCK, mayCutOff: true }), '');
  t.equal(faultsOf('cut_off', 'logs-1', { wholeSinceMs: 0, hasUnfencedMember: true }), '');
  matches(t, faultsOf('wrong_address', 'logs-1', { block: TCP_BLOCK }), /advertises its own address/);
});

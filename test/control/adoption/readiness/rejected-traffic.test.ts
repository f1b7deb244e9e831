import t from 'tap';
import type { ProbeLeg } from '../../../../src/control/adoption/readiness/evidence.ts';
import { objectionText, readiness } from '../../../../src/control/adoption/readiness/readiness.ts';
import {
  paddedPingBytes,
  REJECTED_ROWS_MAX,
  type RejectedFrames,
  RejectionMemory,
  rejectedTraffic,
  type TrafficSources,
} from '../../../../src/control/adoption/readiness/rejected-traffic.ts';
import { type Cidr, createAdmission, NO_ADMISSION_RULES, parseCidr } from '../../../../src/core/policy/admission.ts';
import type { RejectReason } from '../../../../src/core/policy/reason.ts';
import type { Rejection } from '../../../../src/proxy/contract.ts';
import { dnsRow, LEG, NOW_MS, probe, row, situation, WINDOW_MS } from './evidence-rows.ts';

const MEMBER = { name: 'm-1', address: '10.0.0.1', port: 7946 };
const SECOND = '10.0.1.1';
const POLICY = {
  stage: 'observe',
  sends: 'none',
  takes: 'none',
  wire: 'none',
  unterminatedTls: 'reject',
  shield: true,
} as const;

const admitting = (cidr: string, shared: string[] = []) =>
  createAdmission({ ...NO_ADMISSION_RULES, cidrs: [parseCidr(cidr) as Cidr], shared });

function frames(address: string, reason: RejectReason, change: Partial<RejectedFrames> = {}): RejectedFrames {
  return {
    address,
    reason,
    direction: 'inbound',
    labelState: 'none',
    count: 13,
    limit: 0,
    lastMs: NOW_MS - 1_000,
    ...change,
  };
}

function trafficOf(rejected: RejectedFrames, change: Partial<TrafficSources> = {}) {
  return rejectedTraffic({
    nowMs: NOW_MS,
    windowMs: WINDOW_MS,
    rejected: [rejected],
    evidence: [row()],
    members: [{ ...MEMBER, addressSinceMs: NOW_MS - WINDOW_MS }],
    records: [],
    admission: admitting('10.0.0.0/24'),
    policy: POLICY,
    secondAddress: (address) => (address === SECOND ? { member: MEMBER, atMs: NOW_MS } : undefined),
    ...change,
  });
}

/** The objections to accept, as lines. */
function against(rejected: RejectedFrames, change: Partial<TrafficSources> = {}): string[] {
  const traffic = trafficOf(rejected, change);
  return readiness('accept', situation([], { stage: 'observe', rejected: traffic })).against.map(objectionText);
}

const FOREIGNER = row({ foreignLabel: Uint8Array.of(1) });

t.test("a member's second address stands against the stage until the rules admit it", async (t) => {
  const second = frames(SECOND, 'peer_not_admitted');
  t.strictSame(against(second), [
    'm-1 10.0.0.1: 13 packets or connections from its other address 10.0.1.1 would be rejected (peer_not_admitted, last seen 1 s ago): add that address to admit.cidrs',
  ]);
  t.strictSame(against(second, { admission: admitting('10.0.0.0/16') }), [], 'admitted');
  t.strictSame(against(second, { records: [{ address: SECOND, lastOwnMs: NOW_MS }] }), [], 'it sends the label now');
  t.strictSame(against(second, { evidence: [row({ state: 'dead' })] }), [], 'it died');
  t.strictSame(against(second, { evidence: [row({ address: '10.0.0.2' })] }), [], 'it moved');
  t.strictSame(against(second, { evidence: [FOREIGNER] }), [], 'it is a foreigner');
  t.strictSame(against(second, { secondAddress: () => ({ member: MEMBER, atMs: 1 }) }), [], 'it was named long ago');
  t.strictSame(against(frames('10.0.1.2', 'peer_not_admitted')), [], 'an outsider knocks');
});

t.test('a datagram that the label would push over the MTU stands against label until fragments arrive', async (t) => {
  const memory = new RejectionMemory();
  const note = (bytes: number, mtu = 1_450) => {
    const sizes = { bytes, labelBytes: 32, mtu, roomBytes: mtu - 28 };
    memory.note(
      { peer: MEMBER, direction: 'outbound', labelState: 'none', reason: 'label_over_mtu', atMs: NOW_MS, sizes },
      true,
    );
    return memory.since(0, () => true)[0] as RejectedFrames;
  };
  note(1_470, 1_500);
  note(1_400);
  const large = note(1_395);
  const step = (padded: ProbeLeg) => {
    const evidence = [row({ probe: { ...probe(LEG.answered), padded } })];
    return readiness('label', situation(evidence, { stage: 'accept', rejected: trafficOf(large, { evidence }) }));
  };
  t.strictSame(step(LEG.silent).against.map(objectionText), [
    "m-1 10.0.0.1: the 32-byte cluster label would fragment 1400-byte UDP packets sent to this member, because MTU 1450 allows only 1422 bytes (last seen 1 s ago). Fragments do not reach this member: shorten the cluster label, lower the app's packet size, raise the MTU, or force the stage change",
  ]);
  t.strictSame(
    [LEG.silent, LEG.never, LEG.answered].map((leg) => step(leg).readiness),
    ['unsafe', 'unknown', 'safe'],
  );
  t.strictSame(against(large), [], 'accept adds no label');
  t.strictSame(trafficOf(large, { policy: { ...POLICY, stage: 'label' } }), [], 'enforce changes nothing about it');
  t.strictSame(trafficOf({ ...large, address: '10.0.0.9' }), [], 'it went to no member');
  const traffic = [...trafficOf(large), ...trafficOf(frames(SECOND, 'peer_not_admitted'))];
  t.strictSame([...paddedPingBytes(traffic)], [[MEMBER.address, 1_454]]);
});

t.test('an address that sends the member table without a name counts, unless the ring is merged', async (t) => {
  const secondAddress = () => ({ member: undefined, atMs: NOW_MS });
  const dialled = frames(SECOND, 'peer_not_admitted', { direction: 'outbound', count: 1 });
  t.strictSame(against(dialled, { secondAddress }), [
    "10.0.1.1: the sender at this address counts as a member, because it sends this ring's member list. 1 packet or connection to it would be rejected (peer_not_admitted, last seen 1 s ago): add that address to admit.cidrs",
  ]);
  t.strictSame(against(dialled, { secondAddress, evidence: [FOREIGNER] }), []);
  const services = [{ name: 'default/join', address: SECOND, port: 7946, pods: [MEMBER] }];
  const admission = createAdmission({ ...NO_ADMISSION_RULES, byListing: true, dns: [MEMBER.address], services });
  t.strictSame(against(dialled, { secondAddress, admission }), [], 'it has turned out to be a Service of the ring');
  const members = [{ name: 'dead', address: SECOND, addressSinceMs: 0 }];
  t.strictSame(against(dialled, { secondAddress, members }), [], "it is a dead member's address");
});

t.test("frames at a member's own address stand against the stage while the present rules reject them", async (t) => {
  const large = frames(MEMBER.address, 'shield_bad_length');
  t.strictSame(against(large), [
    'm-1 10.0.0.1: 13 packets or connections from it would be rejected (shield_bad_length, last seen 1 s ago): raise limits.userStateBytes, or set shield: false',
  ]);
  t.equal(against(large, { evidence: [dnsRow()] }).length, 1, 'only DNS names it');
  t.strictSame(against(large, { policy: { ...POLICY, shield: false } }), []);
  const shieldLimits = { pushPullNodes: 1, userStateBytes: 100, decompressedBytes: 1 };
  t.equal(against({ ...large, limit: 100 }, { policy: { ...POLICY, shieldLimits } }).length, 1);
  t.strictSame(against({ ...large, limit: 99 }, { policy: { ...POLICY, shieldLimits } }), [], 'the limit was raised');
  const members = [{ ...MEMBER, addressSinceMs: NOW_MS }];
  t.equal(against(large, { members }).length, 1, 'it was its join');
  t.strictSame(against({ ...large, lastMs: NOW_MS - 60_000 }, { members }), [], 'somebody else had the address then');

  const tls = frames(MEMBER.address, 'tls_unterminated', { labelState: 'opaque' });
  t.equal(against(tls).length, 1);
  t.strictSame(against(tls, { policy: { ...POLICY, unterminatedTls: 'pass' } }), []);
  t.equal(against(frames(MEMBER.address, 'dskit_oversize', { labelState: 'malformed' })).length, 1);

  const beside = frames(MEMBER.address, 'peer_foreign');
  t.equal(against(beside).length, 1);
  t.ok(JSON.stringify(against(beside)).includes('has not used the address for 60 s'));
  t.strictSame(against(beside, { admission: admitting('10.0.0.0/24', [MEMBER.address]) }), []);
  t.strictSame(against({ ...beside, lastMs: NOW_MS - 61_000 }), []);
  const outside = { admission: admitting('10.9.0.0/24') };
  t.strictSame(against(frames(MEMBER.address, 'peer_not_admitted'), outside), [], 'not_admitted says this already');
});

t.test('the memory keeps members through a flood of outsiders, for one window', async (t) => {
  const memory = new RejectionMemory();
  const note = (address: string, isMember: boolean, reason: RejectReason = 'shield_bomb') => {
    const frame = { direction: 'inbound', transport: 'native', kind: 'packet', labelState: 'none' } as const;
    const rejection: Rejection = {
      ...frame,
      peer: { address, port: 1 },
      reason,
      atMs: NOW_MS,
      label: new Uint8Array(0),
      bytes: 1,
    };
    memory.note(rejection, isMember);
  };
  note('known', true);
  note('known', true);
  note('known', true, 'label_foreign');
  note('named later', false);
  memory.since(0, (address) => address === 'named later');
  for (let i = 0; i < 2 * REJECTED_ROWS_MAX; i++) note(`outsider ${i}`, false);
  const rows = memory.since(NOW_MS, () => false);
  t.equal(rows.length, REJECTED_ROWS_MAX);
  t.strictSame(
    rows.filter(({ address }) => !address.startsWith('outsider')).map(({ address, count }) => `${address} ${count}`),
    ['known 2', 'named later 1'],
  );
  t.strictSame(
    memory.since(NOW_MS + 1, () => false),
    [],
  );
});

t.test("a member's rejected frames are judged again with the label that they carried", async (t) => {
  t.equal(trafficOf(frames(SECOND, 'peer_not_admitted')).length, 1);
  t.equal(trafficOf(frames(SECOND, 'peer_not_admitted', { labelState: 'own' })).length, 0, 'the label is proof');
});

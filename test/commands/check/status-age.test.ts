/** When the check trusts a GossipRing, and what it makes of its signals. */
import t, { type Test } from 'tap';
import { render } from '../../../src/base/terminal/layout.ts';
import type { CheckReport } from '../../../src/commands/check/check.ts';
import { formatReport } from '../../../src/commands/cli/check.ts';
import { podDigestsOf } from '../../../src/modes/leader/status/pod-digests.ts';
import { lacks, matches } from '../../matches.ts';
import { gatewayPod, podOf } from '../../modes/gateway/pods.ts';
import { leaseOf, type Played, type PlayedPod, played, READY, ring, ringObject } from './played-cluster.ts';
import { check } from './run-check.ts';

const GATEWAY = played(gatewayPod('node-1', { status: READY }));
const PODS = ring('a', 2);
const HOUR_MS = 3_600_000;
const GOOD = { name: 'members', state: 'good' };
const TRUSTED = { verdict: 'well', stage: 'enforce', signals: [GOOD] };

function checked(t: Test, status: object, cluster: Partial<Played> = {}): Promise<CheckReport> {
  const object = ringObject('a', 'enforce');
  const gossiprings = [{ ...object, status: { ...object.status, signals: [GOOD], ...status } }];
  return check(t, { pods: [...PODS, GATEWAY], gossiprings, ...cluster });
}

const printed = (report: CheckReport): string => render(formatReport(report, undefined));

t.test('a GossipRing without a working leader is not trusted', async (t) => {
  const expired = leaseOf(Date.now() - HOUR_MS);
  const annotations = { 'ringfence.dev/problem': 'it may not write' };
  const cases: readonly [Played['lease'] & {}, RegExp][] = [
    [() => expired, /no gateway has renewed the Lease ringfence\/ringfence since .* UTC/],
    [() => ({ metadata: { uid: 'lease' } }), /no gateway has renewed .* yet/],
    [() => undefined, /does not exist/],
    [() => leaseOf(Date.now(), { annotations }), /the leader reports: it may not write/],
    [() => leaseOf(Date.now(), { uid: 'new' }), /an earlier installation wrote it/],
  ];
  for (const [lease, text] of cases) {
    const report = await checked(t, { allFindings: [{ code: 'merged', level: 'problem', text: '' }] }, { lease });
    matches(t, report.rings, [
      { verdict: 'unknown', stage: null, signals: [], findings: [{ code: 'sources_stale', text }] },
    ]);
    lacks(t, printed(report), /fenced at|^healthy/m);
  }
});

t.test("a Lease that is being renewed is current, whatever this machine's clock says", async (t) => {
  for (const skewMs of [0, -HOUR_MS, HOUR_MS]) {
    let renewedMs = Date.now() + skewMs;
    matches(t, await checked(t, {}, { lease: () => leaseOf(renewedMs++) }), { rings: [TRUSTED], unread: [] });
  }
});

t.test('without the permission to get the Lease, the age is unknown and the verdict stays', async (t) => {
  matches(t, await checked(t, {}, { forbidden: /leases/ }), {
    rings: [TRUSTED],
    unread: [/^The age of the GossipRings is unknown: you lack the RBAC permission to get the Lease/],
  });
});

t.test('a status about fewer or other pods does not show that the ring is fenced', async (t) => {
  const digestsOf = (pods: readonly PlayedPod[]) => podDigestsOf(pods.map(({ object }) => ({ pod: podOf(object) })));
  const stageWith = async (status: object) => (await checked(t, status)).rings[0]?.stage;
  t.equal(await stageWith({ podDigests: digestsOf(PODS) }), 'enforce');
  t.equal(await stageWith({ podDigests: digestsOf(ring('a', 2)) }), null, 'replaced pods with the same names');
  t.equal(await stageWith({ podDigests: digestsOf(PODS.slice(1)) }), null);
  t.equal(await stageWith({ members: 1, fenced: 1 }), null);
});

t.test('a bad signal or a blocked joiner counts, and no other state does', async (t) => {
  const verdictWith = async (name: string, state: string) =>
    (await checked(t, { signals: [{ name, state }] })).rings[0]?.verdict;
  for (const name of ['freshness', 'later']) t.equal(await verdictWith(name, 'bad'), 'unknown');
  t.equal(await verdictWith('harm', 'unknown'), 'unknown');
  for (const state of ['good', 'unknown', 'not_measured', 'later'])
    t.equal(await verdictWith('members', state), 'well');
});

t.test('a signal is shown with its start, and its sentence only once', async (t) => {
  const text = 'Connections keep failing.';
  const signal = {
    name: 'exchanges',
    state: 'bad',
    text,
    since: '2027-01-01T09:00:00Z',
    findings: ['exchanges_failing'],
  };
  const allFindings = [{ code: 'exchanges_failing', level: 'problem', text }];
  matches(
    t,
    printed(await checked(t, { signals: [GOOD, signal], allFindings })),
    /reports: Connections keep failing\.\n {2}- Signal exchanges: BAD since 2027-01-01 09:00:00 UTC\.\n {2}- Signals: 1 good\n/,
  );
});

t.test('the gateways are called optional only if every ring has its own label', async (t) => {
  const OPTIONAL = /gateways are optional/;
  matches(t, printed(await check(t, { pods: ring('a', 2, 'a') })), OPTIONAL);
  lacks(t, printed(await check(t, { pods: [...ring('a', 2, 'a'), ...ring('b', 2, '')] })), OPTIONAL);
  lacks(t, printed(await checked(t, {})), OPTIONAL, 'a fenced ring may have no label');
});

t.test('if the gateways are optional, only the JSON explains how to install them', async (t) => {
  const report = await check(t, { pods: ring('a', 2, 'a') });
  matches(t, printed(report), /\n\nEvery ring has its own cluster label, so the gateways are optional\.\n?$/);
  matches(t, report.gateway.install, /helm/);
  matches(t, printed(await check(t, { pods: ring('a', 2, '') })), /To install the gateways/);
});

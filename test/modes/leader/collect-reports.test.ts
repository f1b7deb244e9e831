import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import type { GatewayState } from '../../../src/control/telemetry/gateway-state.ts';
import {
  collectReports,
  createGatewayClient,
  type NodeResult,
  type QueryGateway,
  UNRESPONSIVE_AFTER_MS,
} from '../../../src/modes/leader/collect-reports.ts';
import { Follower, ROSTER_TTL_MS } from '../../../src/modes/leader/follower.ts';
import type { NodeReport, ReportRequest } from '../../../src/modes/leader/messages.ts';
import { rostersOf } from '../../../src/modes/leader/rosters.ts';
import { signBody } from '../../../src/report/admin/auth.ts';
import { JSON_TYPE } from '../../../src/report/admin/http.ts';
import { route } from '../../../src/report/admin/routes.ts';
import { startAdmin } from '../../../src/report/admin/server.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { matches } from '../../matches.ts';
import { reportedFence, reportedRing } from './reports.ts';

const TOKEN = 'a-token-of-the-chart';
const EMPTY = {
  version: '',
  rings: new Rings({ clock: SYSTEM_CLOCK }),
  fences: [],
  notReady: () => [],
  fileProblems: () => [],
};
const reportOf = (node: string, ...rings: NodeReport['rings']): NodeReport => ({
  node,
  rings,
  waiting: [],
  manualSteps: [],
  fleetSteps: [],
});

t.test('a gateway answers only a signed question, and the leader takes only a signed report', async (t) => {
  const clock = createFakeClock();
  const gateway = { apiServer: () => ({ isKnown: true }), pods: () => [] } as unknown as GatewayState;
  const follower = new Follower({
    isPlacedHere: async () => false,
    notReady: () => [],
    ...{ clock, node: 'n1', rings: () => [], emptyRings: () => [], gateway: () => gateway, localPods: () => [] },
    ...{
      queryGateway: async () => 'nobody answers',
      statusOf: () => undefined,
      hasLeader: () => true,
      isNew: () => false,
    },
  });
  const open = async (report?: Follower['handleReportRequest']) => {
    const view = { ...EMPTY, metrics: async () => ({ contentType: '', body: '' }), report };
    const admin = await startAdmin(view, { address: { address: '127.0.0.1', port: 0 }, writeToken: TOKEN });
    t.teardown(() => admin.stop());
    return (token = TOKEN, rosters: ReportRequest['rosters'] = []) =>
      createGatewayClient(admin.address.port, token, SYSTEM_CLOCK)('127.0.0.1', rosters);
  };
  const ask = await open((question, token) => follower.handleReportRequest(question, token));
  const fences = Array.from({ length: 5_000 }, (_, i) => reportedFence(`10.0.${i >> 8}.${i & 255}`));
  const roster = {
    fences: fences.map(({ addresses, label, member, stage, starting }) => ({
      addresses,
      label,
      member,
      stage,
      starting,
    })),
    gateways: [{ node: 'n2', address: '10.9.0.2' }],
  };
  const told = [{ ring: 'tempo', digest: 'a', roster }];
  const leader = follower.leaderOf('tempo');
  t.equal(await ask('another token', told), 'its gateway refused the request: wrong token');
  t.equal(leader.fencesAt('10.0.0.7'), undefined);
  t.strictSame(await ask(TOKEN, told), reportOf('n1'));
  matches(t, leader.fencesAt('10.0.0.7'), { outcome: 'fences', fences: [{ member: 'member-10.0.0.7' }] });
  await clock.pass(ROSTER_TTL_MS + 1);
  t.strictSame(
    [leader.fencesAt('10.0.0.7'), leader.gateways()],
    [undefined, roster.gateways],
    'only the gateways stay known',
  );

  const unsigned = await open(async () => ({
    status: 200,
    contentType: JSON_TYPE,
    body: JSON.stringify(reportOf('n1')),
  }));
  matches(t, await unsigned(), /is not signed with the write token$/);
  const old = await follower.handleReportRequest(JSON.stringify({ nonce: 'earlier', rosters: [] }), TOKEN);
  matches(
    t,
    await (await open(async () => old))(),
    /is not signed with the write token$/,
    'nor a report that is replayed',
  );
  matches(t, await (await open())(), /^its gateway refused the request: /);
  t.equal((await follower.handleReportRequest('{"nonce": 1}', TOKEN)).status, 400);
});

function setUp(reports: Record<string, NodeReport | string>) {
  const clock = createFakeClock();
  const sent: ReportRequest['rosters'][] = [];
  const ask: QueryGateway = async (address, rosters) => {
    sent.push(rosters);
    return reports[address] as NodeReport | string;
  };
  let before: ReadonlyMap<string, NodeResult> = new Map();
  const round = async () => {
    const gateways = new Map([['n1', Object.keys(reports).map((address) => ({ node: 'n1', address }))]]);
    before = await collectReports({
      queryGateway: ask,
      clock,
      nodes: new Map([['n1', ['tempo']]]),
      gateways,
      rosters: rostersOf(before),
      before,
    });
    return before.get('n1') as NodeResult;
  };
  return { clock, sent, round, roster: () => rostersOf(before).get('tempo') };
}

t.test(
  'a node that misses a question keeps its report for a while, and its fences leave the roster at once',
  async (t) => {
    const reports: Record<string, NodeReport | string> = {
      a: reportOf('n1', reportedRing([reportedFence('10.0.0.1')])),
    };
    const { clock, round, roster } = setUp(reports);
    t.equal((await round()).isFresh, true);
    t.equal(roster()?.roster.fences.length, 1);
    reports['a'] = 'it hangs';
    matches(t, await round(), { isFresh: false, whyUnresponsive: undefined, last: { address: 'a' } });
    t.strictSame(roster()?.roster, { fences: [], gateways: [{ node: 'n1', address: 'a' }] });
    await clock.pass(UNRESPONSIVE_AFTER_MS);
    matches(t, await round(), { isFresh: false, whyUnresponsive: 'it hangs', last: undefined });
  },
);

t.test("the address of a node's gateway proves nothing, and during an update the fuller report counts", async (t) => {
  matches(t, await setUp({ a: reportOf('n2') }).round(), { whyUnresponsive: /gateway from a different node/ });
  matches(t, await setUp({}).round(), { whyUnresponsive: 'no gateway is running on that node' });
  const both = { a: reportOf('n1'), b: reportOf('n1', reportedRing([reportedFence('10.0.0.1')])), c: 'it has ended' };
  matches(t, await setUp(both).round(), { isFresh: true, last: { address: 'b' } });
});

t.test("a roster is sent until the node has it, and names other rings' fences at its members' addresses", async (t) => {
  const tempo = reportedRing([reportedFence('10.0.0.1')], { outsiders: ['10.0.0.2'] });
  const loki = reportedRing([reportedFence('10.0.0.2', { label: '6c' }), reportedFence('10.0.0.3')], { ring: 'loki' });
  const { sent, round, roster } = setUp({ a: reportOf('n1', tempo, loki) });
  await round();
  await round();
  tempo.roster = roster()?.digest;
  await round();
  t.strictSame(
    sent.map((rosters) => rosters.map((one) => one.roster?.fences.map(({ label }) => label))),
    [[], [['74656d706f', '6c']], [undefined]],
  );
});

t.test("a new owner of a gateway's address cannot retire others with the leader's question", async (t) => {
  const view = { ...EMPTY, metrics: async () => ({ contentType: '', body: '' }), retire: async () => [] };
  const body = JSON.stringify({ nonce: 'a', rosters: [] });
  const statusOf = async (path: string, authorization: string) => {
    const headers = { 'content-type': 'application/json', authorization };
    const request = {
      method: 'POST',
      path,
      query: new URLSearchParams(),
      headers,
      body,
      wallMs: Date.now(),
      remoteAddress: '10.0.0.1',
    };
    return (await route(view, request, TOKEN)).status;
  };
  const signature = signBody(TOKEN, body, Date.now());
  const replays = ['retire', 'stage', 'rejoin'].map((name) => statusOf(`/api/v1/${name}`, signature));
  t.strictSame(await Promise.all(replays), [403, 400, 400]);
  t.equal(await statusOf('/api/v1/retire', `Bearer ${TOKEN}`), 200);
});

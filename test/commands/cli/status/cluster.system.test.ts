/** A gateway speaks of the rings of all nodes, in its status, its overview and its metrics. */
import t, { type Test } from 'tap';
import type { ClusterRing, ClusterState, GatewayState } from '../../../../src/control/telemetry/gateway-state.ts';
import type { Overview } from '../../../../src/report/admin/overview/model.ts';
import { startAdmin } from '../../../../src/report/admin/server.ts';
import { lacks, matches } from '../../../matches.ts';
import { gatewayState } from '../../../report/admin/gateway-state.ts';
import { processOf } from '../../../report/admin/helpers.ts';
import { fedFence } from '../../../report/admin/overview/fed-fence.ts';
import { gatewayMetrics } from '../../../report/metrics/kit.ts';
import { ringfence } from '../fence-process.ts';

const ring = (id: string, kind: string, head: string, change: Partial<ClusterRing> = {}): ClusterRing => ({
  ...{ id, app: 'app', members: 9, fenced: 8, foreign: 0, stage: 'accept', goal: 'label (spec)', knocks: undefined },
  ...{ verdict: { kind, head, text: '', short: head }, silentNodes: [], progress: undefined, isStalled: false },
  ...change,
});
const RINGS = [
  ring('loki.logs', 'merged', 'loki.logs has merged', { progress: 'The spec is refused.', isStalled: true }),
  ring('tempo.prod', 'unsure', 'A part cannot be seen', { silentNodes: ['node-7'] }),
];
const LED = { leader: 'ringfence-a', isLeader: false, rings: RINGS };

/** The node has one fence, which finds tempo.prod isolated unless a foreigner's address is given. */
async function serve(t: Test, cluster: ClusterState, foreigner?: string) {
  const fence = fedFence(foreigner === undefined ? {} : { stage: 'observe' });
  fence.pass(60_000);
  if (foreigner !== undefined) fence.merge('dev-0', foreigner);
  const podAt: GatewayState['podAt'] = (address) =>
    address === '10.9.0.1' ? { name: 'dev-0', rings: ['tempo.dev'] } : undefined;
  const state = { ...processOf(fence), gateway: gatewayState({ cluster: () => cluster, podAt }) };
  const admin = await startAdmin(state, { address: { address: '127.0.0.1', port: 0 }, writeToken: '' });
  t.teardown(() => admin.stop());
  const url = `http://127.0.0.1:${admin.address.port}`;
  return {
    status: async (...args: string[]) => (await ringfence(['status', ...args, '--admin', url])).stdout,
    overview: async () => (await (await fetch(`${url}/api/v1/overview`)).json()) as Overview,
    metrics: () => gatewayMetrics(state.rings, state.gateway).render(),
  };
}

t.test("the verdict is the cluster's, also for a ring that has no pod on this node", async (t) => {
  const { status, overview } = await serve(t, LED);
  matches(t, await overview(), {
    verdict: { kind: 'merged' },
    rings: [{ id: 'tempo.prod', verdict: { kind: 'unsure' } }],
  });
  const text = await status();
  matches(t, text, /^loki\.logs has merged\./);
  matches(t, text, /loki\.logs +app +8 of 9 +accept +label \(spec\) +loki\.logs has merged\n +tempo\.prod /);
  matches(t, text, /PROBLEM: No response from node-7.*\nPROBLEM: loki\.logs: The spec is refused\./);
  matches(t, await status('--ring', 'loki.logs'), /^loki\.logs has merged\..*This node has no fence in this ring/s);
});

t.test("without a leader the verdict is this node's, and says so", async (t) => {
  const { status, metrics } = await serve(t, { why: 'no gateway holds the Lease' });
  matches(
    t,
    await status(),
    /^Gossip in tempo\.prod is healthy and protected\..*only this node is shown.*no gateway holds the Lease\./s,
  );
  matches(t, await metrics(), /^ringfence_gateway_has_leader 0$/m);
});

t.test('only the leader has the series of all rings', async (t) => {
  lacks(t, await (await serve(t, LED)).metrics(), /^ringfence_ring_verdict\{/m);
  const page = await (await serve(t, { ...LED, isLeader: true })).metrics();
  t.strictSame(page.match(/^ringfence_(ring_(verdict|silent_nodes|stalled)\{.*|gateway_has_leader) 1$/gm), [
    'ringfence_gateway_has_leader 1',
    'ringfence_ring_verdict{ring="loki.logs",verdict="merged"} 1',
    'ringfence_ring_verdict{ring="tempo.prod",verdict="unsure"} 1',
    'ringfence_ring_silent_nodes{ring="tempo.prod"} 1',
    'ringfence_ring_stalled{ring="loki.logs"} 1',
  ]);
});

t.test("--ring shows the ring's own problem, and not that of another ring", async (t) => {
  const rings = RINGS.map((one) => ({ ...one, progress: 'It is held.', isStalled: true }));
  const text = await (await serve(t, { ...LED, rings })).status('--ring', 'tempo.prod');
  matches(t, text, /PROBLEM: No response from node-7.*\nPROBLEM: tempo\.prod: It is held/);
  lacks(t, text, /loki/);
});

t.test('behind an elected gateway, merged rings are parted by their specs', async (t) => {
  const findings = [{ code: 'held_down', level: 'problem', text: 'It is held.' }] as const;
  const rings = ['prod', 'dev'].map((namespace) =>
    ring(`tempo.${namespace}`, 'merged', 'It has merged', { object: { namespace, name: 'tempo' }, findings }),
  );
  const { status } = await serve(t, { ...LED, rings }, '10.9.0.1');
  for (const text of [await status(), await status('--verbose')]) {
    t.strictSame(text.match(/kubectl .*/g), [
      `kubectl patch gossipring -n prod tempo --type=merge -p '{"spec": {"stage": "enforce"}}'`,
      `kubectl patch gossipring -n dev tempo --type=merge -p '{"spec": {"stage": "enforce"}}'`,
    ]);
    matches(t, text, /GossipRing of tempo\.prod\. It is held\./);
    lacks(t, text, /quarantine=on/);
  }
  const unknown = await serve(t, { ...LED, rings }, '10.9.0.2');
  matches(t, await unknown.status(), /-n prod tempo .*"enforce", "quarantine": true/);
});

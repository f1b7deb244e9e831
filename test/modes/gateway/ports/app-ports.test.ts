import t from 'tap';
import type { FenceState } from '../../../../src/control/fence/state.ts';
import { START_WITHIN_MS } from '../../../../src/control/fence/unused-port.ts';
import { describeNotGossip } from '../../../../src/core/protocol/not-gossip.ts';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { planPod } from '../../../../src/modes/gateway/plan.ts';
import { AppPorts, PORT_CHECK_INTERVAL_MS } from '../../../../src/modes/gateway/ports/app-ports.ts';
import { matches } from '../../../matches.ts';
import { podOf, tempoPod } from '../pods.ts';

const GATEWAY = parseConfig('gateway: {}', 'g.yaml', {}).gateway as GatewayFile;
const HTTP2 = describeNotGossip(Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n'));

/** The plan of a running pod whose fence has seen one connection. */
function planAfter({ direction = 'outbound', excerpt = HTTP2, stage = 'observe', members = 0, listens = true }) {
  const known = { pod: podOf(tempoPod()), namespaceAnnotations: {} };
  const planned = { ...known, plan: planPod(known, GATEWAY) };
  const fence = {
    config: planned.plan.fences[0],
    adoption: {
      machine: { starting: () => false, stage: () => stage },
      unusedPort: { isUnused: () => false, ringStages: () => [] },
    },
    inspection: { gossip: { size: () => members, heardMs: () => 0 } },
    rejections: { rejections: () => [{ direction, excerpt, reason: 'stream_unknown_type' }] },
    path: { counts: () => ({ streamsOutbound: 1 }) },
  } as unknown as FenceState;
  const ports = new AppPorts(
    'ns',
    { isClusterCurrent: () => true, listens: () => listens, readSockets: () => undefined },
    0,
  );
  for (const nowMs of [0, START_WITHIN_MS]) ports.check(planned, [fence], nowMs);
  return ports.dropUnneededFences(planned);
}

t.test('an app that dials its peers with HTTP/2, and shows no gossip, is skipped', async (t) => {
  matches(t, planAfter({}), { fences: [], skipped: { why: /^uses HTTP\/2 on port 7946/, isMisconfigured: false } });
});

t.test('nothing else takes a fence away', async (t) => {
  const others = [
    { direction: 'inbound' },
    { excerpt: 'HTTP request GET /' },
    { stage: 'accept' },
    { members: 1 },
    { listens: false },
  ];
  for (const other of others) t.equal(planAfter(other).fences.length, 1, JSON.stringify(other));
});

t.test("a pod's ports are checked once its app has had time to start, rarely, and until they are open", async (t) => {
  const known = { pod: podOf(tempoPod()), namespaceAnnotations: {} };
  const planned = { ...known, plan: planPod(known, GATEWAY) };
  const app = { listens: false, checks: 0 };
  const listens = () => {
    app.checks++;
    return app.listens;
  };
  const ports = new AppPorts('ns', { isClusterCurrent: () => true, listens, readSockets: () => undefined }, 0);
  const checkAt = (nowMs: number) => [ports.check(planned, [], nowMs), app.checks];
  t.strictSame([checkAt(0), ports.whyUnused(planned.plan)], [[false, 0], undefined]);
  t.strictSame(checkAt(START_WITHIN_MS), [true, 1]);
  t.equal(ports.whyUnused(planned.plan), 'does not gossip: nothing listens on port 7946');
  t.strictSame(checkAt(START_WITHIN_MS + 499), [false, 1]);
  t.strictSame(checkAt(START_WITHIN_MS + 500), [false, 2]);
  const laterMs = 600_000;
  t.strictSame(checkAt(laterMs), [false, 3]);
  app.listens = true;
  t.strictSame(checkAt(laterMs + PORT_CHECK_INTERVAL_MS - 1), [false, 3]);
  t.strictSame(checkAt(laterMs + PORT_CHECK_INTERVAL_MS), [true, 4]);
  app.listens = false;
  t.strictSame(checkAt(2 * laterMs), [false, 4], 'an app that restarts keeps its fence');
  t.equal(ports.whyUnused(planned.plan), undefined);
});

function siblingFences(change: Partial<Pod>, cluster: { isCurrent: boolean }) {
  const member = { pod: podOf(tempoPod()), namespaceAnnotations: {} };
  const plan = planPod(member, GATEWAY);
  const checks = { listens: () => false, readSockets: () => undefined, isClusterCurrent: () => cluster.isCurrent };
  const ports = new AppPorts('ns', checks, 0);
  return (nowMs: number, readiness: Partial<Pod> = { ready: true }): number => {
    const pod = { ...member.pod, labels: {}, ...change, ...readiness };
    const planned = { ...member, pod, plan, origin: { siblingOf: plan.rings ?? [] } };
    ports.check(planned, [], nowMs);
    return ports.dropUnneededFences(planned).fences.length;
  };
}

t.test('a sibling that waits for its fence has one until it has been ready for a while', async (t) => {
  const fencesAt = siblingFences({ awaitsFence: true }, { isCurrent: true });
  t.strictSame([fencesAt(0, {}), fencesAt(START_WITHIN_MS - 1), fencesAt(START_WITHIN_MS)], [1, 1, 0]);
  t.equal(siblingFences({}, { isCurrent: true })(0, {}), 0, 'another sibling has none until it listens');
});

t.test("a waiting sibling's readiness does not count if it comes from before a possible reboot", async (t) => {
  const cluster = { isCurrent: false };
  const fencesAt = siblingFences({ awaitsFence: true }, cluster);
  t.strictSame([fencesAt(0), fencesAt(2 * START_WITHIN_MS)], [1, 1]);
  cluster.isCurrent = true;
  t.equal(fencesAt(3 * START_WITHIN_MS), 0);
  cluster.isCurrent = false;
  t.equal(fencesAt(4 * START_WITHIN_MS), 0, 'a later outage changes nothing');
});

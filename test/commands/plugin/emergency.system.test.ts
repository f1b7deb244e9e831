/** The emergency command, with a mock kubectl, the built `ringfence` in the pods, and real admin APIs. */
import type { IncomingMessage } from 'node:http';
import t, { type Test } from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import type { FleetStep } from '../../../src/control/adoption/manual-step.ts';
import { readiness } from '../../../src/control/adoption/readiness/readiness.ts';
import { NO_LEADER } from '../../../src/control/fence/leader.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { Ring } from '../../../src/control/ring/ring.ts';
import { Rings } from '../../../src/control/ring/rings.ts';
import { applyFleetStep, ringFleetStep } from '../../../src/modes/leader/stage/fleet-steps.ts';
import { toFleetStepFields } from '../../../src/modes/leader/status/status.ts';
import { createAdminServer, listen } from '../../../src/report/admin/server.ts';
import { row, situation } from '../../control/adoption/readiness/evidence-rows.ts';
import { changed } from '../../control/fence/state-kit.ts';
import { lacks, matches } from '../../matches.ts';
import { gatewayState } from '../../report/admin/gateway-state.ts';
import { adminFence, processWith, type RecordedFence } from '../../report/admin/helpers.ts';
import { freePort } from '../cli/fence-process.ts';
import { type MockGateway, mockCluster, podAddress, WRITE_TOKEN } from './mock-cluster.ts';

const RING = 'traces;$(x)';
const DONE = `Filtering is off in ring ${RING} on all of its nodes.\n`;

interface Gateway extends MockGateway {
  readonly hasNoFence?: boolean;
  /** Whether its fence refuses the first request. */
  readonly isBusy?: boolean;
}

interface Scene {
  /** Whether the gateways know nothing of each other or of each other's members, as without the API server. */
  readonly isUninformed?: boolean;
  /** Whether gossip also lists a member that no gateway fences. */
  readonly hasSidecar?: boolean;
}

const memberAddress = (index: number): string => `198.51.100.${index + 1}`;

function busyOnce(fence: RecordedFence): FenceState {
  const { request } = fence.adoption.machine;
  let requests = 0;
  const refuseFirst: typeof request = async (wanted) =>
    requests++ === 0 ? { ok: false, from: 'enforce', why: 'busy', step: undefined, final: false } : request(wanted);
  return changed(fence, { adoption: { machine: { request: refuseFirst } } });
}

/** Every connection arrives over loopback. One for a pod's address must look remote, so that it needs a signature. */
function restoreAddresses({ headers, socket }: IncomingMessage): void {
  const { hostname } = new URL(`http://${headers.host}`);
  if (hostname === '127.0.0.1') return;
  Object.defineProperties(socket, { localAddress: { value: hostname }, remoteAddress: { value: podAddress(99) } });
}

/** Each gateway fences one member at `enforce`. */
async function prepare(t: Test, gateways: readonly Gateway[], { isUninformed, hasSidecar }: Scene = {}) {
  const fenced = gateways.flatMap(({ name, node = name, hasNoFence }, index) =>
    hasNoFence ? [] : { name, node: `node-${node}`, index },
  );
  const members = fenced.map(({ name, index }) => row({ name: `${name}-0`, address: memberAddress(index) }));
  if (hasSidecar) members.push(row({ name: 'sidecar-0', address: memberAddress(99) }));
  const known = situation(isUninformed ? [] : members);
  const told = isUninformed ? [] : fenced.map(({ node, index }) => ({ node, address: podAddress(index) }));
  const fences: RecordedFence[] = [];
  const rings: Ring[] = [];
  const pods: MockGateway[] = [];
  for (const [index, gateway] of gateways.entries()) {
    const { name, node = name, hasNoFence } = gateway;
    const local = new Rings({ clock: SYSTEM_CLOCK, leaderOf: () => ({ ...NO_LEADER, gateways: () => told }) });
    if (!hasNoFence) {
      const fence = adminFence(
        { config: { name: `prod/${name}-0`, cluster: RING, stage: undefined } },
        { stage: 'enforce', situation: known, step: (to) => readiness(to, known) },
      );
      local.add(gateway.isBusy ? busyOnce(fence) : fence);
      fences.push(fence);
      rings.push(...local.list());
    }
    const state = gatewayState({ node: `node-${node}`, addressesOf: () => [memberAddress(index)] });
    const address = { address: '127.0.0.1', port: await freePort() };
    const options = { address, writeToken: WRITE_TOKEN };
    const server = createAdminServer({ ...processWith(local), gateway: state }, options, SYSTEM_CLOCK);
    await listen(server.prependListener('request', restoreAddresses), 'the admin API', options);
    t.teardown(() => server.close().closeAllConnections());
    pods.push({ ...gateway, adminPort: address.port });
  }
  const cluster = await mockCluster(t, pods, { hasRealCommand: true });
  return {
    rings,
    run: cluster.run,
    turnOff: (...more: readonly string[]) => cluster.run('stage', 'observe', '--force', '--ring', RING, ...more),
    stages: () => fences.map((fence) => fence.stage()).join(' '),
    execsIn: (name: string) => cluster.calls().filter((args) => args.includes(`gateway-${name}`)).length,
  };
}

t.test('gateways that reach each other need no exec', async (t) => {
  const { turnOff, stages, execsIn } = await prepare(t, [
    { name: 'a' },
    { name: 'b' },
    { name: 'c', hasNoFence: true },
  ]);
  const result = await turnOff();
  matches(t, result, { code: 0, stdout: /b-0 \(node-b\): (enforce ->|already at) observe/ });
  t.ok(result.stdout.endsWith(DONE));
  t.equal(stages(), 'observe observe');
  t.equal(execsIn('c'), 0);
});

t.test('gateways that are cut off from each other', async (t) => {
  const { turnOff, stages, rings, run } = await prepare(t, [
    { name: 'a', isIsolated: true },
    { name: 'b', isIsolated: true, isBusy: true },
    { name: 'c', isIsolated: true, state: 'not ready' },
  ]);
  matches(t, await turnOff('--dry-run'), { stdout: /Dry run: nothing was changed/ });
  matches(t, await turnOff('--typo'), { code: 64 });
  matches(t, await run('stage', 'observe', '--force', '--ring=typo'), {
    code: 1,
    stderr: /no ring named typo\. Known/,
  });
  t.equal(stages(), 'enforce enforce enforce', 'none of these changes a stage');

  const result = await turnOff('--fleet', '--node', 'node-a');
  matches(t, result, { code: 0, stdout: /^prod\/c-0 \(node-c, through kubectl exec\): enforce -> observe$/m });
  lacks(t, result.stderr, 'FAILED');
  lacks(t, result.stdout, 'no response');
  t.equal(stages(), 'observe observe observe');

  // The GossipRing still has a command that raised the ring, with a sequence number that these gateways never saw.
  const raised: FleetStep = { kind: 'up', stage: 'enforce', sequence: 7, atMs: Date.now() - 600_000 };
  const before = toFleetStepFields(raised);
  for (const ring of rings) applyFleetStep(ring, ring.fences, before);
  for (const ring of rings) {
    const reported = [toFleetStepFields(ring.recordedFleetStep())];
    const adopted = ringFleetStep({ before, reported, lowest: 'observe' });
    matches(t, adopted, { kind: 'down', stage: 'observe' }, "the leader adopts each gateway's record");
  }
});

t.test('a gateway that the first one has not heard of', async (t) => {
  const { turnOff, stages } = await prepare(t, [{ name: 'a' }, { name: 'b' }], { isUninformed: true });
  matches(t, await turnOff(), {
    code: 0,
    stdout: /^prod\/b-0 \(node-b, through kubectl exec\): enforce ->/m,
  });
  t.equal(stages(), 'observe observe');
});

t.test('a member without a gateway is reported, also if the first gateway lacks the ring', async (t) => {
  const gateways = [{ name: 'a', hasNoFence: true, isIsolated: true }, { name: 'b' }];
  const { turnOff, stages } = await prepare(t, gateways, { hasSidecar: true });
  const result = await turnOff();
  matches(t, result, { code: 1, stderr: /\nFAILED {2}member sidecar-0 198\.51\.100\.100: .*run the command there\n/ });
  t.equal(stages(), 'observe');
});

t.test('a gateway that fails is excused only if the whole ring has confirmed', async (t) => {
  const { turnOff } = await prepare(t, [{ name: 'a' }, { name: 'dead', state: 'dead', hasNoFence: true }]);
  const result = await turnOff();
  matches(t, result, { code: 0, stderr: /^No pod of the ring runs on node-dead: .*container not found/m });
  t.ok(result.stdout.endsWith(DONE));
});

t.test('the nodes that could not be changed come last', async (t) => {
  const { turnOff, stages } = await prepare(t, [
    { name: 'a', isIsolated: true },
    { name: 'frozen', state: 'frozen' },
    { name: 'dead', state: 'dead' },
    { name: 'pending', state: 'pending', hasNoFence: true },
    { name: 'starting', state: 'not ready', hasNoFence: true },
    { name: 'old' },
    { name: 'new', node: 'old', state: 'pending', hasNoFence: true },
  ]);
  const result = await turnOff();
  t.equal(result.code, 1);
  matches(t, result.stderr.split('\n').slice(-8), [
    /^FAILED {2}member (dead|frozen)-0 /,
    /^FAILED {2}member (dead|frozen)-0 /,
    /^FAILED {2}node-dead: gateway gateway-dead: .*container not found/,
    /^FAILED {2}node-frozen: gateway gateway-frozen: (timed out|its admin API did not respond)/,
    'FAILED  node-pending: gateway gateway-pending: it is not running',
    /^FAILED {2}node-starting: gateway gateway-starting: it is not ready/,
    /run: kubectl ringfence off$/,
    '',
  ]);
  t.equal(stages(), 'observe enforce enforce observe');
});

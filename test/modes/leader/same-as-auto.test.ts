/** The elected gateway and a fence's own `auto` get the same facts, and must take the same steps. */

import { setImmediate as nextTurn } from 'node:timers/promises';
import t from 'tap';
import { SYSTEM_CLOCK } from '../../../src/base/process/clock.ts';
import { whyManualStepNeeded } from '../../../src/control/adoption/stage-guard.ts';
import { composeEvidence } from '../../../src/control/fence/evidence.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import { otherPodsOf } from '../../../src/core/gossip/merge/other-pods.ts';
import { createGossipView } from '../../../src/core/gossip/view.ts';
import { createAdmission, NO_ADMISSION_RULES } from '../../../src/core/policy/admission.ts';
import { createPodIndex } from '../../../src/modes/gateway/watch/pod-index.ts';
import { Follower } from '../../../src/modes/leader/follower.ts';
import { type ReportedRing, reportSchema } from '../../../src/modes/leader/messages.ts';
import { ringStatusOf } from '../../../src/modes/leader/status/ring-status.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { machineAt } from '../../control/adoption/stages.ts';
import { configOf } from '../../control/fence/config-kit.ts';
import { fenceState } from '../../control/fence/state-kit.ts';
import { ringsOf } from '../../control/ring/rings-kit.ts';
import { appFrame, ping, row, START_MS } from '../../core/gossip/frames.ts';
import { gatewayState } from '../../report/admin/gateway-state.ts';
import { reportedFence, reportedRing } from './reports.ts';

const [OURS, THEIRS] = ['10.0.0.1', '10.0.1.1'];
const SETTLE_MS = 60_000;

/** Gives a function that is one round of a leader whose only node sends `report`. */
function startLeader() {
  let last: ReturnType<typeof ringStatusOf> | undefined;
  return (nowMs: number, report: ReportedRing) => {
    const { ring } = report;
    last = ringStatusOf({
      ...{ nowMs, wallMs: nowMs, ring, installation: 'a', generation: 1, app: 'consul', pods: 1 },
      ...{ rawSpec: undefined, spec: {}, specError: undefined, before: last?.status, settling: last?.settling },
      podStages: [{ stage: 'auto', source: 'gateway.stage' }],
      nodes: [{ node: 'n1', report, waiting: [], isFresh: true, whyUnresponsive: undefined }],
      labelFacts: { ring, hasExplicitName: false, before: {}, othersWith: () => [] },
    });
    return last.status;
  };
}

async function reportOf(fence: FenceState): Promise<ReportedRing> {
  const rings = ringsOf([fence]);
  const follower = new Follower({
    isPlacedHere: async () => false,
    notReady: () => [],
    ...{
      clock: createFakeClock(),
      node: 'n1',
      rings: () => rings.list(),
      emptyRings: () => [],
      gateway: gatewayState,
      localPods: () => [],
    },
    ...{
      queryGateway: async () => 'nobody answers',
      statusOf: () => undefined,
      hasLeader: () => true,
      isNew: () => false,
    },
  });
  const { body } = await follower.handleReportRequest('{"nonce":"n","rosters":[]}', 'token');
  return reportSchema.parse(JSON.parse(body)).rings[0] as ReportedRing;
}

/** Two releases gossip together at observe for two minutes. `hasFence`: the other release's fence names its member. */
async function joinedReleases({ hasFence, quarantine }: { readonly hasFence: boolean; readonly quarantine: boolean }) {
  const [config, dns] = [configOf({ stage: 'auto', ...(quarantine && { quarantine }) }), [OURS]];
  const index = createPodIndex({ warn() {} }, SYSTEM_CLOCK);
  const podOf = (name: string, address: string, cluster: string) => ({
    pod: { namespace: 'default', name, addresses: [address], labels: {}, annotations: {}, finished: false },
    rings: [{ cluster }],
  });
  index.update({ added: [podOf('prod-0', OURS, config.cluster), podOf('dr-0', THEIRS, 'dr')], removed: [] });
  const admission = createAdmission({ ...NO_ADMISSION_RULES, byListing: true, dns });
  let atMs = START_MS;
  const pods = otherPodsOf(index.directory, { ring: config.cluster, isObserving: true, cidrs: [], dns: [] }, () => 0);
  const gossip = createGossipView({
    ...{ startedMs: atMs, identity: { cidrs: [], names: [], dns }, graceMs: 60_000, proven: () => false },
    quarantineScope: () => ({ byGossip: false, pods }),
  });
  const context = { now: () => atMs, admission: () => admission };
  const evidence = composeEvidence({
    ...{ ...context, gossip, memory: config.memory, labelModes: () => config.labelModes, readySinceMs: () => 0 },
    ...{
      probeIntervalMs: () => 10_000,
      answersKeptMs: () => 30_000,
      probe: () => undefined,
      wasFenceQueried: () => true,
      sealedWithoutKeys: () => false,
    },
    settings: () => ({ shield: true, unterminatedTls: 'reject', quarantine: false }),
    stage: () => 'observe',
    peers: { records: () => [], lastLossMs: () => 0 },
    dns: { listed: () => dns, hosts: () => [], isLeaving: () => false, sources: () => [] },
    fence: () => (hasFence ? { outcome: 'unknown', problem: 'other_cluster', atMs } : { outcome: 'none', atMs }),
    local: { has: (address) => address === OURS, port: 7946 },
  });
  const machine = { stage: () => 'observe' as const, auto: () => true };
  const { fence } = fenceState({ config, context, inspection: { gossip }, adoption: { evidence, machine } });
  gossip.message(appFrame(), ping('', 'prod-0'));
  const lead = startLeader();
  let leaderWaits = true;
  for (; atMs < START_MS + 120_000; atMs += 5_000) {
    const rows = [row('prod-0', 'alive', OURS), row('dr-0', 'alive', THEIRS)];
    gossip.appTable({ address: THEIRS, transport: 'native', atMs }, rows);
    if (hasFence) gossip.foreignMembers.guarded('dr-0', THEIRS, Buffer.from('dr'), atMs);
    leaderWaits &&= lead(atMs, await reportOf(fence)).step === undefined;
  }
  return {
    leaderWaits,
    autoWaits: whyManualStepNeeded('accept', evidence.situation(), { quarantine, command: '' }) !== undefined,
  };
}

for (const hasFence of [true, false]) {
  t.test(`neither parts two releases, ${hasFence ? 'both' : 'only one'} with fences`, async (t) => {
    t.strictSame(await joinedReleases({ hasFence, quarantine: false }), { leaderWaits: true, autoWaits: true });
    const decided = await joinedReleases({ hasFence, quarantine: true });
    t.strictSame(decided, { leaderWaits: false, autoWaits: false }, 'a written quarantine parts them');
  });
}

/** The step is safe at every look. Gives the number of pauses after which the leader and `auto` have taken it. */
async function pausesUntilStep(pausesMs: readonly number[]) {
  let [nowMs, look] = [0, () => {}];
  const after = (_ms: number, act: () => void) => {
    look = act;
    return () => {};
  };
  const clock = { now: () => nowMs, wallNow: () => nowMs, after };
  const { machine } = machineAt('observe', { auto: true, clock, settleMs: () => SETTLE_MS, random: () => 0 });
  machine.start();
  const [lead, report] = [startLeader(), reportedRing([reportedFence(OURS, { settleMs: SETTLE_MS })])];
  const taken: { leader?: number; auto?: number } = {};
  for (const [i, pauseMs] of [1_000, ...pausesMs].entries()) {
    nowMs += pauseMs;
    look();
    await nextTurn();
    if (lead(nowMs, report).step !== undefined) taken.leader ??= i;
    if (machine.stage() !== 'observe') taken.auto ??= i;
  }
  return taken;
}

const pauses = (count: number, ...ms: number[]) => Array.from({ length: count }, () => ms).flat();

t.test('both wait anew after a pause in which nobody looked', async (t) => {
  t.strictSame(await pausesUntilStep(pauses(20, 5_000)), { leader: 12, auto: 12 });
  t.strictSame(await pausesUntilStep([300_000]), {});
  t.strictSame(await pausesUntilStep([...pauses(11, 5_000), 300_000, ...pauses(20, 5_000)]), { leader: 24, auto: 24 });
});

t.test('on a machine that is always slow, both still step', async (t) => {
  t.strictSame(await pausesUntilStep(pauses(20, 300_000)), { leader: 7, auto: 7 });
  t.strictSame(await pausesUntilStep(pauses(20, 1_000, 15_000, 40_000)), { leader: 12, auto: 12 });
});

/** Rings with chosen troubles, at a sidecar or over several nodes. Gateways and leader are the real ones, and speak JSON with each other. */

import { readiness } from '../../../src/control/adoption/readiness/readiness.ts';
import type { FenceState } from '../../../src/control/fence/state.ts';
import type { ClusterRing, OpenPodPorts } from '../../../src/control/telemetry/gateway-state.ts';
import type { Stage } from '../../../src/core/policy/stage.ts';
import { clusterRingOf } from '../../../src/modes/leader/coordination.ts';
import { Follower } from '../../../src/modes/leader/follower.ts';
import { reportSchema } from '../../../src/modes/leader/messages.ts';
import type { NodeFacts, RingFacts } from '../../../src/modes/leader/status/ring-facts.ts';
import { ringStatusOf } from '../../../src/modes/leader/status/ring-status.ts';
import { type RingStatus, readStatus } from '../../../src/modes/leader/status/status.ts';
import { overviewOf } from '../../../src/report/admin/overview/overview.ts';
import type { ProcessState } from '../../../src/report/admin/state.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { row, situation } from '../../control/adoption/readiness/evidence-rows.ts';
import { changed, fenceState, IDLE, type StateChange } from '../../control/fence/state-kit.ts';
import { alive, frame, recordPair } from '../../core/gossip/frames.ts';
import { partition, partitionPair } from '../../core/gossip/ring-desc-fixture.ts';
import { gatewayState, podState } from '../admin/gateway-state.ts';
import { processOf } from '../admin/helpers.ts';
import { fedFence } from '../admin/overview/fed-fence.ts';

export const RING = 'tempo.prod';

const UNADMITTED = [row({ name: 'vm-1', address: '10.7.0.1', admitted: false, ownMs: 0 })];
const EMPTY_NAME = { kind: 'dns', name: 'vms.test', lastSuccessMs: 1, addresses: 0, problem: undefined } as const;
export const UNFENCED = {
  name: 'prod-8',
  address: '10.0.0.8',
  isApp: false,
  hasLastingProof: true,
  cause: { code: 'unfenced', endsAt: 'accept' },
} as const;

/** Raw facts of a fence, by the code that they should lead to. `objects` leads to none, and makes the next step unsafe. */
const CHANGES = {
  cut_off: { adoption: { cutOffs: () => [UNFENCED] } },
  split: { adoption: { missing: () => [{ name: 'prod-9', address: '10.0.0.9', isApart: true }] } },
  certificate_problem: { tls: { notAfterMs: () => 1, problem: () => 'the certificate has expired' } },
  keys_wrong: { inspection: { keysMismatch: () => true } },
  keys_unreadable: { inspection: { keys: { count: () => 1, problem: () => 'no such file' } } },
  join_needs_keys: { adoption: { joinsWithoutKeys: () => ['10.0.0.8'] } },
  admission_stale: { adoption: { admission: { sources: () => [EMPTY_NAME] } } },
  objects: { adoption: { evidence: { step: (to) => readiness(to, situation(UNADMITTED, { stage: 'observe' })) } } },
  // Gossip brings these.
  partition_without_owner: {},
  partition_ring_unread: {},
  state_near_limit: {},
  merged: {},
  merge_suspected: {},
  members_unproven: {},
} satisfies Record<string, StateChange>;

export type Trouble = keyof typeof CHANGES;
export const TROUBLES = Object.keys(CHANGES) as Trouble[];

export function troubledFence(stage: Stage, troubles: readonly Trouble[], app = 0): FenceState {
  const fence = fedFence({ stage, app, settings: { name: `prod-${app}` } });
  fence.pass(60_000);
  if (troubles.includes('merged')) fence.merge('dev-0', '10.9.0.1');
  if (troubles.includes('members_unproven')) fence.hear(alive('prod-7', '10.0.0.7'));
  if (troubles.includes('merge_suspected')) {
    fence.reports.set('odd-0', { outcome: 'unknown', problem: 'other_cluster', atMs: fence.context.now() });
    fence.hear(alive('odd-0', '10.0.0.6'));
  }
  const pushPull = frame({ atMs: fence.context.now(), kind: 'stream' });
  const unowned = partitionPair({ partitions: [partition(0)] });
  if (troubles.includes('partition_without_owner')) recordPair(fence.inspection.gossip, pushPull, unowned);
  if (troubles.includes('partition_ring_unread'))
    recordPair(fence.inspection.gossip, pushPull, { ...unowned, key: 'malformed', value: Uint8Array.of(0xff) });
  if (troubles.includes('state_near_limit')) {
    const header = { nodes: 0, userStateBytes: 16 * 2 ** 20, join: false };
    fence.inspection.gossip?.pushPull({ ...pushPull, answer: true }, header);
  }
  return troubles.reduce((state: FenceState, trouble) => changed(state, CHANGES[trouble]), fence);
}

/** The fence of a pod that does not gossip, and so has seen no member. */
export function idleFence(stage: Stage): FenceState {
  const { fence } = fenceState({
    config: { name: 'frontend', cluster: RING, label: Buffer.from(RING) },
    adoption: { machine: { stage: () => stage }, evidence: { situation: () => situation([], { tableMs: 0 }) } },
  });
  return changed(fence, IDLE);
}

export const overviewAt = (state: ProcessState) =>
  overviewOf(state, { admin: { address: '127.0.0.1', port: 9_746 }, takesToken: true });

export const SILENT: NodeFacts = {
  node: 'n9',
  waiting: [],
  report: undefined,
  isFresh: false,
  whyUnresponsive: 'it is down',
};

/** The object's status, as it is read back from the API server. */
export function objectOf(nodes: readonly NodeFacts[], change: Partial<RingFacts> = {}): RingStatus {
  const { status } = ringStatusOf({
    ...{ nowMs: 0, wallMs: 0, ring: RING, installation: 'a', generation: 1, app: 'tempo', pods: nodes.length, nodes },
    ...{ rawSpec: {}, spec: {}, specError: undefined, before: undefined, settling: undefined, podStages: [undefined] },
    labelFacts: { ring: RING, hasExplicitName: false, before: {}, othersWith: () => [] },
    ...change,
  });
  return readStatus(JSON.parse(JSON.stringify(status))) as RingStatus;
}

/** One gateway for each fence, of which the first leads. `others` are the objects of other rings. */
export async function overNodes(
  fences: readonly FenceState[],
  {
    hasSilentNode = false,
    isDoubted = false,
    others = [] as readonly RingStatus[],
    otherPorts = undefined as OpenPodPorts | undefined,
  } = {},
) {
  let rings: readonly ClusterRing[] = [];
  const gateways = fences.map((fence, i) => ({
    ...processOf(fence),
    gateway: gatewayState({
      node: `n${i}`,
      pods: () => [podState({ name: fence.config.name, rings: [RING], ...(otherPorts && { otherPorts }) })],
      doubts: () => new Map(isDoubted ? [[RING, 'its pods are of two apps']] : []),
      cluster: () => ({ leader: 'gateway-0', isLeader: i === 0, rings }),
    }),
  }));
  const nodes: NodeFacts[] = [];
  for (const { gateway, rings, notReady } of gateways) {
    const { node } = gateway;
    const follower = new Follower({
      isPlacedHere: async () => false,
      ...{
        clock: createFakeClock(),
        node,
        notReady,
        rings: () => rings.list(),
        emptyRings: () => [],
        gateway: () => gateway,
      },
      ...{
        queryGateway: async () => 'nobody answers',
        statusOf: () => undefined,
        hasLeader: () => true,
        isNew: () => false,
      },
      localPods: () => [],
    });
    const { body } = await follower.handleReportRequest('{"nonce":"n","rosters":[]}', 'token');
    const [report] = reportSchema.parse(JSON.parse(body)).rings;
    nodes.push({ node, report, waiting: [], isFresh: true, whyUnresponsive: undefined });
  }
  const object = objectOf(hasSilentNode ? [...nodes, SILENT] : nodes);
  rings = [object, ...others].flatMap((status) => clusterRingOf(status) ?? []);
  return { object, gateways, nodes };
}

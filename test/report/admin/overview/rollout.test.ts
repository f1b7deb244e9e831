/** Which command the overview suggests for advancing a ring. */

import t from 'tap';
import type { ClusterRing } from '../../../../src/control/telemetry/gateway-state.ts';
import type { NextStep } from '../../../../src/report/admin/overview/model.ts';
import { overviewOf } from '../../../../src/report/admin/overview/overview.ts';
import { gatewayState } from '../gateway-state.ts';
import { processOf } from '../helpers.ts';
import { fedFence } from './fed-fence.ts';

const RING: ClusterRing = {
  id: 'tempo.prod',
  object: { namespace: 'prod', name: 'tempo.prod' },
  app: 'tempo',
  members: 3,
  fenced: 3,
  foreign: 0,
  stage: 'observe',
  verdict: { kind: 'own', head: 'Healthy', text: '', short: 'Healthy' },
  silentNodes: [],
  knocks: undefined,
  progress: undefined,
  isStalled: false,
};

async function nextStepOf(ring: ClusterRing) {
  const gateway = gatewayState({ cluster: () => ({ leader: 'node-1', isLeader: true, rings: [ring] }) });
  const state = { ...processOf(fedFence({ stage: 'observe' })), gateway };
  const { rings } = await overviewOf(state, { admin: { address: '127.0.0.1', port: 9_746 }, takesToken: true });
  return rings[0]?.ladder.next as NextStep;
}

t.test('a ring without a target stage is advanced through its GossipRing, as in the guide', async (t) => {
  const { viaGossipRing, command } = await nextStepOf(RING);
  const patch = `kubectl patch gossipring -n prod tempo.prod --type=merge -p '{"spec": {"stage": "enforce"}}'`;
  t.equal(viaGossipRing?.command, patch);
  t.equal(command, 'ringfence stage accept --fleet --ring tempo.prod', 'the released key keeps its meaning');
});

t.test('the GossipRing is not suggested if the stage is set elsewhere, or if there is none', async (t) => {
  t.equal((await nextStepOf({ ...RING, goal: 'observe (gateway.stage)' })).viaGossipRing, undefined);
  t.equal((await nextStepOf({ ...RING, object: undefined })).viaGossipRing, undefined);
});

t.test('if new pods would not wait for their fences, the suggestion to advance says so first', async (t) => {
  const newPodsProblem = 'New pods do not wait.';
  const [plain, next] = [await nextStepOf(RING), await nextStepOf({ ...RING, newPodsProblem })];
  t.equal(next.lead, `${newPodsProblem} ${plain.lead}`);
  t.equal(next.viaGossipRing?.lead, `${newPodsProblem} ${plain.viaGossipRing?.lead}`);
  t.strictSame(next.against, plain.against, 'it blocks nothing');
});

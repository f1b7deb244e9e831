import t from 'tap';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import {
  findWaitingPods,
  WAITING_REPORTED_AFTER_MS,
  type WaitFacts,
} from '../../../../src/modes/leader/wait/waiting-pods.ts';
import { podOf, tempoPod } from '../../gateway/pods.ts';

const pod = (change: Partial<Pod>): Pod => ({ ...podOf(tempoPod()), namespace: 'a', name: 'b', node: 'n1', ...change });
const WAITING = pod({ fenceWait: { state: 'waiting' } });
const FACTS: WaitFacts = {
  nowMs: WAITING_REPORTED_AFTER_MS,
  pods: [WAITING],
  gateways: [],
  responsiveNodes: new Set(),
  starts: new Map([[WAITING.uid, 0]]),
  reported: undefined,
};
const find = (change: Partial<WaitFacts>) => findWaitingPods({ ...FACTS, ...change }).pods;

t.test('a pod is reported once it has waited for a while, even if the leader changes', async (t) => {
  const reported = [{ pod: 'a/b', node: 'n1', gateway: 'Missing' }];
  t.strictSame(find({}), reported);
  t.strictSame(find({ nowMs: WAITING_REPORTED_AFTER_MS - 1 }), []);
  t.strictSame(find({ starts: undefined }), []);
  t.strictSame(find({ starts: undefined, reported }), reported);
  t.strictSame(find({ starts: new Map(), reported }), [], 'a new pod with the same name');
});

t.test('a pod that has started, is being deleted, or has not reached the init container is not reported', async (t) => {
  const pods = [pod({}), { ...WAITING, leaving: true }, pod({ fenceWait: { state: 'pending' } })];
  t.strictSame(findWaitingPods({ ...FACTS, pods }), { pods: [], starts: new Map() });
});

t.test("the status gives the state of the node's gateway", async (t) => {
  const stateWith = (gateway: Partial<Pod>) => find({ gateways: [pod(gateway)] })[0]?.gateway;
  t.equal(stateWith({ node: 'n2' }), 'Missing');
  t.equal(stateWith({ node: undefined, unschedulable: { node: 'n1', why: '' } }), 'Unschedulable');
  t.equal(stateWith({}), 'NotReady');
  t.equal(stateWith({ ready: true }), 'Unresponsive');
  t.equal(find({ responsiveNodes: new Set(['n1']) })[0]?.gateway, 'Running');
});

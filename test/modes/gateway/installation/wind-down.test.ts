/** The schedule by which one gateway removes its fences. test/simulation/scenes/uninstall.test.ts has whole rings. */
import t, { type Test } from 'tap';
import { ApiError } from '../../../../src/inputs/kubernetes/api-error.ts';
import {
  OFF_WITHIN_MS,
  RECREATED_WITHIN_MS,
  UNINSTALLED_WITHIN_MS,
  WindDown,
} from '../../../../src/modes/gateway/installation/wind-down.ts';
import { MockPod } from '../../../control/fence/mock-pod.ts';
import { MockApi } from '../../../inputs/kubernetes/mock-api.ts';

const OFF_SWITCH = { metadata: { uid: 'switch', name: 'ringfence-off' } };
const DAEMON_SET = { metadata: { uid: 'ds', name: 'ringfence' } };
const OWNER = { apiVersion: 'apps/v1', kind: 'DaemonSet', ...DAEMON_SET.metadata };

/** A gateway with one fence at `stage`, or with none. */
async function startGateway(t: Test, stage: string | undefined, prepare = (_api: MockApi) => {}) {
  const pod = new MockPod(t);
  const fences = stage === undefined ? [] : [await pod.startFence(pod.config({ stage }))];
  const api = new MockApi();
  api.put('pods', { metadata: { uid: 'pod', ownerReferences: [OWNER] } });
  api.put('daemonsets', DAEMON_SET);
  prepare(api);
  let retirements = 0;
  const windDown = new WindDown({
    api,
    clock: pod.clock,
    log: pod.log,
    installation: { namespace: 'ringfence', release: 'ringfence', pod: 'gateway' },
    fences: () => fences,
    onChange() {},
    async retire() {
      retirements++;
      return [];
    },
  });
  windDown.start();
  await pod.pass(1_000);
  const stageAfter = (ms: number) => pod.pass(ms).then(() => fences[0]?.adoption.machine.stage());
  return { pod, api, windDown, stageAfter, retirements: () => retirements };
}

t.test('turning Ringfence off lowers the fences by one stage per second, and removes them later', async (t) => {
  const { api, windDown, stageAfter, retirements } = await startGateway(t, 'enforce');
  t.strictSame([windDown.reason(), windDown.areFencesOff(), await stageAfter(0)], [undefined, false, 'enforce']);
  api.put('services', OFF_SWITCH);
  t.strictSame([await stageAfter(750), await stageAfter(1_000), await stageAfter(750)], ['label', 'accept', 'observe']);
  t.strictSame([await stageAfter(OFF_WITHIN_MS - 3_000), windDown.areFencesOff()], ['observe', false]);
  await stageAfter(1_000);
  t.strictSame([windDown.reason(), windDown.areFencesOff(), retirements()], ['Off', true, 0]);
  api.delete('services', OFF_SWITCH);
  await stageAfter(500);
  t.strictSame([windDown.reason(), windDown.areFencesOff()], [undefined, false]);
});

t.test('the schedule never raises a fence', async (t) => {
  const { api, stageAfter } = await startGateway(t, 'accept');
  api.put('services', OFF_SWITCH);
  t.equal(await stageAfter(750), 'accept');
});

t.test('a starting gateway fences pods only once it knows that Ringfence is on, or may not ask', async (t) => {
  const areFencesOff = async (prepare: (api: MockApi) => void) =>
    (await startGateway(t, undefined, prepare)).windDown.areFencesOff();
  t.equal(await areFencesOff((api) => api.put('services', OFF_SWITCH)), true);
  t.equal(await areFencesOff((api) => api.hanging.add('services')), undefined);
  t.equal(await areFencesOff((api) => api.fail('services', new ApiError('forbidden', { status: 403 }))), false);
});

t.test('a DaemonSet that is only replaced changes nothing', async (t) => {
  const { api, windDown, stageAfter } = await startGateway(t, 'enforce');
  for (const _ of [1, 2]) {
    api.delete('daemonsets', DAEMON_SET);
    await stageAfter(RECREATED_WITHIN_MS - 500);
    api.put('daemonsets', DAEMON_SET);
    t.strictSame([await stageAfter(1_000), windDown.reason()], ['enforce', undefined]);
  }
});

t.test('after an uninstall, the gateway exits only when it has lowered and removed its fences', async (t) => {
  const { api, windDown, stageAfter, retirements } = await startGateway(t, 'enforce');
  let hasStopped = false;
  void windDown.stop().then(() => {
    hasStopped = true;
  });
  // The pod may be terminated just before the watch reports why.
  await stageAfter(250);
  api.delete('daemonsets', DAEMON_SET);
  t.equal(await stageAfter(RECREATED_WITHIN_MS + UNINSTALLED_WITHIN_MS - 500), 'observe');
  t.strictSame([windDown.reason(), retirements(), hasStopped], ['Uninstalled', 0, false]);
  await stageAfter(2_000);
  t.strictSame([retirements(), hasStopped], [1, true]);
});

t.test('any other termination leaves the rules in place', async (t) => {
  const { pod, windDown, stageAfter, retirements } = await startGateway(t, 'enforce');
  await pod.finish(windDown.stop());
  t.strictSame([await stageAfter(0), retirements()], ['enforce', 0]);
});

t.test('deleting the namespace, and the switch with it, does not turn Ringfence on again', async (t) => {
  const { api, windDown, stageAfter } = await startGateway(t, undefined, (api) => api.put('services', OFF_SWITCH));
  api.put('namespaces', { metadata: { uid: 'namespace', deletionTimestamp: 'now' } });
  await stageAfter(500);
  api.delete('services', OFF_SWITCH);
  await stageAfter(500);
  t.strictSame([windDown.reason(), windDown.areFencesOff()], ['Off', true]);
});

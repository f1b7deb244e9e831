import t from 'tap';
import type { KubernetesApi } from '../../../src/inputs/kubernetes/api.ts';
import type { NodeReport } from '../../../src/modes/leader/messages.ts';
import { createPodAddressCheck } from '../../../src/modes/leader/pod-address-check.ts';
import { createFakeClock } from '../../base/process/fake-clock.ts';
import { tempoPod } from '../gateway/pods.ts';

type Check = ReturnType<typeof createPodAddressCheck>;

const INSTALLATION = { namespace: 'ringfence', release: 'ours', pod: 'gateway' };

/** This gateway, on `n1`, has no pod. One other gateway gives `response`. */
async function hasAddress(node: string, response: NodeReport | string, isInstalledByChart = true) {
  const asked: string[] = [];
  const get: KubernetesApi['get'] = async (_path, { fieldSelector }, take) => {
    asked.push(`${fieldSelector}`);
    take(tempoPod());
    return { metadata: { resourceVersion: '1' }, items: [] };
  };
  const check = createPodAddressCheck({
    node: 'n1',
    api: { get } as KubernetesApi,
    clock: createFakeClock(),
    installation: isInstalledByChart ? INSTALLATION : undefined,
    queryGateway: async () => response,
    isPlacedHere: async () => false,
  });
  const pod = { namespace: 'default', name: 'b-2', node } as Parameters<Check>[0];
  return [await check(pod, '10.0.0.2'), ...asked];
}

t.test("only the gateway on a pod's node can confirm the pod's address", async (t) => {
  const confirmed: NodeReport = { node: 'n2', rings: [], waiting: [], hasPod: true };
  t.strictSame(await hasAddress('n2', confirmed), [true, 'spec.nodeName=n2']);
  t.strictSame(await hasAddress('n2', { ...confirmed, hasPod: false }), [false, 'spec.nodeName=n2']);
  t.strictSame(await hasAddress('n2', 'connection refused'), [false, 'spec.nodeName=n2']);
  t.strictSame(await hasAddress('n1', confirmed), [false]);
  t.strictSame(await hasAddress('n2', confirmed, false), [false]);
});

/** What a gateway takes for its removal when requests fail. test/simulation/scenes/uninstall.test.ts has the rest. */
import t, { type Test } from 'tap';
import { ApiError } from '../../../../src/inputs/kubernetes/api-error.ts';
import { OwnRemovalWatch } from '../../../../src/modes/gateway/installation/own-removal.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { MockApi } from '../../../inputs/kubernetes/mock-api.ts';

const DAEMON_SET = { metadata: { uid: 'ds', name: 'prefixed-ringfence' } };
const OWNER = { apiVersion: 'apps/v1', kind: 'DaemonSet', ...DAEMON_SET.metadata };
const RESOURCES = ['namespaces', 'pods', 'daemonsets'];

function setUp(t: Test, owner = OWNER) {
  const [api, clock] = [new MockApi(), createFakeClock()];
  const pod = { metadata: { uid: 'pod', ownerReferences: [owner] } };
  api.put('pods', pod);
  api.put('daemonsets', DAEMON_SET);
  const installation = { namespace: 'ringfence', release: 'ringfence', pod: 'gateway' };
  const watch = new OwnRemovalWatch(installation, { api, clock, onChange() {}, onProblem() {} });
  t.teardown(() => watch.stop());
  const isRemovedSoon = () => clock.pass(60_000).then(() => watch.isRemoved());
  return { api, pod, watch, isRemovedSoon };
}

for (const status of [401, 403, 404]) {
  t.test(`a ${status} is no removal, before or after the first list`, async (t) => {
    const { api, watch, isRemovedSoon } = setUp(t);
    const error = new ApiError('refused', { status });
    api.fail('daemonsets', error);
    watch.start();
    t.equal(await isRemovedSoon(), false);
    api.recover();
    t.equal(await isRemovedSoon(), false);
    for (const resource of RESOURCES) api.fail(resource, error);
    t.equal(await isRemovedSoon(), false);
  });
}

t.test("the watch of the pod's owner suffices, even if the pod and the other watches are gone", async (t) => {
  const { api, pod, watch, isRemovedSoon } = setUp(t);
  watch.start();
  t.equal(await isRemovedSoon(), false);
  const { query } = [...api.watches].find(({ resource }) => resource === 'daemonsets') ?? {};
  t.equal(query?.['fieldSelector'], 'metadata.name=prefixed-ringfence');
  api.delete('pods', pod);
  for (const resource of ['namespaces', 'pods']) api.fail(resource, new ApiError('refused', { status: 403 }));
  api.delete('daemonsets', DAEMON_SET);
  t.equal(await isRemovedSoon(), true);
});

t.test("another controller's DaemonSet is not looked for among Kubernetes' own", async (t) => {
  const { api, watch, isRemovedSoon } = setUp(t, { ...OWNER, apiVersion: 'apps.kruise.io/v1alpha1' });
  api.delete('daemonsets', DAEMON_SET);
  watch.start();
  t.equal(await isRemovedSoon(), false);
});

t.test('adoption by a DaemonSet that the old watch has not seen is no removal', async (t) => {
  const { api, pod, watch, isRemovedSoon } = setUp(t);
  watch.start();
  await isRemovedSoon();
  api.put('daemonsets', { metadata: { ...DAEMON_SET.metadata, deletionTimestamp: 'now', finalizers: ['orphan'] } });
  api.delete('daemonsets', DAEMON_SET);
  t.equal(await isRemovedSoon(), false);
  api.hanging.add('daemonsets');
  api.put('pods', { metadata: { ...pod.metadata, ownerReferences: [{ ...OWNER, uid: 'next', name: 'renamed' }] } });
  t.equal(await isRemovedSoon(), false);
});

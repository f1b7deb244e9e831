import t from 'tap';
import { readFenceWaitFields } from '../../../src/inputs/kubernetes/fence-wait.ts';

const SPEC = { initContainers: [{ name: 'ringfence-await' }, { name: 'other' }], containers: [{ name: 'app' }] };

t.test("the wait follows the init container's state", async (t) => {
  const waitIn = (state?: object) => {
    const initContainerStatuses = [
      { name: 'other', state: { running: {} } },
      { name: 'ringfence-await', state },
    ];
    return readFenceWaitFields(SPEC, { initContainerStatuses }).fenceWait;
  };
  t.strictSame(waitIn(), { state: 'pending' });
  t.strictSame(waitIn({ waiting: { reason: 'PodInitializing' } }), { state: 'pending' });
  t.strictSame(waitIn({ running: {} }), { state: 'waiting' });
  t.strictSame(waitIn({ waiting: { reason: 'ErrImagePull' } }), { state: 'stuck', reason: 'ErrImagePull' });
  t.strictSame(waitIn({ terminated: { exitCode: 137, reason: 'OOMKilled' } }), { state: 'stuck', reason: 'OOMKilled' });
  t.equal(waitIn({ terminated: { exitCode: 0, reason: 'Completed' } }), undefined);
});

t.test('an image for another architecture is recognised, whether it fails to pull or to run', async (t) => {
  const waitOf = (status: object) =>
    readFenceWaitFields(SPEC, { initContainerStatuses: [{ name: 'ringfence-await', ...status }] }).fenceWait;
  const stuck = { state: 'stuck', reason: 'WrongArchitecture' };
  const message = 'failed to pull and unpack image "r:1": no match for platform in manifest: not found';
  t.strictSame(waitOf({ state: { waiting: { reason: 'ErrImagePull', message } } }), stuck);
  const terminated = { exitCode: 255, reason: 'Error', message: 'exec /usr/bin/sh: exec format error' };
  t.strictSame(waitOf({ state: { waiting: { reason: 'CrashLoopBackOff' } }, lastState: { terminated } }), stuck);
});

t.test('the Service that the container waits on names its installation', async (t) => {
  const env = [{ name: 'RINGFENCE_AWAIT_SERVICE', value: 'ringfence-await.security.svc' }];
  t.equal(readFenceWaitFields({ initContainers: [{ name: 'ringfence-await', env }] }, {}).awaitedNamespace, 'security');
});

t.test('an ordinary pod has none of the fields', async (t) => {
  t.strictSame(readFenceWaitFields({ containers: [{ name: 'app' }] }, {}), {});
});

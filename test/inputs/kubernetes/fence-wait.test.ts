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

t.test('an ordinary pod has none of the fields', async (t) => {
  t.strictSame(readFenceWaitFields({ containers: [{ name: 'app' }] }, {}), {});
});

/** Which new pods get the init container that waits for the gateway. */
import t from 'tap';
import { parseConfig } from '../../../src/inputs/config/load.ts';
import { awaitGatewayPatch } from '../../../src/modes/webhook/await-gateway.ts';
import { type NewPod, readReview } from '../../../src/modes/webhook/review.ts';
import { matches } from '../../matches.ts';
import { APP, member, reviewOf } from './pods.ts';

const { gateway } = parseConfig('gateway: {}', 'g.yaml', {});
const CONTAINER = { name: 'ringfence-await', image: 'ringfence:1' };

function patchOf(object: unknown, annotations = {}) {
  const { pod } = readReview(reviewOf(object)) as { pod: NewPod };
  return awaitGatewayPatch(
    pod,
    { uid: 'u', name: 'traces', labels: {}, annotations },
    { image: 'ringfence:1', unfit: 'deny', gateway },
  );
}

t.test('a member waits before anything else of it starts', async (t) => {
  matches(t, patchOf(member()), [{ op: 'add', path: '/spec/initContainers', value: [CONTAINER] }]);
  const withInit = member(undefined, { initContainers: [{ name: 'migrate' }] });
  matches(t, patchOf(withInit), [{ op: 'add', path: '/spec/initContainers/0', value: CONTAINER }]);
});

t.test('a pod that no gateway will guard does not wait', async (t) => {
  t.strictSame(patchOf(member(undefined, {}, { app: 'web' })), [], 'no member');
  t.strictSame(patchOf(member(undefined, { hostNetwork: true })), [], "on the node's network");
  t.strictSame(patchOf(member(), { fence: 'off' }), [], 'left alone by its namespace');
  t.strictSame(patchOf(member(undefined, { containers: [APP, { name: 'ringfence' }] })), [], 'with a sidecar');
  t.strictSame(patchOf(member(undefined, { initContainers: [CONTAINER] })), [], 'a copy of a pod that waits');
});

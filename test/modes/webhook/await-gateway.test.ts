/** Which new pods get the init container that waits for the gateway. */
import t from 'tap';
import { valueAt } from '../../../src/inputs/config/file/fields.ts';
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

const addedTo = (spec: object, ...path: readonly string[]): unknown =>
  valueAt(patchOf(member(undefined, spec)), [0, 'value', 0, ...path]);
const limitedTo = (memory: string): object => ({ resources: { limits: { memory } } });

t.test('the container has the amounts of a container with enough memory, but not its devices', async (t) => {
  const [requests, limits] = [{ cpu: '10m' }, { memory: '1Gi', 'ephemeral-storage': '1G' }];
  const app = { ...APP, resources: { requests, limits: { ...limits, 'example.org/gpu': '1' } } };
  t.strictSame(addedTo({ containers: [limitedTo('20Mi'), app] }, 'resources'), { requests, limits });
  t.strictSame(addedTo({}, 'resources'), { requests: {}, limits: {} }, 'a BestEffort pod stays one');
  const waits = (memory: string): boolean => addedTo({ containers: [{ ...APP, ...limitedTo(memory) }] }) !== undefined;
  const enough = ['96Mi', '100M', '100000k', '1e9', '1288490188800m', '0'];
  t.strictSame([...enough, '95Mi', '96M', '64000000', '53687091200m'].filter(waits), enough);
  t.equal(addedTo(limitedTo('64Mi')), undefined, 'the limit of the whole pod counts too');
});

t.test("the container has the app's user, unless that is root", async (t) => {
  const contextOf = (ofPod: object, ofApp: object): unknown[] =>
    ['runAsUser', 'seccompProfile'].map((key) =>
      addedTo({ securityContext: ofPod, containers: [{ ...APP, securityContext: ofApp }] }, 'securityContext', key),
    );
  const seccompProfile = { type: 'RuntimeDefault' };
  t.strictSame(contextOf({ seccompProfile }, { runAsUser: 1_000_660_000 }), [1_000_660_000, seccompProfile]);
  t.strictSame(contextOf({ runAsUser: 10_001 }, {}), [10_001, undefined]);
  t.strictSame(contextOf({ runAsUser: 0 }, {}), [7946, undefined]);
});

t.test('the container uses the image on the node, because the pod may lack the secret to pull it', async (t) => {
  t.equal(addedTo({}, 'imagePullPolicy'), 'IfNotPresent');
});

/** A gateway answers a waiting pod once, and only in a network namespace that is surely that pod's. */
import t, { type Test } from 'tap';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import { PodReleaser, type PodReleaserOptions } from '../../../../src/modes/gateway/wait/pod-releaser.ts';
import type { FenceProgress } from '../../../../src/modes/gateway/wait/release-decision.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { recordingLog } from '../../../control/fence/mock-pod.ts';
import { matches } from '../../../matches.ts';
import { podOf, tempoPod } from '../pods.ts';

const SETTINGS = parseConfig('gateway: {}', 'g.yaml', {}).gateway as GatewayFile;
const STARTED: Pod = { ...podOf(tempoPod({ name: 'a' })), awaitsFence: true };
const WAITING: Pod = { ...STARTED, fenceWait: { state: 'waiting' } };
const progressOf = (pod: Pod, state: FenceProgress['state']) => ({ pod, state, file: 'netns', why: 'is skipped' });

async function release(t: Test, progress: readonly FenceProgress[], change: Partial<PodReleaserOptions> = {}) {
  const clock = createFakeClock();
  const seen = { served: [] as string[], lines: [] as string[] };
  const releaser = new PodReleaser({
    node: 'node-1',
    namespace: 'ringfence',
    clock,
    log: recordingLog(seen.lines),
    cluster: { snapshot: () => ({ pods: [], annotations: new Map() }), isCurrent: () => true },
    gateway: { progress: () => progress, isRetired: () => false },
    nodePods: { pods: () => [], start() {}, stop() {} },
    namespaces: { find: () => undefined },
    addresses: { ownersOf: async () => [] },
    settings: () => SETTINGS,
    async serve(file) {
      seen.served.push(file);
      return { stop: async () => {} };
    },
    ...change,
  });
  t.teardown(() => releaser.stop());
  releaser.start();
  await clock.pass(5_000);
  return seen;
}

t.test('a release happens once, and is logged only if the pod is known to be waiting', async (t) => {
  matches(t, await release(t, [progressOf(WAITING, 'none')]), {
    served: ['netns'],
    lines: [/letting default\/a start/],
  });
  const cluster = { snapshot: () => ({ pods: [], annotations: new Map() }), isCurrent: () => false };
  t.strictSame(await release(t, [progressOf(STARTED, 'none')], { cluster }), { served: ['netns'], lines: [] });
});

t.test('nothing is released before the pods are listed and the network namespace is found', async (t) => {
  const nothing = { served: [], lines: [] };
  const cluster = { snapshot: () => undefined, isCurrent: () => false };
  t.strictSame(await release(t, [progressOf(WAITING, 'none')], { cluster }), nothing);
  t.strictSame(await release(t, [{ ...progressOf(WAITING, 'none'), file: undefined }]), nothing);
});

t.test('another pod at the same address prevents a release only while it may own that address', async (t) => {
  const other = { ...WAITING, uid: 'other' };
  const addresses = { ownersOf: async () => [WAITING.uid, other.uid] };
  const servedBeside = async (pod: Pod) =>
    (await release(t, [progressOf(WAITING, 'none'), progressOf(pod, 'fenced')], { addresses })).served;
  t.strictSame(await servedBeside(other), []);
  t.strictSame(await servedBeside({ ...other, addresses: ['10.9.9.9'] }), ['netns']);
});

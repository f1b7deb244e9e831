/** Which waiting pods a gateway lets start without a fence, and when. */
import t, { type Test } from 'tap';
import type { GatewayFile } from '../../../../src/inputs/config/gateway-schema.ts';
import { parseConfig } from '../../../../src/inputs/config/load.ts';
import type { Pod } from '../../../../src/inputs/kubernetes/pod.ts';
import type { OtherGateways } from '../../../../src/modes/gateway/installation/other-gateways.ts';
import { PodReleaser } from '../../../../src/modes/gateway/wait/pod-releaser.ts';
import {
  type FenceProgress,
  NON_MEMBER_DELAY_MS,
  OTHER_INSTALLATION_DELAY_MS,
} from '../../../../src/modes/gateway/wait/release-decision.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { podOf, tempoPod } from '../pods.ts';

const SETTINGS = parseConfig('gateway: {}', 'g.yaml', {}).gateway as GatewayFile;
const RELEASE = { 'app.kubernetes.io/name': 'cortex', 'app.kubernetes.io/instance': 'a' };
const MEMBER_LABELS = { ...RELEASE, 'app.kubernetes.io/part-of': 'memberlist' };
const LONG_MS = 2 * OTHER_INSTALLATION_DELAY_MS;

/** The path of each pod's network namespace is the pod's name. */
function waiting(name: string, labels: Pod['labels'] = MEMBER_LABELS): Pod {
  const wait = { awaitsFence: true, fenceWait: { state: 'waiting' } } as const;
  return { ...podOf(tempoPod()), ...wait, uid: name, name, node: 'n1', addresses: [name], labels };
}

function started({ fenceWait, ...pod }: Pod): Pod {
  return pod;
}

const progressOf = (pod: Pod, state: FenceProgress['state']): FenceProgress => ({
  pod,
  state,
  file: pod.name,
  why: '',
});

function setUp(t: Test) {
  const clock = createFakeClock();
  const node = {
    progress: [] as FenceProgress[],
    listed: [] as Pod[],
    nodePods: [] as Pod[],
    otherGateways: {} as OtherGateways,
    isCurrent: true,
    isRetired: false,
    settings: SETTINGS,
    owners: [] as string[],
    canServe: true,
    warnings: 0,
  };
  const served = new Set<string>();
  const releaser = new PodReleaser({
    node: 'n1',
    namespace: 'ringfence',
    clock,
    log: { info() {}, warn: () => void node.warnings++ },
    cluster: {
      snapshot: () => ({ pods: node.listed, annotations: new Map(), otherGateways: node.otherGateways }),
      isCurrent: () => node.isCurrent,
    },
    gateway: { progress: () => node.progress, isRetired: () => node.isRetired },
    nodePods: { pods: () => node.nodePods, start() {}, stop() {} },
    namespaces: { find: ([address]) => address },
    addresses: { ownersOf: async () => node.owners },
    settings: () => node.settings,
    async serve(file) {
      if (!node.canServe) throw new Error('the port is in use');
      served.add(file);
      return { stop: async () => void served.delete(file) };
    },
  });
  releaser.start();
  t.teardown(() => releaser.stop());
  const releasedAfter = async (ms: number): Promise<string[]> => {
    for (let passedMs = 0; passedMs < ms; passedMs += 250) await clock.pass(250);
    return [...served].sort();
  };
  return { node, releaser, releasedAfter };
}

t.test('a pod is released if it gets no fence, or cannot be fenced', async (t) => {
  const { node, releaser, releasedAfter } = setUp(t);
  node.progress = (['none', 'failing', 'opening', 'fenced'] as const).map((state) => progressOf(waiting(state), state));
  t.strictSame(await releasedAfter(2_000), ['failing', 'none']);
  t.strictSame(await releasedAfter(LONG_MS), ['failing', 'none']);
  await releaser.stop();
  t.strictSame(await releasedAfter(0), []);
});

t.test('the gateway leaves the pod once its app has started, unless it cannot know that', async (t) => {
  const { node, releasedAfter } = setUp(t);
  node.progress = [progressOf(waiting('a'), 'none')];
  t.strictSame(await releasedAfter(2_000), ['a']);
  node.progress = [progressOf(started(waiting('a')), 'none')];
  t.strictSame(await releasedAfter(1_000), []);
  node.isCurrent = false;
  t.strictSame(await releasedAfter(2_000), ['a'], 'the node may have rebooted without the API server');
});

t.test('a pod that is no member is released, whether or not a selector matches it', async (t) => {
  const { node, releasedAfter } = setUp(t);
  node.listed = [waiting('alone', RELEASE), { ...waiting('elsewhere', RELEASE), node: 'n2' }];
  node.nodePods = [waiting('unlabelled', {}), { ...podOf(tempoPod()), node: 'n1', labels: {} }];
  t.strictSame(await releasedAfter(NON_MEMBER_DELAY_MS - 500), []);
  t.strictSame(await releasedAfter(2_000), ['alone', 'unlabelled']);
});

t.test('a member or sibling keeps waiting while the watch of the members lags', async (t) => {
  const { node, releasedAfter } = setUp(t);
  node.listed = [{ ...waiting('remote'), node: 'n2' }];
  node.nodePods = [waiting('member'), waiting('sibling', RELEASE)];
  t.strictSame(await releasedAfter(LONG_MS), []);
});

t.test('a pod is not released at an address that another pod has since a reboot', async (t) => {
  const { node, releasedAfter } = setUp(t);
  const skipped = progressOf(waiting('a'), 'none');
  node.progress = [skipped];
  node.owners = ['member'];
  t.strictSame(await releasedAfter(LONG_MS), [], 'the CNI results show it');
  node.owners = [];
  node.progress = [skipped, { ...progressOf(waiting('member'), 'opening'), file: 'a' }];
  t.strictSame(await releasedAfter(LONG_MS), [], "the member's listed address shows it");
});

t.test('a pod that another installation may fence waits longer', async (t) => {
  const { node, releasedAfter } = setUp(t);
  node.otherGateways = { ofOtherInstallation: 'other/gateway' };
  node.nodePods = [waiting('theirs', {})];
  node.progress = [progressOf(waiting('ours'), 'none')];
  t.strictSame(await releasedAfter(OTHER_INSTALLATION_DELAY_MS - 1_000), ['ours']);
  t.strictSame(await releasedAfter(3_000), ['ours', 'theirs']);
});

t.test('a pod of a namespace that is no longer watched is released, but only by its own installation', async (t) => {
  const { node, releasedAfter } = setUp(t);
  node.settings = { ...SETTINGS, namespaces: ['elsewhere'] };
  node.nodePods = [
    { ...waiting('ours'), awaitedNamespace: 'ringfence' },
    { ...waiting('theirs'), awaitedNamespace: 'other' },
    waiting('with-timeout'),
  ];
  t.strictSame(await releasedAfter(LONG_MS), ['ours']);
});

t.test('a retired gateway releases every waiting pod', async (t) => {
  const { node, releasedAfter } = setUp(t);
  node.nodePods = [waiting('planned'), waiting('new')];
  node.progress = [progressOf(waiting('planned'), 'opening')];
  t.strictSame(await releasedAfter(LONG_MS), []);
  node.isRetired = true;
  t.strictSame(await releasedAfter(2_000), ['new', 'planned']);
});

t.test('a failed release is logged once, and retried', async (t) => {
  const { node, releasedAfter } = setUp(t);
  node.progress = [progressOf(waiting('a'), 'none')];
  node.canServe = false;
  t.strictSame([await releasedAfter(LONG_MS), node.warnings], [[], 1]);
  node.canServe = true;
  t.strictSame(await releasedAfter(1_000), ['a']);
});

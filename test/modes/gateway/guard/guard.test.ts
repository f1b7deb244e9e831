/** When a gateway installs, tests, changes and removes the nftables rules of one pod. The kernel is a mock. */
import t, { type Test } from 'tap';
import { type GuardEnv, guardPod, removeGatewayRules } from '../../../../src/modes/gateway/guard/guard.ts';
import type { PodKernel } from '../../../../src/modes/gateway/node/pod-kernel.ts';
import { StartError } from '../../../../src/proxy/contract.ts';
import { PROBE_EVERY_MS } from '../../../../src/proxy/transparent/kernel/port-watch-rules.ts';
import type { InterceptOptions } from '../../../../src/proxy/transparent/kernel/rules.ts';
import type { MockPath } from '../../../control/fence/mock-path.ts';
import { MockPod } from '../../../control/fence/mock-pod.ts';
import { row } from '../../../core/gossip/frames.ts';
import { including, matches, rejects } from '../../../matches.ts';

const NO_CHANGES = { done: [], changes: [] };

class MockKernel implements PodKernel {
  readonly network: PodKernel['network'];
  readonly installed: InterceptOptions[] = [];
  isPortTaken = false;
  hasTable = true;
  limit: string | undefined;
  /** The call with this name fails. */
  failure: { call: string; error: Error } | undefined;
  /** Each installation waits for this. */
  delay: Promise<void> | undefined;
  readonly #pod: MockPod;
  readonly #calls: string[] = [];

  constructor(pod: MockPod) {
    this.#pod = pod;
    this.network = pod.network;
  }

  /** Returns the calls since the last time, each with the state that the first fence had then. */
  takeCalls(): string[] {
    return this.#calls.splice(0);
  }

  watchPorts(): ReturnType<PodKernel['watchPorts']> {
    return { isTaken: () => this.isPortTaken, close: () => this.#record('close watch') };
  }

  async installRules(options: InterceptOptions) {
    await this.delay;
    this.#record(options.isTrial ? 'try' : 'install');
    this.installed.push(options);
    return { ...NO_CHANGES, ...(this.limit !== undefined && { limit: this.limit }) };
  }

  async installWatchRulesOnly() {
    this.#record('watch only');
  }

  async removeRules() {
    this.#record('remove');
    return this.hasTable ? { done: ['the table'], changes: ['the table'] } : NO_CHANGES;
  }

  async allowAll() {
    this.#record('allow all');
    return this.hasTable;
  }

  async startAdmin() {
    this.#record('serve');
    return { address: { address: '::', port: 1 }, stop: async () => this.#record('stop serving') };
  }

  close(): void {
    this.#record('close');
  }

  #record(call: string): void {
    this.#calls.push(`${call}: ${this.#pod.paths[0]?.state ?? 'no fence'}`);
    if (this.failure?.call === call) throw this.failure.error;
  }
}

const STOPPING = ['close watch: stopped', 'close: stopped'];
const BLOCKED = { rulesProblem: 'no datagram arrived' };

function setUp(t: Test, settings: object = {}, path: Partial<MockPath> = {}) {
  const pod = new MockPod(t);
  pod.preparePath = (created) => Object.assign(created, path);
  const kernel = new MockKernel(pod);
  const start = async (env: Partial<GuardEnv> = {}) => {
    const config = pod.config(settings);
    const all = { ...pod.env, rings: pod.rings, log: pod.log, writeToken: () => [], ...env } as GuardEnv;
    const guard = await pod.finish(guardPod(kernel, [config], all));
    t.teardown(() => guard.stop());
    return guard;
  };
  return { pod, kernel, start };
}

t.test('gossip is redirected only to open sockets, and the rules outlive the fences', async (t) => {
  const { pod, kernel, start } = setUp(t);
  const started: string[][] = [];
  const guard = await start({ onStarted: () => void started.push(kernel.takeCalls()) });
  t.strictSame(started, [[]], 'the caller can update the stage before the rules are installed');
  t.strictSame(kernel.takeCalls(), ['install: open', 'serve: open']);
  matches(t, kernel.installed, [{ keepsRingPorts: true, fences: [{ port: 7946, isObserving: false }] }]);
  matches(t, pod.lines, including('info fence started'));
  t.equal(guard.interceptedPorts, undefined);
  await pod.pass(1_000);
  await guard.stop();
  t.strictSame(kernel.takeCalls(), ['stop serving: open', ...STOPPING]);
  t.equal(pod.clock.planned(), 0);
});

t.test('rules are removed before their fences stop, and the namespace is released even if that fails', async (t) => {
  const { kernel, start } = setUp(t);
  const guard = await start();
  kernel.takeCalls();
  kernel.failure = { call: 'remove', error: new StartError('nft', 'nft failed') };
  await rejects(t, guard.removeRulesAndStop(), { message: 'nft failed' });
  t.strictSame(kernel.takeCalls(), ['remove: open', 'stop serving: open', ...STOPPING]);
});

t.test('if the kernel refuses the rules, everything is closed, and only the first attempt is logged', async (t) => {
  const { pod, kernel, start } = setUp(t);
  const starts = () => pod.lines.filter((line) => line === 'info fence started').length;
  kernel.failure = { call: 'install', error: new StartError('kernel_lacks', 'no tproxy') };
  await rejects(t, start(), { code: 'kernel_lacks' });
  t.strictSame(kernel.takeCalls(), ['install: open', ...STOPPING]);
  pod.lines.length = 0;
  await rejects(t, start({ wasRefusedByKernel: true }), { code: 'kernel_lacks' });
  t.strictSame(pod.lines, []);
  kernel.failure = undefined;
  await start({ wasRefusedByKernel: true });
  t.equal(starts(), 1);
});

t.test('a pod whose admin port is taken is still fenced', async (t) => {
  const { pod, kernel, start } = setUp(t);
  kernel.failure = { call: 'serve', error: new Error('the address is in use') };
  t.equal((await start()).fences.length, 1);
  matches(t, pod.lines.at(-1), /^warn other fences cannot query this fence on port 9746: the address is in use/);
  const without = setUp(t);
  await without.start({ adminPort: 0 });
  t.strictSame(without.kernel.takeCalls(), ['install: open']);
});

t.test('a port that another program intercepts gets no fence until the interception ends', async (t) => {
  const { pod, kernel, start } = setUp(t);
  kernel.isPortTaken = true;
  const guard = await start();
  await guard.updateRules();
  t.strictSame([guard.fences, guard.interceptedPorts, kernel.takeCalls()], [[], [7946], ['watch only: no fence']]);
  t.equal(guard.isOutdated(), false);
  kernel.isPortTaken = false;
  t.equal(guard.isOutdated(), false, 'the port is not probed at every call');
  await pod.clock.pass(PROBE_EVERY_MS);
  t.equal(guard.isOutdated(), true);
});

t.test('at observe, rules that block gossip are reported, and the port is probed at once', async (t) => {
  const { pod, kernel, start } = setUp(t, { stage: 'observe' }, BLOCKED);
  const guard = await start();
  matches(t, kernel.installed, [{ fences: [{ isObserving: true }] }]);
  t.strictSame([guard.blockingError(), guard.isOutdated()], [undefined, false]);
  await pod.pass(1_000);
  matches(t, guard.blockingError(), { code: 'rules_harm', message: /no datagram arrived/ });
  kernel.isPortTaken = true;
  t.equal(guard.isOutdated(), true);
});

t.test('rules that once blocked gossip are installed again only after a successful test', async (t) => {
  const attempt = async (path: Partial<MockPath>, prepare: (scene: ReturnType<typeof setUp>) => void = () => {}) => {
    const scene = setUp(t, { stage: undefined }, path);
    prepare(scene);
    const outcome = await scene.start({ needsRuleTest: true }).then(
      () => 'fenced',
      (error: StartError) => error.code,
    );
    const changes = scene.kernel.takeCalls().flatMap((call) => /^(try|install|remove)/.exec(call)?.[0] ?? []);
    return [outcome, ...changes];
  };
  t.strictSame(await attempt({}), ['fenced', 'try', 'install']);
  t.strictSame(await attempt(BLOCKED), ['rules_harm', 'try', 'remove']);
  t.strictSame(await attempt({ isSharedWithGateway: true }), ['other_fence'], "another gateway's rules stay");
  t.strictSame(
    await attempt(BLOCKED, ({ kernel }) => {
      kernel.watchPorts = () => ({ isTaken: () => kernel.installed.length > 0, close() {} });
    }),
    ['fenced', 'try', 'install'],
    'a service mesh explains the failure',
  );
});

t.test('above observe, the rules are installed without a test', async (t) => {
  const { kernel, start } = setUp(t, {}, BLOCKED);
  const guard = await start({ needsRuleTest: true });
  t.strictSame([kernel.takeCalls(), guard.blockingError()], [['install: open', 'serve: open'], undefined]);
});

t.test('a missing kernel fallback is restored with a backoff, unless a second gateway has the pod', async (t) => {
  const { pod, kernel, start } = setUp(t, {}, { hasKernelFallback: false });
  kernel.limit = 'the kernel lacks a module';
  const guard = await start();
  const path = pod.paths[0] as MockPath;
  const installsAfter = async (ms: number) => {
    await pod.clock.pass(ms);
    await guard.updateRules();
    return kernel.installed.length;
  };
  t.strictSame([await installsAfter(29_000), await installsAfter(1_000)], [1, 2]);
  t.strictSame([await installsAfter(59_000), await installsAfter(1_000)], [2, 3]);
  path.hasKernelFallback = true;
  t.equal(await installsAfter(120_000), 3);
  Object.assign(path, { hasKernelFallback: false, isSharedWithGateway: true });
  t.equal(await installsAfter(0), 3);
  path.isSharedWithGateway = false;
  t.strictSame([await installsAfter(0), await installsAfter(30_000)], [4, 5], 'the backoff has been reset');
  t.equal(pod.lines.filter((line) => line === 'warn in some pods the kernel lacks a module').length, 1);
});

async function withRingPorts(t: Test, ports: number[]) {
  const scene = setUp(t);
  const listedPorts = () => ({ byRing: new Map([['blue', [...ports]]]), appPorts: [] });
  const guard = await scene.start({ listedPorts } as Partial<GuardEnv>);
  const ringPortsAfterUpdate = async () => {
    await guard.updateRules();
    return scene.kernel.installed.at(-1)?.fences[0]?.ringPorts;
  };
  return { ...scene, guard, ringPortsAfterUpdate };
}

t.test("the rules follow the ports of the ring's pods, and a failed change is retried later", async (t) => {
  const ports = [7950];
  const { pod, kernel, ringPortsAfterUpdate } = await withRingPorts(t, ports);
  t.strictSame([await ringPortsAfterUpdate(), kernel.installed.length], [[7950], 1]);
  t.equal(pod.lines.at(-1), 'info intercepting gossip to ports 7946, 7950');
  ports.push(7951);
  kernel.failure = { call: 'install', error: new StartError('nft', 'nft failed') };
  await rejects(t, ringPortsAfterUpdate(), { message: 'nft failed' });
  kernel.failure = undefined;
  t.strictSame(await ringPortsAfterUpdate(), [7950]);
  await pod.clock.pass(5_000);
  t.strictSame(await ringPortsAfterUpdate(), [7950, 7951]);
  matches(t, pod.lines, including('info intercepting gossip to ports 7946, 7950, 7951'));
  ports.push(7952);
  (pod.paths[0] as MockPath).isSharedWithGateway = true;
  t.strictSame(await ringPortsAfterUpdate(), [7950, 7951], "another gateway's rules stay");
});

t.test('a port stays intercepted after its last pod has gone, unless no member has used it', async (t) => {
  const ports = [7950, 7951, 7952];
  const { pod, guard, ringPortsAfterUpdate } = await withRingPorts(t, ports);
  ports.pop();
  t.strictSame(await ringPortsAfterUpdate(), [7950, 7951, 7952], 'the members are not known yet');
  pod.app.rows.push(row('b-2', 'alive', '10.0.0.2', { Port: 7950 }));
  for (const fence of guard.fences) pod.showAppTable(fence);
  ports.length = 0;
  t.strictSame(await ringPortsAfterUpdate(), [7950, 7952]);
});

t.test('removal waits for a change of the rules, and no change follows it', async (t) => {
  const ports: number[] = [];
  const { pod, kernel, guard } = await withRingPorts(t, ports);
  kernel.takeCalls();
  ports.push(7950);
  kernel.delay = new Promise((resolve) => pod.clock.after(1_000, resolve));
  await pod.finish(Promise.all([guard.updateRules(), guard.updateRules(), guard.removeRulesAndStop()]));
  ports.push(7951);
  await guard.updateRules();
  t.strictSame(kernel.takeCalls(), ['install: open', 'remove: open', 'stop serving: open', ...STOPPING]);
});

t.test("leftover rules are removed, but not a sidecar's or the node's", async (t) => {
  const { kernel } = setUp(t);
  t.equal(await removeGatewayRules(kernel), true);
  t.strictSame(kernel.takeCalls(), ['remove: no fence', 'close: no fence']);
  kernel.hasTable = false;
  t.equal(await removeGatewayRules(kernel), false);
  for (const code of ['other_fence', 'host_network']) {
    kernel.failure = { call: 'remove', error: new StartError(code, 'not ours') };
    t.equal(await removeGatewayRules(kernel), false, code);
  }
  kernel.failure = { call: 'remove', error: new StartError('nft', 'nft failed') };
  await rejects(t, removeGatewayRules(kernel), { code: 'nft' });
});

t.test('an app ran unfenced if it was running in a pod without rules', async (t) => {
  const ranUnfenced = async (foundRunning: boolean, hasRules: boolean) => {
    const { kernel, start } = setUp(t);
    kernel.watchPorts = () => ({ isTaken: () => (hasRules ? false : undefined), close() {} });
    return (await start({ foundRunning })).fences[0]?.env.ranUnfenced;
  };
  t.equal(await ranUnfenced(true, false), true, 'after a reboot');
  t.equal(await ranUnfenced(true, true), false, 'after a restart of the gateway');
  t.equal(await ranUnfenced(false, false), false, 'in a new pod');
});

/**
 * What Ringfence needs from the kernel that runs this test: the rules load, and a gateway and a sidecar protect a ring
 * of serf agents. test/long/kernels.test.ts runs this file on other kernels. Starting Node.js is slow there, so the
 * rings are small.
 */
import { spawnSync } from 'node:child_process';
import { cpSync } from 'node:fs';
import { release } from 'node:os';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { readConfigFile } from '../../src/commands/cli/config.ts';
import type { Status } from '../../src/control/api/status.ts';
import { interceptOptionsOf } from '../../src/modes/run/intercept-options.ts';
import { injectPod } from '../../src/modes/sidecar/inject.ts';
import type { SidecarOptions } from '../../src/modes/sidecar/target.ts';
import { renderRules } from '../../src/proxy/transparent/kernel/rules.ts';
import { copyDist, type Dist } from '../lab/dist.ts';
import { capabilitySet, type Fence, MARK_NEEDS_NET_ADMIN, startFence } from '../lab/fence.ts';
import { podManifest, startGateway } from '../lab/gateway.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { run } from '../lab/netns.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { hasLease, lists } from '../netns/hold-kit.ts';
import { sleep, until } from '../netns/transparent-kit.ts';
import { type Agent, assertRing, type Family, SERF_PORT, startAgent, startRing } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

/** Twice the time that serf takes to declare a silent member of a small ring dead. */
const OUTAGE_MS = 12_000;
/** How long to wait for a datagram that must not arrive. */
const SILENCE_MS = 500;

/** For each module that some node images lack, an nftables family and a rule that needs the module. */
const OPTIONAL_MODULES = {
  nft_fib_inet: ['inet', 'fib daddr type local'],
  nft_fib_ipv4: ['ip', 'fib daddr type local'],
  nft_fib_ipv6: ['ip6', 'fib daddr type local'],
  nft_socket: ['inet', 'socket transparent 1'],
  nft_tproxy: ['inet', 'meta l4proto tcp tproxy to :1'],
} as const;

function findMissingModules(): string[] {
  const missing = Object.entries(OPTIONAL_MODULES).filter(([, [family, rule]]) => {
    const table = `table ${family} probe { chain probe { type filter hook prerouting priority 0; ${rule}; }; }`;
    return spawnSync('unshare', ['--net', 'nft', table]).status !== 0;
  });
  return missing.map(([name]) => name);
}

const missingModules = skip ? [] : findMissingModules();
t.comment(`missing modules: ${missingModules.join(', ') || 'none'}`);

function fenceConfig(transparent: object = {}, more: object = {}): object {
  return { name: 'ring', cluster: 'ring', stage: 'enforce', admit: { cidrs: ['10.77.0.0/24'] }, transparent, ...more };
}

const POD_RULESETS: Readonly<Record<string, readonly object[]>> = {
  observe: [fenceConfig({}, { stage: 'observe' })],
  enforce: [fenceConfig()],
  'when-down-hold': [fenceConfig({ whenDown: 'hold' })],
  'when-down-open': [fenceConfig({ whenDown: 'open' })],
  'when-down-closed': [fenceConfig({ whenDown: 'closed' })],
  'kernel-path': [fenceConfig({ kernelPath: true })],
  'two-fences': [
    fenceConfig({ peerPorts: [7950] }),
    fenceConfig({ port: 8301, proxyPort: 18301 }, { name: 'other', cluster: 'other' }),
  ],
};
const HOST_RULESET = [fenceConfig({ host: { user: 1000 } })];
const HOST_MODULES = ['nft_fib_inet', 'nft_socket'];

function setUp(t: Test, name: string): Lab {
  const lab = createLab({ name });
  t.teardown(() => lab.close());
  return lab;
}

/** The build, with a copy of Node.js that has the file capabilities of the Dockerfile. */
function copyImage(t: Test): Dist {
  const dist = copyDist();
  t.teardown(dist.remove);
  const node = join(dist.root, 'node');
  cpSync(process.execPath, node);
  run('setcap', ['cap_net_raw,cap_net_admin,cap_sys_admin+p', node]);
  return { ...dist, node };
}

/** The capabilities of the two containers that `ringfence inject` adds to a pod. */
function injectedCapabilities(options: Omit<SidecarOptions, 'image'> = {}) {
  const settings = { cluster: 'ring', 'admit-cidrs': '10.77.0.0/24' };
  const injection = injectPod(podManifest('member', 'ring', 'node'), { image: 'ringfence', ...options }, { settings });
  if (injection.kind !== 'patched') throw new Error(`no sidecar was injected: ${JSON.stringify(injection)}`);
  type Container = { securityContext: { capabilities: { add: string[] } } };
  const [rules, fence] = (injection.pod as { spec: { initContainers: [Container, Container] } }).spec.initContainers;
  return { rules: rules.securityContext.capabilities.add, fence: fence.securityContext.capabilities.add };
}

/** Runs `ringfence intercept` as the injected init container does. */
function intercept(lab: Lab, host: Host, dist: Dist, fences: readonly object[]) {
  const file = lab.file(`${host.name}.yaml`, JSON.stringify({ fences }));
  const limits = ['--no-new-privs', `--bounding-set=${capabilitySet(injectedCapabilities().rules)}`];
  return host.run('setpriv', [...limits, dist.node, dist.entry, 'intercept', '-c', file]);
}

/** Runs the script that `ringfence intercept --print` prints, in a new network namespace. */
async function assertLoads(t: Test, lab: Lab, name: string, fences: readonly object[]): Promise<void> {
  const config = readConfigFile(lab.file(`${name}.yaml`, JSON.stringify({ fences })));
  const options = await interceptOptionsOf(config, (fence) => fence.stage ?? 'observe');
  const script = lab.file(`${name}.sh`, `${renderRules(options)}\nnft list tables`);
  matches(t, run('unshare', ['--net', 'sh', '-e', script]), /^table inet ringfence/m, `${name} loads`);
}

async function assertRefused(t: Test, lab: Lab, fences: readonly object[], modules: readonly string[]): Promise<void> {
  const dist = copyDist();
  t.teardown(dist.remove);
  const host = lab.addHost('refused');
  const state = () => host.exec('sh', ['-ec', 'nft list ruleset; for v in -4 -6; do ip $v rule; done']);
  const before = state();
  const { ok, output } = await intercept(lab, host, dist, fences);
  t.equal(ok, false, 'intercept fails');
  const named = /the kernel lacks the modules? ([\w, ]+):/.exec(output)?.[1]?.split(', ');
  t.strictSame(named?.sort(), modules, 'the error names the missing modules', { output });
  t.equal(state(), before, 'no nftables rule or routing rule stays');
  lacks(t, host.exec('ip', ['route', 'show', 'table', 'all']), /^local default/m, 'no route stays');
}

let pings = 0;

/** Sends a memberlist ping for an unknown node, which serf logs, and returns whether it arrived. */
async function pingArrives(from: Agent, to: Agent): Promise<boolean> {
  const node = `ping-${String(++pings).padStart(5, '0')}`;
  const ping = `\\x00\\x82\\xa5SeqNo\\x01\\xa4Node\\xaa${node}`;
  // The kernel may refuse to send it.
  await from.host.run('bash', ['-c', `printf '${ping}' >/dev/udp/${to.address}/${SERF_PORT}`]);
  await sleep(SILENCE_MS);
  return to
    .process()
    .lines()
    .some((line) => line.includes(node));
}

/** Datagrams and streams in both directions. Each function tries once, and returns whether the gossip passed. */
function attemptsBetween(one: Agent, other: Agent): [name: string, attempt: () => Promise<boolean>][] {
  return [
    ['inbound UDP', () => pingArrives(other, one)],
    ['outbound UDP', () => pingArrives(one, other)],
    ['inbound TCP', async () => (await other.join(one)).ok],
    ['outbound TCP', async () => (await one.join(other)).ok],
  ];
}

async function assertPasses(t: Test, member: Agent, other: Agent): Promise<void> {
  for (const [name, attempt] of attemptsBetween(member, other)) {
    await t.resolves(until(name, attempt), `${name} passes between ${member.name} and ${other.name}`);
  }
}

/** The process that runs the first member's fence. */
type FenceProcess = Pick<Fence, 'metrics' | 'kill9' | 'start'>;

async function countRejections(fence: FenceProcess): Promise<number> {
  const samples = (await fence.metrics()).filter(({ name }) => name === 'ringfence_rejected_total');
  return samples.reduce((sum, { value }) => sum + value, 0);
}

/** Starts a ring on `hosts`, which have their fences, and a foreign member beside it. */
async function assertProtects(t: Test, lab: Lab, hosts: readonly Host[], family: Family, fence: FenceProcess) {
  const ring = await startRing(lab, hosts, family);
  const [member, peer] = ring as [Agent, Agent];
  const foreign = await startAgent(lab, lab.addHost('foreign'), family);

  const assertIntact = async (t: Test) => {
    await assertPasses(t, member, peer);
    await assertRing(t, ring, 'the ring is whole');
    await assertRing(t, [foreign], 'the foreign member is alone');
    for (const agent of ring) {
      lacks(t, agent.process().lines().join('\n'), 'EventMemberFailed', `${agent.name} has declared no member dead`);
    }
  };
  const assertFenced = async (t: Test) => {
    for (const [name, attempt] of attemptsBetween(member, foreign)) {
      const before = await countRejections(fence);
      let hasPassed = false;
      // While a busy machine stalls the fence, the kernel fallback drops the attempt and nothing counts it.
      await until(`foreign ${name} is counted`, async () => {
        hasPassed = await attempt();
        return hasPassed || (await countRejections(fence)) > before;
      });
      t.equal(hasPassed, false, `foreign ${name} is rejected and counted`);
    }
    await assertIntact(t);
  };

  await t.test('while the fence runs', assertFenced);

  await t.test('while the fence is killed', async (t) => {
    await until('the kernel fallback knows the members', () => {
      return lists(member.host, 'members', peer.address) && lists(peer.host, 'members', member.address);
    });
    await fence.kill9();
    await until('the kernel fallback has taken over', () => !hasLease(member.host));
    // These run together, because each dropped join waits for its timeout.
    const attempts = attemptsBetween(member, foreign).map(async ([name, attempt]) => {
      t.equal(await attempt(), false, `foreign ${name} is dropped`);
    });
    await Promise.all([...attempts, sleep(OUTAGE_MS)]);
    await assertIntact(t);
  });

  await t.test('after the fence has restarted', async (t) => {
    await fence.start();
    await until('the fence has taken over', () => hasLease(member.host));
    await assertFenced(t);
  });

  await t.test('control: without the rules, the foreign member gets in', async (t) => {
    await fence.kill9();
    member.host.exec('nft', ['flush', 'ruleset']);
    await assertPasses(t, member, foreign);
    t.equal((await member.members())[foreign.name], 'alive');
  });
}

async function testPodRulesets(t: Test): Promise<void> {
  const lab = setUp(t, 'pod-rules');
  for (const [name, fences] of Object.entries(POD_RULESETS)) await assertLoads(t, lab, name, fences);
}

async function testHostRuleset(t: Test): Promise<void> {
  const lab = setUp(t, 'host-rules');
  const missing = HOST_MODULES.filter((name) => missingModules.includes(name));
  if (missing.length === 0) await assertLoads(t, lab, 'host', HOST_RULESET);
  else await assertRefused(t, lab, HOST_RULESET, missing);
}

async function testGateway(t: Test): Promise<void> {
  const lab = setUp(t, 'gateway');
  const hosts = [lab.addHost('one'), lab.addHost('two')];
  const gateway = await startGateway(lab.addHost('node'), copyImage(t), { stage: 'enforce' });
  const allFenced = () =>
    until('all pods are fenced', async () => {
      const status = (await gateway.get('/api/v1/status')) as Status;
      return status.gateway?.rings[0]?.pods.fenced === hosts.length;
    });
  await gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'ring' })));
  await allFenced();
  await assertProtects(t, lab, hosts, 'ipv4', {
    metrics: gateway.metrics,
    kill9: () => gateway.process().kill('SIGKILL'),
    async start() {
      gateway.start();
      await gateway.process().waitFor(/admin API on/);
      await allFenced();
    },
  });
}

async function testSidecar(t: Test): Promise<void> {
  const lab = setUp(t, 'sidecar');
  const image = copyImage(t);
  const first = lab.addHost('one');
  const second = lab.addHost('two');
  const hosts = [first, second];
  const fences = [fenceConfig({}, { admit: { cidrs: hosts.map(({ ipv6 }) => `${ipv6}/128`) } })];
  for (const host of hosts) matches(t, await intercept(lab, host, image, fences), { ok: true }, 'the rules load');

  let capabilities = injectedCapabilities().fence;
  t.strictSame(capabilities, ['NET_RAW'], 'the default capabilities');
  if (MARK_NEEDS_NET_ADMIN) {
    const refused = await startFence(first, image, { fences }, { intercept: false, capabilities, until: 'spawned' });
    t.not(await refused.process().exited(), 0, `on Linux ${release()}, the fence does not start with them`);
    matches(t, refused.lines().join('\n'), containing('needs CAP_NET_ADMIN before Linux 5.17'), 'and says why');
    capabilities = injectedCapabilities({ netAdmin: true }).fence;
  }
  const start = (host: Host) => startFence(host, image, { fences }, { intercept: false, capabilities });
  const fence = await start(first);
  await start(second);
  await assertProtects(t, lab, hosts, 'ipv6', fence);
}

t.jobs = 2;

if (missingModules.includes('nft_tproxy')) {
  t.test('without nft_tproxy, no rules are installed', async (t) => {
    await assertRefused(t, setUp(t, 'no-tproxy'), [fenceConfig()], ['nft_tproxy']);
  });
} else {
  t.test('every ruleset for pods loads', { skip }, testPodRulesets);
  t.test('the ruleset for hosts loads, or the error names the missing modules', { skip }, testHostRuleset);
  t.test('a gateway protects a ring over IPv4', { skip }, testGateway);
  t.test('a sidecar protects a ring over IPv6', { skip }, testSidecar);
}

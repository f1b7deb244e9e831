/** Real dskit members beside pods that never open their gossip port, behind sidecars and behind a gateway without a leader. */
import { join } from 'node:path';
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { onlyAlerts, testRules } from '../deploy/promtool.ts';
import { GOSSIP_PORT, type Role } from '../lab/chart-shapes.ts';
import { copyDist } from '../lab/dist.ts';
import { startDns } from '../lab/dns.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { startGateway } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host } from '../lab/lab.ts';
import type { LabProcess } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { buildDskitPod } from './build.ts';
import { eventually } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go', 'promtool']);
const BOUND_MS = 180_000;
const SERVICE = 'gossip.test.';
const TOKEN = 'the-token-of-this-test-ring';
const QUICK = { memory: { window: '12s' }, limits: { settle: '2s', probeInterval: '1s', mergeWarmUp: '1s' } };
/** Members dial every address of the Service again and again, also those of idle pods. */
const FLAGS = '-memberlist.pullpush-interval=2s -memberlist.rejoin-interval=2s -ingester.final-sleep=0s';
t.jobs = 3;

type Api = Pick<Fence, 'get'>;

async function startApp(host: Host, role: Role, seed = SERVICE): Promise<LabProcess> {
  const env = { ...process.env, ROLE: role, INGESTER_FLAGS: FLAGS };
  const app = host.spawn(await buildDskitPod(), [`${host.name}-0a1b2c3d`, host.name, host.ipv4, seed], { env });
  await eventually(`${host.name} runs`, BOUND_MS, () => membersAt(host).then(() => undefined, String));
  return app;
}

async function membersAt(host: Host): Promise<string[]> {
  const { alive } = JSON.parse(await fetchIn(host, 'http://127.0.0.1:3200/')) as { alive: string[] };
  return alive.map((name) => name.replace(/-0a1b2c3d$/, ''));
}

const statusOf = async (api: Api) => (await api.get('/api/v1/status')) as Status;
const verdictOf = async (api: Api) => ((await api.get('/api/v1/overview')) as Overview).verdict;
const metricsAt = (host: Host) => fetchIn(host, 'http://127.0.0.1:9746/metrics');

function until<Value>(read: () => Promise<Value>, wanted: Value): Promise<void> {
  const text = JSON.stringify(wanted);
  return eventually(text, BOUND_MS, async () => {
    const found = JSON.stringify(await read());
    return found === text ? undefined : found;
  });
}

function untilStage(apis: readonly Api[], stage: string): Promise<void> {
  const fences = async () => (await Promise.all(apis.map(statusOf))).flatMap((status) => status.fences);
  return until(async () => [...new Set((await fences()).map((fence) => fence.stage))], [stage]);
}

const untilVerdict = (api: Api, code: string) => until(async () => (await verdictOf(api)).code, code);
const untilIdle = (api: Api) => until(async () => (await statusOf(api)).fences[0]?.app.idle, true);

/** The pods are named by their roles, and the Service lists them all. */
async function ringOf(t: Test, name: string, roles: Readonly<Record<string, Role>>) {
  const lab = createLab({ name });
  const dist = copyDist();
  const dns = await startDns(lab);
  t.teardown(async () => {
    dns.close();
    await lab.close();
    dist.remove();
  });
  const hosts = Object.keys(roles).map((pod) => lab.addHost(pod));
  dns.set(
    SERVICE.slice(0, -1),
    hosts.map(({ ipv4 }) => ipv4),
  );
  for (const host of hosts) dns.use(host);
  const startApps = async () => {
    const apps = [];
    for (const host of hosts) apps.push(await startApp(host, roles[host.name] as Role));
    return apps;
  };
  const sidecar = (host: Host, stage?: string) =>
    startFence(host, dist, {
      admin: { address: '0.0.0.0:9746', writeToken: TOKEN },
      stateFile: join(dist.root, 'state', `${host.name}.json`),
      fences: [{ name: 'ring', cluster: 'red', stage, transparent: {}, admit: { dns: [SERVICE] }, ...QUICK }],
    });
  hosts[0]?.exec('install', ['-d', '-m', '777', join(dist.root, 'state')]);
  return { lab, dist, hosts, startApps, sidecar };
}

t.test('sidecars at auto', { skip }, async (t) => {
  const roles = { ingester: 'ingester', querier: 'client', frontend: 'idle', scheduler: 'idle' } as const;
  const { hosts, startApps, sidecar } = await ringOf(t, 'idle-auto', roles);
  const fences = await Promise.all(hosts.map((host) => sidecar(host, 'auto')));
  const [ingester, , frontend, scheduler] = fences as [Fence, Fence, Fence, Fence];
  const [ingesterHost, , frontendHost] = hosts as [Host, Host, Host, Host];
  const apps = await startApps();

  await untilStage(fences, 'enforce');
  await untilVerdict(ingester, 'isolated');
  await t.test('no alert is pending', async (t) => testRules(t, [onlyAlerts(await Promise.all(hosts.map(metricsAt)))]));
  t.equal((await statusOf(frontend)).fences[0]?.ring?.members.alive, 0, 'the joins that nobody answered are not read');
  const { output } = await frontend.run('status');
  matches(t, output, /are idle.*Nothing listens on their gossip port 7946.*red: enforce; fence ring, ready, idle/s);
  matches(t, (await ingester.run('status', '--fleet', '--verbose')).output, /:7946 +idle +- +enforce/);

  await fetchIn(frontendHost, 'http://127.0.0.1:3200/gossip', { method: 'POST' });
  await until(() => membersAt(ingesterHost), ['frontend', 'ingester', 'querier']);
  await untilVerdict(frontend, 'isolated');
  t.equal((await statusOf(frontend)).fences[0]?.stage, 'enforce', "it has joined at the ring's stage");

  await scheduler.kill9();
  await untilVerdict(ingester, 'members_missing');
  matches(t, (await verdictOf(ingester)).text, RegExp(hosts[3]?.ipv4 ?? ''), 'without its fence a pod is not idle');
  await scheduler.start();
  await untilVerdict(ingester, 'isolated');

  await apps[2]?.kill('SIGKILL');
  await frontend.stop();
  await frontend.start();
  await untilVerdict(ingester, 'members_missing');
  await t.test('a member that has stopped is reported, also after a restart of its fence', async (t) => {
    t.equal((await statusOf(frontend)).fences[0]?.app.idle, undefined);
    const pages = await Promise.all(hosts.slice(0, 3).map(metricsAt));
    testRules(t, [onlyAlerts(pages, ['RingfenceFenceWithoutApp', 'RingfenceIsolationUnproven'])]);
  });
});

t.test(
  "sidecars that are moved by hand, and an idle pod's address that goes to a foreign ring",
  { skip },
  async (t) => {
    const roles = { ingester: 'ingester', querier: 'client', frontend: 'idle' } as const;
    const { lab, hosts, startApps, sidecar } = await ringOf(t, 'idle-heir', roles);
    const fences = await Promise.all(hosts.map((host) => sidecar(host)));
    const [ingester, querier, frontend] = fences as [Fence, Fence, Fence];
    const [ingesterHost, , frontendHost] = hosts as [Host, Host, Host];
    const apps = await startApps();
    await untilIdle(frontend);

    // The idle pod's fence is not asked.
    for (const fence of [ingester, querier]) await until(async () => (await fence.run('stage', 'accept')).ok, true);
    await untilStage(fences, 'accept');
    const fleet = async (stage: string) => (await ingester.run('stage', stage, '--fleet', '--token', TOKEN)).ok;
    await until(() => fleet('label'), true);
    t.equal((await statusOf(frontend)).fences[0]?.stage, 'label', '--fleet takes the idle fence along');
    await until(() => fleet('accept'), true);
    await untilVerdict(ingester, 'isolated');

    // DNS goes on listing the address, so the members keep dialling it.
    await Promise.all([apps[2]?.kill('SIGKILL'), frontend.kill9()]);
    await frontendHost.remove();
    const heir = lab.addHost('heir', { ipv4: frontendHost.ipv4 });
    await startApp(heir, 'ingester', heir.ipv4);
    const rejected = () => ingester.metric('rejected_total', { reason: 'peer_changed' });
    const before = await rejected();
    await until(async () => (await rejected()) >= before + 2 || (await membersAt(heir)).length > 1, true);
    t.strictSame(await membersAt(heir), ['heir']);
    t.strictSame(await membersAt(ingesterHost), ['ingester', 'querier']);
  },
);

t.test('a gateway without a leader', { skip }, async (t) => {
  const roles = { ingester: 'ingester', querier: 'client', frontend: 'idle' } as const;
  const { lab, dist, hosts, startApps } = await ringOf(t, 'idle-gateway', roles);
  const silent = lab.addHost('silent');
  await startApps();
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'auto', ...QUICK });
  const pod = (host: Host, release = 'red') => ({ host, name: host.name, release, isReady: true });
  await gateway.setPods([...hosts.map((host) => pod(host)), pod(silent, 'blue')]);
  const rings = async () => {
    const { rings } = (await gateway.get('/api/v1/overview')) as Overview;
    return rings.map(({ id, verdict, ladder, problems }) => [id, verdict.code, ladder.stage, problems]).sort();
  };
  await until(rings, [
    ['blue.default', 'idle', 'observe', []],
    ['red.default', 'isolated', 'enforce', []],
  ]);
  const stageOfFrontend = async () => (await statusOf(gateway)).fences.find(({ name }) => /frontend/.test(name))?.stage;
  await until(stageOfFrontend, 'enforce');
  const { pods = [] } = (await statusOf(gateway)).gateway ?? {};
  t.strictSame(
    pods.flatMap(({ name, state, idle }) => (idle === undefined ? [] : `${name} ${state}: ${idle}`)).sort(),
    ['frontend', 'silent'].map((name) => `default/${name} fenced: nothing listens on port ${GOSSIP_PORT}`),
  );
});

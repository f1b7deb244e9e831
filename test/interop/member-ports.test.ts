/** Real members that gossip on different ports. The scenarios mostly wait, so they run concurrently. */
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist, type Dist } from '../lab/dist.ts';
import { startDns } from '../lab/dns.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { type LabPod, startGateway } from '../lab/gateway.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';
import { buildMember } from './build.ts';
import { type Peer, startPeer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go']);
t.jobs = 3;

function setUp(t: Test, name: string): { readonly lab: Lab; readonly dist: Dist } {
  const lab = createLab({ name });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  return { lab, dist };
}

async function startApp(lab: Lab, host: Host, port: number): Promise<Peer> {
  return startPeer(
    lab,
    host,
    await buildMember('v0.6.0'),
    ['-bind', host.ipv4, '-port', `${port}`],
    `${host.ipv4}:${port}`,
  );
}

function podOn(host: Host, port: number, node = 'node'): LabPod {
  return { host, name: host.name, release: 'red', node, annotations: { 'ringfence.dev/port': `${port}` } };
}

async function waitForVerdict(fence: Pick<Fence, 'get'>, code: string): Promise<string> {
  const verdict = async () => ((await fence.get('/api/v1/overview')) as Overview).verdict;
  await until(`the verdict ${code}`, async () => (await verdict()).code === code);
  return (await verdict()).text;
}

t.test('a split between two ports is detected and repaired', { skip }, async (t) => {
  const { lab, dist } = setUp(t, 'ports-split');
  const [a, b, c, node] = [lab.addHost('a'), lab.addHost('b'), lab.addHost('c'), lab.addHost('node')];
  const gateway = await startGateway(node, dist, { stage: 'enforce' });
  await gateway.setPods([podOn(a, 7946), podOn(b, 7946), podOn(c, 7947)]);
  await until('three fences', async () => ((await gateway.get('/api/v1/status')) as Status).fences.length === 3);
  const apps = await Promise.all([startApp(lab, a, 7946), startApp(lab, b, 7946), startApp(lab, c, 7947)]);
  await apps[1].command(`join ${a.ipv4}:7946`);
  await waitForVerdict(gateway, 'split');
  const { output } = await node.run(dist.node, [dist.entry, 'rejoin', '--ring', 'red.default']);
  matches(t, output, /joined/);
  for (const app of apps) await until('the ring is whole', async () => (await app.members()).length === 3);
});

t.test('a pod on another port that has no fence is reported as cut off', { skip }, async (t) => {
  const { lab, dist } = setUp(t, 'ports-cut');
  const [a, b] = [lab.addHost('a'), lab.addHost('b')];
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'enforce' });
  await gateway.setPods([podOn(a, 7946), podOn(b, 7947, 'elsewhere')]);
  await gateway.process().waitFor(/guards default\/a/);
  const [, unfenced] = await Promise.all([startApp(lab, a, 7946), startApp(lab, b, 7947)]);
  await unfenced.command(`join ${a.ipv4}:7946`);
  matches(t, await waitForVerdict(gateway, 'cut_off'), /between b \(.* without a working fence/);
});

t.test('a fence that does not intercept the port in an SRV record', { skip }, async (t) => {
  const { lab, dist } = setUp(t, 'ports-srv');
  const [a, b] = [lab.addHost('a'), lab.addHost('b')];
  const dns = await startDns(lab);
  t.teardown(dns.close);
  const endpoints = [
    { address: a.ipv4, port: 7946 },
    { address: b.ipv4, port: 7947 },
  ];
  dns.setService('_gossip._tcp.ring.test', endpoints);
  const sidecar = (host: Host, settings: object): Promise<Fence> => {
    dns.use(host);
    const admit = { dns: ['dnssrv+_gossip._tcp.ring.test.'] };
    const fence = { name: 'ring', cluster: 'red', admit, limits: { probeInterval: '1s' }, ...settings };
    return startFence(host, dist, { admin: { address: '0.0.0.0:9746' }, fences: [fence] });
  };
  const [sender, receiver] = await Promise.all([
    sidecar(a, { transparent: { port: 7946 } }),
    sidecar(b, { stage: 'enforce', transparent: { port: 7947, peerPorts: [7946] } }),
  ]);
  const app = await startApp(lab, a, 7946);
  await until("the ring's stage is learned without any frame", async () => {
    const { fences } = (await sender.get('/api/v1/status')) as Status;
    return fences[0]?.stage === 'enforce';
  });
  await sender.process().waitFor(new RegExp(`PORT NOT FENCED: .* ${b.ipv4}:7947 .*peerPorts: \\[7947\\]`));

  await (await startApp(lab, b, 7947)).command(`join ${a.ipv4}:7946`);
  await app.command(`join ${b.ipv4}:7947`);
  for (const fence of [sender, receiver])
    matches(t, await waitForVerdict(fence, 'peer_port_not_fenced'), /^Connections from a to b .*Add port 7947 /);
});

/** Real members with blocked ports, and with several or wrong addresses. The scenes mostly wait, so they run in parallel. */
import t, { type Test } from 'tap';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { rowOf } from '../../src/report/findings/finding.ts';
import type { Fence } from '../lab/fence.ts';
import { startGateway } from '../lab/gateway.ts';
import type { Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { buildDskitPod } from './build.ts';
import { BOUND_MS, HEALTHY, headline, stand } from './health-kit.ts';
import { eventually } from './peers.ts';
import { allAlive, startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'go']);
t.jobs = 6;

function block(host: Host, match: string): () => void {
  const chain = `chain in { type filter hook prerouting priority -400; iif != lo ${match} drop; }`;
  host.exec('nft', [`table ip firewall { ${chain}; }`]);
  return () => void host.exec('nft', ['delete table ip firewall']);
}

/** The codes of the problems and warnings that could be the headline. */
async function headlineCodes(fence: Pick<Fence, 'get'>): Promise<readonly string[]> {
  const { rings } = (await fence.get('/api/v1/overview')) as Overview;
  const all = rings.flatMap(({ findings = [] }) => findings);
  return all.filter((one) => one.level !== 'note' && rowOf(one).verdict !== undefined).map(({ code }) => code);
}

/** Three dskit pods behind a gateway. */
async function dskitRing(t: Test, name: string, stage: string) {
  const program = await buildDskitPod();
  const { lab, dist, hosts } = stand(t, name, 3);
  const gateway = await startGateway(lab.addHost('node'), dist, { stage });
  await gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'red', isReady: true })));
  const start = (host: Host, { instance = host.name, flags = '' } = {}) => {
    const env = { ...process.env, INGESTER_FLAGS: `-ingester.final-sleep=0s -ingester.heartbeat-period=2s ${flags}` };
    return host.spawn(program, [`${host.name}-0a1b2c3d`, instance, host.ipv4, hosts[0].ipv4], { env });
  };
  await start(hosts[0]).waitFor(/./);
  return { gateway, hosts, start };
}

t.test("a policy drops everything that comes to one dskit member's port", { skip }, async (t) => {
  const { gateway, hosts, start } = await dskitRing(t, 'one-way', 'enforce');
  // The finding takes 30 s, and dskit declares a member dead after about as long. Such a ring often stays split, with
  // or without fences, unless its members rejoin.
  for (const host of hosts.slice(1)) start(host, { flags: '-memberlist.rejoin-interval=20s' });
  await headline(t, gateway, HEALTHY);
  const unblock = block(hosts[2], 'tcp dport 7946');
  const said = await headline(t, gateway, 'member_unreachable');
  matches(
    t,
    said,
    RegExp(`^A member .* TCP connections from pod-[01].* to pod-2-0a1b2c3d \\(${hosts[2].ipv4}:7946\\)`),
  );
  unblock();
  await headline(t, gateway, HEALTHY);
});

t.test('a firewall drops TCP to one serf agent, whose peers have admit.cidrs alone', { skip }, async (t) => {
  const { lab, hosts, sidecar } = stand(t, 'no-tcp', 2);
  const [a, b] = hosts;
  const [fence] = (await Promise.all(hosts.map((host) => sidecar(host, 7946)))) as [Fence];
  const unblock = block(b, 'tcp dport 7946');
  const ring = [await startAgent(lab, a, 'ipv4', { profile: 'local' })];
  ring.push(await startAgent(lab, b, 'ipv4', { profile: 'local', retry_join: [a.ipv4] }));
  matches(t, await headline(t, fence, 'member_unreachable'), /from pod-0 to pod-1 .* since 20\d\d-.* UTC.*firewalls/);
  matches(t, fence.lines().join('\n'), RegExp(`cannot connect to ${b.ipv4}:7946 for the app: no connection within`));
  await Promise.all(ring.map((agent) => agent.waitForMembers(allAlive(ring))));
  unblock();
  await headline(t, fence, HEALTHY);
});

t.test('an ingester registers 127.0.0.1', { skip }, async (t) => {
  const { gateway, hosts, start } = await dskitRing(t, 'loopback', 'observe');
  start(hosts[1]);
  const wrong = start(hosts[2], { flags: '-ingester.lifecycler.addr=127.0.0.1' });
  matches(t, await headline(t, gateway, 'wrong_instance_address'), /cannot reach pod-2 \(127\.0\.0\.1:9095\)/);
  t.strictSame(await headlineCodes(gateway), ['wrong_instance_address']);
  await wrong.kill('SIGTERM');
  start(hosts[2]);
  await headline(t, gateway, HEALTHY);
});

t.test('two ingesters have the same instance ID', { skip }, async (t) => {
  const { gateway, hosts, start } = await dskitRing(t, 'same-id', 'observe');
  for (const host of hosts.slice(1)) start(host, { instance: 'ingester' });
  const addresses = `${hosts[1].ipv4}:9095 and ${hosts[2].ipv4}:9095`;
  matches(t, await headline(t, gateway, 'duplicate_instance_id'), RegExp(`${addresses} keep overwriting ingester `));
});

t.test('hosts advertise the address of docker0, which each of them has', { skip }, async (t) => {
  const { lab, hosts, sidecar } = stand(t, 'docker0', 2);
  for (const host of hosts) host.exec('ip', ['address', 'add', '172.17.0.1/32', 'dev', 'lo']);
  const fences = await Promise.all(hosts.map((host) => sidecar(host, 7946)));
  await startAgent(lab, hosts[0], 'ipv4', { advertise: '172.17.0.1' });
  await startAgent(lab, hosts[1], 'ipv4', { advertise: '172.17.0.1', retry_join: [hosts[0].ipv4] });
  for (const fence of fences) {
    // The two member tables of the join are read one after the other.
    await eventually('both members are named', BOUND_MS, async () => {
      const said = await headline(t, fence, 'wrong_address');
      return said.includes('pod-0 (172.17.0.1) and pod-1 (172.17.0.1)') ? undefined : said;
    });
    t.strictSame(await headlineCodes(fence), ['wrong_address']);
  }
});

t.test("pods advertise their nodes' addresses", { skip }, async (t) => {
  const { lab, dist, hosts } = stand(t, 'host-port', 2);
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'observe' });
  await gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'red' })));
  const ring = [];
  for (const host of hosts) {
    const node = lab.addHost(`node-of-${host.name}`);
    node.exec('sh', ['-c', 'echo 1 > /proc/sys/net/ipv4/ip_forward']);
    const forward = `meta l4proto { tcp, udp } th dport 7946 dnat to ${host.ipv4}`;
    const chains = [
      `chain in { type nat hook prerouting priority -100; ${forward}; }`,
      'chain out { type nat hook postrouting priority 100; ct status dnat masquerade; }',
    ];
    node.exec('nft', [`table ip nat { ${chains.join('; ')}; }`]);
    ring.push(await startAgent(lab, host, 'ipv4', { advertise: node.ipv4, retry_join: [hosts[0].ipv4] }));
  }
  await headline(t, gateway, 'members_behind_nat');
  // After this time the listed addresses have answered for long enough to be called a split.
  await new Promise((resolve) => setTimeout(resolve, 45_000));
  t.strictSame(await headlineCodes(gateway), ['members_behind_nat']);
  matches(t, await headline(t, gateway, 'members_behind_nat'), /pod-0 \(.* and pod-1 \(.*other pods on the node/);
  for (const agent of ring) await agent.waitForMembers(allAlive(ring));
});

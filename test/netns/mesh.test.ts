/** A mesh counts by whether it takes the gossip port, whenever it comes, and gossip goes on beside it. */
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { joinMesh, leaveMesh, SPARING_GOSSIP, startProxy } from './mesh-kit.ts';
import { config, type Member, pair, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'iptables-legacy']);

const TAKEN = /intercepts connections on gossip port 7946: exclude the port from the mesh/;

async function setUp(t: Test, settings: object) {
  const lab = createLab({ name: 'mesh' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const gateway = await startGateway(lab.addHost('node'), dist, settings);
  const status = async () => (await gateway.get('/api/v1/status')) as Status;
  const stateOf = async ({ name }: Host) =>
    (await status()).gateway?.pods.find((one) => one.name === `default/${name}`);
  return {
    lab,
    gateway,
    stageOf: async ({ name }: Host) => (await status()).fences.find((one) => one.name === `default/${name}`)?.stage,
    setPods: (...hosts: Host[]) => gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'ring' }))),
    taken: (host: Host) => until(`${host.name} is taken`, async () => TAKEN.test((await stateOf(host))?.why ?? '')),
    fenced: (host: Host) => until(`${host.name} is fenced`, async () => (await stateOf(host))?.state === 'fenced'),
  };
}

async function assertStreams(t: Test, one: Member, other: Member): Promise<void> {
  for (const [from, to] of [
    [one, other],
    [other, one],
  ] as const) {
    const { md5, answer } = await from.tcp(to.host.ipv4, 100, { timeout: '20000' });
    t.equal(answer, md5, `${from.host.name} reaches ${to.host.name}`);
  }
}

const LEGACY_RULE = '-t nat -A OUTPUT -p tcp ! -o lo -j REDIRECT --to-ports 15001';
const TPROXY_RULE = 'type filter hook prerouting priority mangle; tcp dport 7946 tproxy to :15006';
const MESHES: Readonly<Record<string, (host: Host) => unknown>> = {
  inbound: (host) => joinMesh(host, { outbound: SPARING_GOSSIP }),
  outbound: (host) => joinMesh(host, { inbound: SPARING_GOSSIP }),
  'ipv6-in': (host) => joinMesh(host, { inbound: 'meta nfproto ipv6', outbound: SPARING_GOSSIP }),
  'ipv6-out': (host) => joinMesh(host, { inbound: SPARING_GOSSIP, outbound: 'meta nfproto ipv6' }),
  legacy: (host) => host.exec('iptables-legacy', LEGACY_RULE.split(' ')),
  async tproxy(host) {
    const listen = 'socket(S, 2, 1, 0); setsockopt(S, 0, 19, 1); bind(S, pack("Snx12", 2, 15006)); listen(S, 1)';
    await host.spawn('perl', ['-le', `${listen}; $| = 1; print "up"; sleep 600`]).waitFor(/^up$/);
    host.exec('nft', [`table ip mesh { chain inbound { ${TPROXY_RULE}; }; }`]);
  },
};

t.test('meshes that were there first are judged before any gossip', { skip }, async (t) => {
  const { lab, gateway, setPods, taken, fenced } = await setUp(t, { stage: 'observe' });
  const hosts = Object.keys(MESHES).map((name) => lab.addHost(name));
  for (const host of hosts) await MESHES[host.name]?.(host);
  const [spared, peer] = await Promise.all([startMember(lab.addHost('spared')), startMember(lab.addHost('peer'))]);
  joinMesh(spared.host, { inbound: SPARING_GOSSIP, outbound: SPARING_GOSSIP });
  await setPods(...hosts, spared.host);
  for (const host of hosts) await taken(host);
  await fenced(spared.host);
  await assertStreams(t, spared, peer);
  t.equal(await gateway.isReady(), true, 'an update does not wait for these pods');
  lacks(t, gateway.process().lines().join('\n'), /cannot fence default\/spared/);

  await gateway.process().kill('SIGKILL');
  gateway.start();
  for (const { name } of hosts) await gateway.process().waitFor(new RegExp(`cannot fence default/${name}:`));
  lacks(t, gateway.process().lines().join('\n'), /guards default\/(?!spared)/, 'the next gateway opens no fence there');

  await fenced(spared.host);
  const annotations = { 'ringfence.dev/fence': 'off' };
  await gateway.setPods(
    [...hosts, spared.host].map((host) => ({ host, name: host.name, release: 'ring', annotations })),
  );
  const routes = (host: Host) => host.exec('ip', ['route', 'show', 'table', 'all']);
  await until('our routes are gone', () => ![...hosts, spared.host].some((host) => /proto 146/.test(routes(host))));
  for (const host of hosts) lacks(t, host.exec('nft', ['list', 'tables']), /ringfence/);
  matches(t, routes(spared.host), /local default dev lo table 100/, "the mesh's route stays");
});

t.test('a mesh comes to a pod at enforce, and leaves again', { skip }, async (t) => {
  const { lab, gateway, setPods, taken, fenced, stageOf } = await setUp(t, {});
  const [member, bare] = await Promise.all([startMember(lab.addHost('pod')), startMember(lab.addHost('bare'))]);
  const [{ host }, other] = [member, lab.addHost('other')];
  await startProxy(host, bare.host);
  await setPods(host, other);
  for (const one of [host, other]) {
    await fenced(one);
    await gateway.post('/api/v1/stage', { fence: `default/${one.name}`, stage: 'enforce', force: true });
  }
  joinMesh(host);
  await taken(host);
  await assertStreams(t, member, bare);
  matches(t, await member.gets(/^udp /, () => bare.udp(host.ipv4, 100)), / 101 /, 'no hold is left');

  leaveMesh(host);
  await fenced(host);
  await member.udp(other.ipv4, 100);
  await until("the pod has its ring's stage", async () => (await stageOf(host)) === 'enforce');
  t.strictSame(await member.during(() => bare.udp(host.ipv4, 100)), []);
});

t.test('gossip itself shows a mesh that probes miss, and loses no connection', { skip }, async (t) => {
  const { lab, setPods, taken, fenced } = await setUp(t, { stage: 'observe' });
  const start = (name: string) => startMember(lab.addHost(name));
  const [byUser, byLink, peer] = await Promise.all([start('by-user'), start('by-link'), start('peer')]);
  await setPods(byUser.host, byLink.host);
  for (const { host } of [byUser, byLink]) await Promise.all([fenced(host), startProxy(host, peer.host)]);
  joinMesh(byUser.host, { inbound: SPARING_GOSSIP, outbound: 'meta skuid 65534' });
  joinMesh(byLink.host, { inbound: 'iif eth0', outbound: SPARING_GOSSIP });
  for (const member of [byUser, byLink]) {
    await assertStreams(t, member, peer);
    await taken(member.host);
  }
});

t.test("a sidecar's rules stand aside while a mesh takes the port", { skip }, async (t) => {
  const { ours, bare, fence } = await pair(t, 'mesh-side', config('observe'));
  const saysTaken = async () => TAKEN.test(JSON.stringify(await fence.get('/api/v1/status')));
  await startProxy(ours.host, bare.host);
  joinMesh(ours.host);
  await assertStreams(t, ours, bare);
  await until('the fence says so', saysTaken);
  await t.resolves(fetchIn(ours.host, 'http://127.0.0.1:9746/startupz'), 'the pod stays in service');
  leaveMesh(ours.host);
  await until('the fence has the port again', async () => !(await saysTaken()));
  await assertStreams(t, ours, bare);
});

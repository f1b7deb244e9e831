/**
 * Gateways beside the rules that the meshes' own installers create. No mesh proxy runs. Istio's installer is built from
 * its Go module. Linkerd's is tested if `LINKERD_PROXY_INIT` has the path of its `proxy-init` program.
 */
import { setTimeout as sleep } from 'node:timers/promises';
import t, { type Test } from 'tap';
import { BRIEF_ADOPTION_PATH } from '../../src/control/api/peer-fence.ts';
import type { Status } from '../../src/control/api/status.ts';
import { buildIstioInstaller } from '../interop/build.ts';
import { allAlive, startAgent, startRing } from '../interop/serf-agents.ts';
import { copyDist } from '../lab/dist.ts';
import { ADMIN_PORT, startGateway } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go', 'serf', 'iptables-legacy']);

const TAKEN = /intercepts connections on gossip port 7946/;
const TO_FENCE = /tproxy .*:17946/;
/** The ports that the manual says to exclude. */
const EXCLUDED = '7946,9746';
/** Longer than Serf needs to suspect a member. */
const WATCHED_MS = 15_000;

interface Mesh {
  readonly name: string;
  readonly outboundPort: number;
  install(host: Host, excludedPorts?: string): void;
}

/** The arguments are the defaults of Istio's injection template. */
function istioSidecar(program: string, name: string, flags: string): Mesh {
  const common = `-p 15001 -z 15006 -u 1337 -i * -b * --dual-stack ${flags}`.split(' ');
  return {
    name,
    outboundPort: 15_001,
    install(host, excludedPorts) {
      const inbound = ['15090,15021,15020', excludedPorts ?? []].flat().join();
      host.exec(program, [...common, '-d', inbound, '-o', excludedPorts ?? '']);
    },
  };
}

/** The arguments are the defaults of Linkerd's chart. */
function linkerd(program: string, mode: 'nft' | 'legacy'): Mesh {
  return {
    name: `linkerd-${mode}`,
    outboundPort: 4_140,
    install(host, excludedPorts) {
      const ports = (defaults: string) => [defaults, excludedPorts ?? []].flat().join();
      host.exec(program, [
        ...`--iptables-mode=${mode} --ipv6=true -p 4143 -o 4140 -u 2102`.split(' '),
        `--inbound-ports-to-ignore=${ports('4190,4191,4567,4568')}`,
        `--outbound-ports-to-ignore=${ports('4567,4568')}`,
      ]);
    },
  };
}

async function sidecarMeshes(t: Test): Promise<readonly Mesh[]> {
  const istio = await buildIstioInstaller();
  const proxyInit = process.env['LINKERD_PROXY_INIT'];
  if (proxyInit === undefined) t.comment("NOTE: Linkerd's rules are NOT tested, because LINKERD_PROXY_INIT is not set");
  return [
    istioSidecar(istio, 'istio-nft', '-m REDIRECT --force-iptables-binary nft'),
    istioSidecar(istio, 'istio-legacy', '-m REDIRECT --force-iptables-binary legacy'),
    istioSidecar(istio, 'istio-tproxy', '-m TPROXY'),
    istioSidecar(istio, 'istio-native', '-m REDIRECT --native-nftables'),
    ...(proxyInit === undefined ? [] : [linkerd(proxyInit, 'nft'), linkerd(proxyInit, 'legacy')]),
  ];
}

/** Each mesh gets two pods. Its rules precede the fence in the first, as with an init container, and follow it in the second. */
async function podsOf(
  t: Test,
  meshes: readonly Pick<Mesh, 'name' | 'install'>[],
  stage: string,
  excludedPorts?: string,
) {
  const [lab, dist] = [createLab({ name: 'meshes' }), copyDist()];
  t.teardown(() => lab.close().then(dist.remove));
  const gateway = await startGateway(lab.addHost('node'), dist, { stage });
  const stateOf = async ({ name }: Host) =>
    ((await gateway.get('/api/v1/status')) as Status).gateway?.pods.find((one) => one.name === `default/${name}`);
  const pairs = meshes.map((mesh) => ({
    mesh,
    early: lab.addHost(`${mesh.name}-a`),
    late: lab.addHost(`${mesh.name}-b`),
  }));
  const hosts = pairs.flatMap(({ early, late }) => [early, late]);
  const fenced = (host: Host) => until(`${host.name} is fenced`, async () => (await stateOf(host))?.state === 'fenced');
  for (const { mesh, early } of pairs) mesh.install(early, excludedPorts);
  await gateway.setPods(hosts.map((host) => ({ host, name: host.name, release: 'ring' })));
  for (const { mesh, late } of pairs) {
    await fenced(late);
    mesh.install(late, excludedPorts);
  }
  return { lab, gateway, hosts, stateOf, fenced };
}

/** Resolves with what answers when the pod dials another port of a peer. Here, the mesh's outbound port says "mesh". */
async function dialThroughMesh(host: Host, peer: Host, { outboundPort }: Mesh): Promise<string> {
  const serve = `http.createServer((_, response) => response.end('mesh')).listen(${outboundPort}, () => console.log('up'))`;
  await host.spawn('node', ['-e', serve]).waitFor(/^up$/);
  return fetchIn(host, `http://${peer.ipv4}:3100/`);
}

t.test('a mesh that takes the gossip port is detected, and keeps the port', { skip }, async (t) => {
  const istio = await buildIstioInstaller();
  const ambient = { name: 'ambient', install: (host: Host) => void host.exec(istio, ['ambient']) };
  const { gateway, hosts, stateOf } = await podsOf(t, [...(await sidecarMeshes(t)), ambient], 'observe');
  for (const host of hosts) {
    await until(`${host.name} is reported`, async () => TAKEN.test((await stateOf(host))?.why ?? ''));
    lacks(t, host.exec('nft', ['list', 'ruleset']), TO_FENCE, `${host.name} sends no gossip to a fence`);
  }
  t.equal(await gateway.isReady(), true);
});

t.test('with the ports excluded, the ring is fenced and the mesh keeps all other ports', { skip }, async (t) => {
  const meshes = await sidecarMeshes(t);
  const { lab, gateway, hosts, stateOf, fenced } = await podsOf(t, meshes, 'enforce', EXCLUDED);
  for (const host of hosts) await fenced(host);
  const ring = await startRing(lab, hosts, 'ipv4');
  const foreign = await startAgent(lab, lab.addHost('foreign'), 'ipv4');
  const assertIsolated = async (when: string) => {
    const joins = await Promise.all(ring.flatMap((agent) => [agent.join(foreign), foreign.join(agent)]));
    t.notOk(
      joins.some(({ ok }) => ok),
      `no join with a foreign member succeeds ${when}`,
    );
    await sleep(WATCHED_MS);
    for (const agent of ring) t.strictSame(await agent.members(), allAlive(ring), `${agent.name} ${when}`);
    t.strictSame(
      ring.flatMap((agent) => agent.alarms()),
      [],
      `no member is suspected ${when}`,
    );
  };

  await assertIsolated('at enforce');
  for (const [i, host] of hosts.entries()) {
    const [peer, mesh] = [hosts[(i + 1) % hosts.length] as Host, meshes[Math.floor(i / 2)] as Mesh];
    t.equal((await stateOf(host))?.state, 'fenced');
    matches(t, host.exec('nft', ['list', 'ruleset']), TO_FENCE);
    t.equal(await dialThroughMesh(host, peer, mesh), 'mesh', `${host.name} sends other ports to its mesh`);
    matches(t, await fetchIn(host, `http://${peer.ipv4}:${ADMIN_PORT}${BRIEF_ADOPTION_PATH}`), /"enforce"/);
  }

  await gateway.process().kill('SIGKILL');
  await assertIsolated('while the gateway is down');
});

/** A rollback to the last release, beside new rings whose gossip the fences cannot read. */
import { readFileSync } from 'node:fs';
import t from 'tap';
import { ringsPath } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { startAlertmanager } from '../../interop/alertmanagers.ts';
import { buildMember } from '../../interop/build.ts';
import { joinRing, startMember } from '../../interop/members.ts';
import { createAuthority } from '../../lab/certificates.ts';
import { buildRelease, copyDist, RELEASED, requireRelease } from '../../lab/dist.ts';
import { installGateway, podManifest, runningStatus } from '../../lab/gateway.ts';
import { createLab, type Host, takePriorityOfHosts } from '../../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { sleep, waitUntil } from './nodes/cluster.ts';
import { startPlayedCluster } from './played-cluster.ts';
import { forwardPort } from './rings/cluster.ts';
import type { KubernetesObject } from './tools.ts';

const skip =
  requireRelease(RELEASED) || requireTools([...LAB_TOOLS, 'setcap', 'go', 'k8s.io modules', 'prometheus-alertmanager']);
const KEYS = [Buffer.alloc(32, 7).toString('base64')];
const GATEWAY_LABELS = {
  'app.kubernetes.io/name': 'ringfence',
  'app.kubernetes.io/instance': 'ringfence',
  'pod-template-generation': '1',
  'ringfence.dev/finds-members': 'true',
  'ringfence.dev/known-apps': '2',
};
/** Longer than a change of leader, and than memberlist then takes to declare a silent member dead. */
const WATCH_MS = 30_000;

t.test('a rollback to the last release', { skip }, async (t) => {
  takePriorityOfHosts();
  await buildMember('v0.6.0');
  const { server, accountToken } = await startPlayedCluster(t);
  const [lab, dist, released] = [createLab({ name: 'rollback' }), copyDist(), buildRelease(RELEASED)];
  t.teardown(() => lab.close().then(dist.remove).then(released.remove));
  const call = (...what: Parameters<typeof server.call>) => server.call(...what) as Promise<KubernetesObject>;
  const until = (what: string, read: () => unknown, wanted: RegExp) =>
    waitUntil(what, async () => [JSON.stringify(await read()) ?? ''].filter((found) => !wanted.test(found)));
  const statusOf = async (release: string) => (await call('GET', `${ringsPath('default')}/${release}.default`)).status;

  const node = lab.addHost('node');
  await forwardPort(t, node, Number(new URL(server.settings.server).port));
  const caFile = lab.file('ca.crt', readFileSync(server.settings.caFile ?? '', 'utf8'));
  const api = { server: server.settings.server, caFile, tokenFile: lab.file('token', accountToken) };
  const rings = [{ ring: 'explicit.default', tls: { unterminated: 'pass' } }];
  const gateway = installGateway(node, dist, { api, stage: 'auto', rings }, undefined, true);
  const startGateway = async (run: number) => {
    const [path, name] = ['/api/v1/namespaces/ringfence/pods', `gateway-${run}`];
    await call('POST', path, { ...podManifest(name, '', 'node'), metadata: { name, labels: GATEWAY_LABELS } });
    await call('PATCH', `${path}/${name}/status`, { status: { phase: 'Running', podIP: `127.0.0.${run}` } });
    gateway.start();
    await until('the gateway is ready', gateway.isReady, /true/);
  };
  const sandboxes: { host: Host; uid: string }[] = [];
  /** The pod is Pending until it has its fence, as it is while it waits. */
  const addPod = async (name: string, port: number) => {
    const [host, path] = [lab.addHost(name), '/api/v1/namespaces/default/pods'];
    const { metadata, spec } = podManifest(name, name.slice(0, -2), 'node');
    const containers = [{ name: 'app', image: 'app', ports: [{ name: 'memberlist', containerPort: port }] }];
    const annotations = { 'ringfence.dev/port': `${port}` };
    const pod = await call('POST', path, { metadata: { ...metadata, annotations }, spec: { ...spec, containers } });
    sandboxes.push({ host, uid: pod.metadata.uid });
    gateway.setSandboxes(sandboxes);
    await call('PATCH', `${path}/${name}/status`, { status: { ...runningStatus(host), phase: 'Pending' } });
    await gateway.process().waitFor(RegExp(`guards default/${name},`));
    await call('PATCH', `${path}/${name}/status`, { status: runningStatus(host) });
    return host;
  };
  const authority = createAuthority(lab.directory('tls'), 'ca');
  const startWithTls = (host: Host, peers: readonly string[]) => {
    const { certFile, keyFile } = authority.issue(host.name, [host.ipv4]);
    const files = { cert_file: certFile, key_file: keyFile };
    const tls = { tls_server_config: files, tls_client_config: { ...files, ca_file: authority.certFile } };
    const file = lab.file(`${host.name}-tls.yaml`, JSON.stringify(tls));
    return startAlertmanager(lab, host, 'ipv4', peers, [`--cluster.tls-config=${file}`]);
  };
  const tlsRing = async (release: string, hostOf = addPod) => {
    const first = await startWithTls(await hostOf(`${release}-0`, 9094), []);
    const second = await startWithTls(await hostOf(`${release}-1`, 9094), [first.endpoint]);
    await until(`${release} is whole`, first.peers, /2/);
    return [first, second] as const;
  };
  const sealedRing = async (release: string, label: string) => {
    const members = [];
    for (const name of [`${release}-0`, `${release}-1`])
      members.push(await startMember(lab, await addPod(name, 7946), { version: 'v0.6.0', label, keys: KEYS }));
    await joinRing(members);
    return members;
  };

  await startGateway(1);
  const withTls = {
    control: await tlsRing('control', async (name) => lab.addHost(name)),
    tls: await tlsRing('tls'),
    explicit: await tlsRing('explicit'),
  };
  const withKeys = { labelled: await sealedRing('labelled', 'red'), bare: await sealedRing('bare', '') };
  const stages = async () => {
    const releases = ['tls', 'labelled', 'explicit', 'bare'];
    return Object.fromEntries(
      await Promise.all(releases.map(async (release) => [release, (await statusOf(release)).stages.join()])),
    );
  };
  for (const release of ['tls', 'explicit', 'labelled', 'bare'])
    await until(`${release} is protected by address`, () => statusOf(release), /"verdict":"AddressOnly"/);
  for (const release of ['tls', 'labelled'])
    await until(`${release} is prepared for a rollback`, () => statusOf(release), /"isActive":true/);

  await gateway.process().kill('SIGTERM');
  await call('DELETE', '/api/v1/namespaces/ringfence/pods/gateway-1?gracePeriodSeconds=0');
  await startGateway(2);
  await until('the new gateway leads', () => gateway.process().lines(), /is now the leader/);
  await sleep(6_000);
  const filtering = { tls: 'accept', labelled: 'accept', explicit: 'accept', bare: 'accept' };
  t.strictSame(await stages(), filtering, 'a restart of this release keeps every stage');

  // This release gets no chance to act, as in a rollback from gateways that crash.
  await gateway.process().kill('SIGKILL');
  await call('DELETE', '/api/v1/namespaces/ringfence/pods/gateway-2?gracePeriodSeconds=0');
  gateway.use(released);
  await startGateway(3);
  await sleep(WATCH_MS);

  for (const [release, [first, second]] of Object.entries(withTls)) {
    t.strictSame([await first.peers(), await second.peers()], [2, 2], `${release} has both members`);
    await second.silence('news', 'after the rollback');
    await until(`the members of ${release} gossip`, first.silences, /after the rollback/);
  }
  for (const [release, members] of Object.entries(withKeys)) {
    const left = members.flatMap((member) => member.events('leave'));
    t.strictSame(left, [], `no member of ${release} was declared dead`);
  }
  const expected = { ...filtering, tls: 'observe', labelled: 'observe' };
  t.strictSame(await stages(), expected, 'only the rings that the last release would cut off have stopped filtering');
});

/** New rings with TLS or a gossip key, behind fences that have neither the certificates nor the key. */
import t, { type Test } from 'tap';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { createAuthority } from '../lab/certificates.ts';
import { copyDist } from '../lab/dist.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';
import { ALERTMANAGER_PORT, startAlertmanager } from './alertmanagers.ts';
import { exercise, type Family, joinRing, startMember } from './members.ts';
import { eventually } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go', 'prometheus-alertmanager']);
const KEYS = [Buffer.alloc(32, 7).toString('base64')];
const RING = 'logs.prod';

function setUp(t: Test, name: string) {
  const lab = createLab({ name });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  return { lab, dist };
}

function allowlistOf(hosts: readonly Host[], family: Family) {
  return { cidrs: hosts.map((host) => host[family]) };
}

async function saysAddressOnly(t: Test, fence: Pick<Fence, 'get'>): Promise<void> {
  const failing = async () => {
    const [ring] = ((await fence.get('/api/v1/overview')) as Overview).rings;
    return ring?.verdict.code === 'address_only' && ring.problems.length === 0 ? undefined : JSON.stringify(ring);
  };
  await t.resolves(eventually('the verdict', PATIENCE_MS, failing), 'the ring is protected by address only');
}

for (const [stage, family, label] of [
  ['accept', 'ipv4', 'of-the-app'],
  ['enforce', 'ipv6', RING],
] as const) {
  t.test(`a gossip key and the label ${label}, at ${stage} over ${family}`, { skip }, async (t) => {
    const { lab, dist } = setUp(t, `unread-${stage[0]}`);
    const [one, two, bare] = [lab.addHost('one'), lab.addHost('two'), lab.addHost('bare')];
    const [neighbour, unlisted] = [lab.addHost('neighbour'), lab.addHost('unlisted')];
    const admit = allowlistOf([one, two, bare, neighbour], family);
    const config = { fences: [{ name: 'ring', cluster: RING, stage, transparent: {}, admit }] };
    const [fence] = await Promise.all([startFence(one, dist, config), startFence(two, dist, config)]);
    const start = (host: Host, ownLabel: string) =>
      startMember(lab, host, { version: 'v0.6.0', family, label: ownLabel, keys: KEYS, stateBytes: 100_000 });
    const [seed, second, unfenced] = await Promise.all([start(one, label), start(two, label), start(bare, label)]);
    const [otherRing, copy] = await Promise.all([start(neighbour, 'other'), start(unlisted, label)]);

    await t.resolves(joinRing([seed, second, unfenced]), 'the first joins succeed, although the seed has sent nothing');
    await exercise(t, seed, second, 'between fences');
    t.ok((await seed.command('ping bare')).ok, 'a member without a fence answers');
    await saysAddressOnly(t, fence);

    t.notOk((await otherRing.command(`join ${seed.endpoint}`)).ok);
    t.ok((await fence.metric('rejected_total', { reason: 'label_foreign' })) > 0, 'a foreign label is rejected');
    t.notOk((await copy.command(`join ${seed.endpoint}`)).ok, 'an unlisted address with the key and label cannot join');
    t.notOk((await seed.command(`join ${copy.endpoint}`)).ok, 'nor can it be joined');

    await until('the kernel knows the member', () => one.exec('nft', ['list', 'ruleset']).includes(two[family]));
    await fence.kill9();
    const answers = async () => (await second.command('ping one')).ok && (await seed.command('ping two')).ok;
    await t.resolves(until('pings pass', answers), 'the kernel fallback passes the gossip while the fence is down');
    t.strictSame(await seed.members(), ['bare', 'one', 'two']);
  });
}

t.test('a gossip key in a gateway, with a label and without', { skip }, async (t) => {
  const { lab, dist } = setUp(t, 'unread-g');
  const pods = ['red-0', 'red-1', 'plain-0', 'plain-1'].map((name) => ({
    host: lab.addHost(name),
    name,
    release: name.slice(0, -2),
  }));
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'accept' });
  await gateway.setPods(pods);
  await until('every pod has a fence', async () => {
    const { fences } = (await gateway.get('/api/v1/status')) as { fences: readonly unknown[] };
    return fences.length === pods.length && gateway.isReady();
  });
  const members = await Promise.all(
    pods.map(({ host, release }) =>
      startMember(lab, host, { version: 'v0.6.0', label: release === 'red' ? 'red' : '', keys: KEYS }),
    ),
  );
  await t.resolves(joinRing(members.slice(0, 2)));
  await t.resolves(joinRing(members.slice(2)));
  await t.resolves(
    until('the verdict', async () => {
      const { verdict } = (await gateway.get('/api/v1/overview')) as Overview;
      return verdict.head === '2 of 2 rings are protected by address only';
    }),
  );
});

t.test('Alertmanagers with TLS, at enforce', { skip }, async (t) => {
  const { lab, dist } = setUp(t, 'unread-t');
  const [one, two, unlisted] = [lab.addHost('one'), lab.addHost('two'), lab.addHost('unlisted')];
  const authority = createAuthority(lab.directory('tls'), 'ca');
  const start = (host: Host, peers: readonly string[]) => {
    const { certFile, keyFile } = authority.issue(host.name, [host.ipv4]);
    const files = { cert_file: certFile, key_file: keyFile };
    const tls = { tls_server_config: files, tls_client_config: { ...files, ca_file: authority.certFile } };
    const file = lab.file(`${host.name}-tls.yaml`, JSON.stringify(tls));
    return startAlertmanager(lab, host, 'ipv4', peers, [`--cluster.tls-config=${file}`]);
  };
  const settings = { name: 'ring', cluster: RING, stage: 'enforce', transparent: { port: ALERTMANAGER_PORT } };
  const config = { fences: [{ ...settings, admit: allowlistOf([one, two], 'ipv4') }] };
  const [fence] = await Promise.all([startFence(one, dist, config), startFence(two, dist, config)]);
  const first = await start(one, []);
  const second = await start(two, [first.endpoint]);
  const foreign = await start(unlisted, [first.endpoint]);

  await second.silence('news', 'crosses the fences');
  await t.resolves(until('the silence arrives', async () => (await first.silences()).length === 1));
  await t.resolves(
    until('the foreign member is rejected', async () => {
      return (await fence.metric('rejected_total', { reason: 'peer_not_admitted' })) > 0;
    }),
  );
  t.strictSame([await first.peers(), await second.peers(), await foreign.peers()], [2, 2, 1]);
  await saysAddressOnly(t, fence);

  const rules = () => one.exec('nft', ['list', 'ruleset']);
  await until('the kernel trusts addresses', () => /set trusting_\d+ \{[^}]*elements/.test(rules()));
  await until('it knows the member', () => rules().includes(two.ipv4));
  await fence.kill9();
  await first.silence('later', 'passes the kernel fallback');
  await t.resolves(until('it arrives while the fence is down', async () => (await second.silences()).length === 2));
});

/** What each value of `whenDown` lets pass, and what the hold does about long connections, broken packets and two fences. */
import { writeFileSync } from 'node:fs';
import t from 'tap';
import { parseAddress } from '../../src/core/protocol/address.ts';
import { IPPROTO_TCP } from '../../src/proxy/transparent/kernel/syn-probe.ts';
import { openPodNetwork } from '../../src/proxy/transparent/pod-network.ts';
import { sockaddr } from '../../src/proxy/transparent/sockaddr.ts';
import { inNamespace, loadSyscalls, SOCK_RAW } from '../../src/proxy/transparent/syscalls.ts';
import type { Host } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import {
  BRIEFLY,
  freeze,
  hasLease,
  introduce,
  isKeptApart,
  lists,
  openLab,
  setOf,
  setUp,
  startAnswering,
  talks,
} from './hold-kit.ts';
import { config, digest, LABEL, type Member, OWN, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
t.jobs = 2;

const READY = { until: 'ready' } as const;
const NO_MARKS = config('accept', { dscpMarks: false });

t.test('by default a member that sends no marks does not pass', { skip }, async (t) => {
  const { ours, peer, fence } = await setUp(t, config('accept'), NO_MARKS);
  await talks(t, ours, peer, ['ipv4']);
  await fence.kill9();
  await isKeptApart(t, ours, peer);
});

t.test('a member that sends no marks passes where the app verifies the label itself', { skip }, async (t) => {
  const lab = openLab(t);
  const [ours, peer, outsider] = (await Promise.all(
    ['ours', 'peer', 'outsider'].map((name) => startAnswering(lab.addHost(name))),
  )) as [Member, Member, Member];
  const { fences } = config('accept') as { fences: [object] };
  const fence = await ours.host.fence(
    { fences: [{ ...fences[0], app: { sends: 'own', takes: 'own' }, wire: 'own' }] },
    READY,
  );
  await introduce(ours, peer, OWN);
  await fence.kill9();
  await talks(t, ours, peer);
  await isKeptApart(t, ours, outsider);
});

t.test('frames between an app without the label and one that needs it wait for a late fence', { skip }, async (t) => {
  const { fences } = config('enforce') as { fences: [object] };
  const labelled = { fences: [{ ...fences[0], app: { sends: 'own', takes: 'own' } }] };
  const lab = openLab(t);
  const [ours, peer] = [await startAnswering(lab.addHost('ours')), await startAnswering(lab.addHost('peer'))];
  const [fence] = await Promise.all([ours.host.fence(config('enforce'), READY), peer.host.fence(labelled, READY)]);
  for (const [here, there] of [
    [ours, peer],
    [peer, ours],
  ] as const) {
    here.host.exec('nft', [`add element inet ringfence members4_7946 { ${there.host.ipv4} }`]);
  }
  await ours.gets(/^udp /, () => peer.udp(ours.host.ipv4, 5));
  const thaw = await freeze(t, fence, ours.host);
  const [mark, peersMark] = [ours.app.mark(), peer.app.mark()];
  await Promise.all([ours.udp(peer.host.ipv4, 7), peer.udp(ours.host.ipv4, 7)]);
  await thaw();
  await t.resolves(ours.app.waitFor(RegExp(digest('08', 7)), PATIENCE_MS, mark));
  await t.resolves(peer.app.waitFor(RegExp(digest(`${OWN}08`, 7)), PATIENCE_MS, peersMark));
});

t.test('a labelled connection to an app without the label waits for a late fence', { skip }, async (t) => {
  const { ours, peer, fence } = await setUp(t, config('enforce'));
  await talks(t, ours, peer, ['ipv4']);
  const thaw = await freeze(t, fence, ours.host);
  const waiting = peer.tcp(ours.host.ipv4, 10);
  await until("the peer's kernel learns of the lapse", () => lists(peer.host, 'away_peers', ours.host.ipv4));
  t.equal((await peer.tcp(ours.host.ipv4, 20)).answer, digest('08', 20), 'the next one comes directly');
  await thaw();
  t.equal((await waiting).answer, digest('08', 10), 'the first one comes without its label');
});

t.test('a member that steps down to observe stays in touch with one whose fence is away', { skip }, async (t) => {
  const { ours, peer, outsider, fence, peersFence } = await setUp(t, config('enforce'));
  await talks(t, ours, peer);
  const thaw = await freeze(t, fence, ours.host);
  peersFence.setStage('observe', '--force');
  await until('the kernel knows the stage', () => setOf(peer.host, 'observing').includes('elements'));
  await talks(t, ours, peer);
  await isKeptApart(t, ours, outsider);

  await thaw();
  fence.setStage('observe', '--force');
  await until('the kernel knows the stage', () => setOf(ours.host, 'observing').includes('elements'));
  await talks(t, ours, peer, ['ipv4']);
  const marks = [lists(ours.host, 'marking', peer.host.ipv4), lists(peer.host, 'marking', ours.host.ipv4)];
  t.strictSame(marks, [false, false], 'the marks end once both are at observe');
});

t.test('intercept for a later stage ends what the rules let pass at observe', { skip }, async (t) => {
  const { ours, outsider, fence } = await setUp(t, config('observe'));
  await fence.kill9();
  writeFileSync(fence.configFile, JSON.stringify(config('enforce')));
  matches(t, fence.cli('intercept', '-c', fence.configFile), /kept table/);
  await isKeptApart(t, ours, outsider);
});

t.test('open lets everybody past a frozen fence', { skip }, async (t) => {
  const { ours, outsider, fence } = await setUp(t, config('enforce', { whenDown: 'open' }));
  await freeze(t, fence, ours.host);
  await talks(t, ours, outsider);
});

t.test('closed lets nobody pass, whatever the fence before has told the kernel', { skip }, async (t) => {
  const { ours, peer, fence } = await setUp(t, config('accept'));
  await talks(t, ours, peer, ['ipv4']);
  await fence.kill9();
  for (const stage of ['accept', 'observe']) {
    const closed = await ours.host.fence(config(stage, { whenDown: 'closed' }), { ...READY, intercept: false });
    await closed.kill9();
    await isKeptApart(t, ours, peer);
  }
});

for (const stage of ['observe', 'accept']) {
  t.test(`before the first start of a fence at ${stage}`, { skip }, async (t) => {
    const lab = openLab(t);
    const [ours, peer] = [await startAnswering(lab.addHost('ours')), await startAnswering(lab.addHost('peer'))];
    await (await ours.host.fence(config(stage), { until: 'spawned' })).kill9();
    await (stage === 'observe' ? talks(t, ours, peer) : isKeptApart(t, ours, peer));
  });
}

/** Keeps writing on one connection to the gossip port of `to`, as Alertmanager does over TLS. */
async function keepDialled(from: Host, to: Host) {
  const script = `const socket = net.connect(7946, '${to.ipv4}', () => console.log('connected'));
    socket.on('error', ({ code }) => console.log('ended', code));
    setInterval(() => socket.write('x'), 100);`;
  const client = from.spawn(process.execPath, ['-e', script]);
  await client.waitFor(/^connected$/);
  return client;
}

t.test('a connection that began past the fence outlives its return, but not for ever', { skip }, async (t) => {
  const { ours, outsider, fence } = await setUp(t, config('accept', { whenDown: 'open' }));
  const thaw = await freeze(t, fence, ours.host);
  const clients = [await keepDialled(outsider.host, ours.host), await keepDialled(ours.host, outsider.host)];
  await thaw();
  await outsider.during(async () => {});
  t.strictSame(
    clients.map((client) => client.lines()),
    [['connected'], ['connected']],
  );
  // The time-out is not waited for.
  ours.host.exec('nft', ['flush set inet ringfence draining_7946']);
  for (const client of clients) matches(t, await client.waitFor(/^ended/), /ECONNRESET|EPIPE/);
});

t.test('a connection that is older than the rules goes on at observe, and is reset afterwards', { skip }, async (t) => {
  const lab = openLab(t);
  const [ours, peer] = [await startAnswering(lab.addHost('ours')), await startAnswering(lab.addHost('peer'))];
  const client = await keepDialled(peer.host, ours.host);
  const fence = await ours.host.fence(config('observe'), READY);
  await peer.during(async () => {});
  t.strictSame(client.lines(), ['connected']);
  fence.setStage('accept', '--force');
  const isReset = () => {
    ours.host.exec('nft', ['flush set inet ringfence draining_7946']);
    return client.lines().length > 1;
  };
  await t.resolves(until('the reset', isReset));
});

t.test('a packet whose header is cut short does not end the lease', { skip }, async (t) => {
  const { ours, outsider } = await setUp(t, config('accept', { whenDown: 'open' }));
  ours.host.exec('nft', [
    'insert rule inet ringfence dead_7946 counter; insert rule inet ringfence no_socket_7946 counter',
  ]);
  const own = await loadSyscalls();
  const network = openPodNetwork(own, `/run/netns/${outsider.host.namespace}`);
  const calls = inNamespace(own, network.namespace);
  const socket = calls.socket(4, SOCK_RAW, IPPROTO_TCP);
  // A SYN to port 7946 that ends after its flags.
  const syn = Buffer.from('a0001f0a00000001000000005002', 'hex');
  calls.sendto(socket, syn, syn.length, sockaddr(parseAddress(ours.host.ipv4) as Uint8Array, 0));
  calls.close(socket);
  network.close();
  const listing = (chain: string) => ours.host.exec('nft', ['list', 'chain', 'inet', 'ringfence', chain]);
  await until('the packet finds no socket', () => listing('no_socket_7946').includes('counter packets 1 '));
  matches(t, listing('dead_7946'), /counter packets 0 /);
});

t.test('two fences in one namespace are held each by its own stage and members', { skip }, async (t) => {
  const lab = openLab(t);
  const [here, there] = [lab.addHost('ours'), lab.addHost('peer')];
  const [lan, peer, wan, outsider] = await Promise.all([
    startAnswering(here),
    startAnswering(there),
    startMember(here, 8302, 9101),
    startMember(lab.addHost('outsider'), 8302),
  ]);
  const { fences } = config('enforce') as { fences: [object] };
  const second = { name: 'wan', cluster: `wan.${LABEL}`, stage: 'observe', transparent: { port: 8302 } };
  const fence = await here.fence({ fences: [...fences, second] }, READY);
  await there.fence(config('enforce'), READY);
  await Promise.all([introduce(lan, peer), introduce(peer, lan)]);
  await talks(t, lan, peer, ['ipv4']);
  await freeze(t, fence, here);
  await talks(t, lan, peer, ['ipv4']);
  t.equal((await outsider.tcp(here.ipv4, 20, { port: '8302' })).answer, digest('08', 20), 'a stream passes at observe');
  await outsider.gets(/^udp /, () => wan.udp(outsider.host.ipv4, 20, { port: '8302' }));
  const knock = () => outsider.tcp(here.ipv4, 30, { ...BRIEFLY, port: '7946' });
  t.strictSame(await lan.during(knock), [], 'the same outsider stays out of the ring at enforce');
  t.notOk(hasLease(here));
});

/** `whenDown: hold`: what the kernel passes while a fence is frozen or dead, in both families, with stand-ins for the members. */
import t, { type Test } from 'tap';
import type { Status } from '../../src/admin/status.ts';
import { parseAddress } from '../../src/protocol/address.ts';
import { encodePushPull, NODE_STATE } from '../../src/protocol/messages.ts';
import { encodeOrder, ORDER } from '../../src/proxy/transparent/hold/messages.ts';
import { MARK_TO_FENCE } from '../../src/proxy/transparent/kernel/rules.ts';
import { copyDist, FENCE_UID } from '../lab/dist.ts';
import type { Fence } from '../lab/fence.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { including, matches } from '../matches.ts';
import { config, digest, FAMILIES, type Member, sleep, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
t.jobs = 2;

let labs = 0;
const HOLD = { whenDown: 'hold' };
const BRIEFLY = { timeout: '500' };

const startAnswering = (host: Host) => startMember(host, undefined, undefined, undefined, true);
const setOf = (host: Host, name: string) => host.exec('nft', ['list', 'set', 'inet', 'ringfence', `${name}_7946`]);
const hasLease = (host: Host) => setOf(host, 'lease').includes('elements');
const lists = (host: Host, set: string, address: string) =>
  setOf(host, `${set}${address.includes(':') ? 6 : 4}`).includes(`${address} `);

/** A push/pull, as hex, that names a living member at each address of `host`. */
function tableOf(host: Host): string {
  const nodes = FAMILIES.map((family) => ({
    Name: `${host.name}-${family}`,
    Addr: (parseAddress(host[family]) as Uint8Array).subarray(family === 'ipv4' ? 12 : 0),
    ...{ Port: 7946, Meta: new Uint8Array(0), Incarnation: 1, State: NODE_STATE.alive },
    Vsn: Uint8Array.of(1, 5, 2, 0, 0, 0),
  }));
  return Buffer.from(encodePushPull({ join: false, nodes, userState: new Uint8Array(0) })).toString('hex');
}

/** Gossip tells the fence of `member` about `other`, and the fence tells the kernel. */
async function introduce(member: Member, other: Member): Promise<void> {
  await other.tcp(member.host.ipv4, 0, { prefix: tableOf(other.host) });
  await until('the kernel knows it', () => FAMILIES.every((one) => lists(member.host, 'members', other.host[one])));
}

async function setUp(t: Test, stage: string) {
  const lab: Lab = createLab({ name: `hold${++labs}` });
  t.teardown(() => lab.close());
  const started = await Promise.all(['ours', 'peer', 'stranger'].map((name) => startAnswering(lab.addHost(name))));
  const [ours, peer, stranger] = started as [Member, Member, Member];
  const fences = await Promise.all([ours, peer].map(({ host }) => host.fence(config(stage, HOLD), { until: 'ready' })));
  const [fence, peersFence] = fences as [Fence, Fence];
  await Promise.all([introduce(ours, peer), introduce(peer, ours)]);
  return { lab, ours, peer, stranger, fence, peersFence };
}

async function freeze(t: Test, fence: Fence, host: Host): Promise<() => Promise<void>> {
  const { pid } = fence.process();
  process.kill(pid, 'SIGSTOP');
  await until('the lease lapses', () => !hasLease(host));
  t.teardown(() => void (fence.process().running() && process.kill(fence.process().pid, 'SIGCONT')));
  return async () => {
    process.kill(pid, 'SIGCONT');
    await until('the lease is taken again', () => hasLease(host));
  };
}

/** Datagrams and streams arrive both ways as the apps sent them. The first of each kind may be lost, as the kernels learn from it. */
async function talks(t: Test, a: Member, b: Member, families: readonly ('ipv4' | 'ipv6')[] = FAMILIES): Promise<void> {
  for (const family of families) {
    for (const [from, to] of [
      [a, b],
      [b, a],
    ] as const) {
      const way = `${family} from ${from.host.name} to ${to.host.name}`;
      await from.udp(to.host[family], 1);
      await from.tcp(to.host[family], 1, BRIEFLY);
      const lines = await to.during(() => from.udp(to.host[family], 20));
      t.strictSame(lines.filter((line) => line.includes(digest('08', 20))).length, 1, `a datagram, ${way}`, { lines });
      t.equal((await from.tcp(to.host[family], 20, { timeout: '5000' })).answer, digest('08', 20), `a stream, ${way}`);
    }
  }
}

async function isKeptApart(t: Test, ours: Member, other: Member): Promise<void> {
  for (const [from, to] of [
    [ours, other],
    [other, ours],
  ] as const) {
    const lines = await to.during(async () => {
      for (const family of FAMILIES) {
        await from.udp(to.host[family], 30);
        await from.tcp(to.host[family], 30, BRIEFLY);
      }
    });
    t.strictSame(
      lines.filter((line) => line.includes(digest('08', 30))),
      [],
      `nothing gets from ${from.host.name} to ${to.host.name}`,
    );
  }
}

for (const stage of ['accept', 'enforce']) {
  t.test(`at ${stage}`, { skip }, async (t) => {
    const { ours, peer, stranger, fence } = await setUp(t, stage);
    await talks(t, ours, peer);
    t.equal(await fence.metric('away_frames'), 0);

    await t.test('the fence is dead', async (t) => {
      await fence.kill9();
      await talks(t, ours, peer);
      await isKeptApart(t, ours, stranger);
      const dial = `net.connect(7946, '${ours.host.ipv4}', () => process.exit()); setTimeout(process.exit, 5000, 1)`;
      t.equal(
        (await stranger.host.run(process.execPath, ['-e', dial])).ok,
        true,
        "a kubelet's probe of the port succeeds",
      );
      await fence.start('ready');
      await fence.process().waitFor(/the fence was down, frozen or short of CPU for \d+ s/);
      t.ok((await fence.metric('away_seconds')) >= 2, 'the next process knows for how long');
      t.ok((await fence.metric('away_frames', { outcome: 'passed' })) >= 8, 'and what the kernel passed');
      t.ok((await fence.metric('away_frames', { outcome: 'dropped' })) >= 8, 'and dropped');
      const { fences } = (await fence.status()) as Status;
      matches(t, fences[0]?.notes, including(/^WAS AWAY: until \d+ s ago, the fence was down/));
    });

    await t.test('it is back, and gossip passes it again', async (t) => {
      await introduce(ours, peer);
      await talks(t, ours, peer);
      const counted = () => fence.metric('frames_total', { direction: 'inbound', kind: 'packet', verdict: 'pass' });
      const before = await counted();
      await ours.gets(/^udp /, () => peer.udp(ours.host.ipv4, 5));
      await until('the fence has counted it', async () => (await counted()) > before);
      t.notOk(lists(peer.host, 'away', ours.host.ipv4), "the peer's kernel no longer lets its app past its fence");
    });

    await t.test('the fence is frozen', async (t) => {
      const before = await fence.metric('away_frames', { outcome: 'passed' });
      const thaw = await freeze(t, fence, ours.host);
      await talks(t, ours, peer);
      await isKeptApart(t, ours, stranger);
      await thaw();
      const passed = async () => (await fence.metric('away_frames', { outcome: 'passed' })) - before;
      await until('the absence is counted', async () => (await passed()) >= 8);
    });
  });
}

t.test('a new owner of a known address sends no marks, and is kept out', { skip }, async (t) => {
  const { lab, ours, peer, fence } = await setUp(t, 'accept');
  await talks(t, ours, peer);
  await fence.kill9();
  await talks(t, ours, peer, ['ipv4']);
  const { ipv4, ipv6 } = peer.host;
  await peer.host.remove();
  const heir = await startMember(lab.addHost('heir', { ipv4, ipv6 }));
  ours.host.exec('ip', ['neigh', 'flush', 'all']);
  for (const family of FAMILIES) {
    await heir.gets(/^udp /, () => ours.udp(heir.host[family], 1));
    t.pass(`${family}: the new owner is reachable, and gets the datagrams for the old one`);
    const knock = async () => [await heir.udp(ours.host[family], 9), await heir.tcp(ours.host[family], 9, BRIEFLY)];
    t.strictSame(await ours.during(knock), [], `${family}: it sends nothing in`);
    t.strictSame(await heir.during(() => ours.tcp(heir.host[family], 9, BRIEFLY)), [], `${family}: it gets no stream`);
  }
});

t.test('the status names a member whose marks the network wipes', { skip }, async (t) => {
  const { ours, peer, fence } = await setUp(t, 'accept');
  const wipe = 'chain in { type filter hook prerouting priority raw; ip dscp set 0; }';
  ours.host.exec('nft', [`table inet wipe { ${wipe}; }; flush set inet ringfence marking4_7946`]);
  await talks(t, ours, peer);
  const note = async () =>
    ((await fence.status()) as Status).fences[0]?.notes.find((one) => one.startsWith('NO MARKS'));
  await until('the note', async () => (await note()) !== undefined);
  matches(t, await note(), /^NO MARKS from peer-ipv4 [\d.]+: a new owner of that member's address would get in/);
  await fence.kill9();
  await talks(t, ours, peer);
});

t.test('at observe everybody passes, and no mark leaves', { skip }, async (t) => {
  const { ours, peer, stranger, fence } = await setUp(t, 'observe');
  peer.host.exec('nft', [
    'table inet spy { chain in { type filter hook prerouting priority raw; ip dscp != 0 counter; }; }',
  ]);
  await talks(t, ours, peer, ['ipv4']);
  await freeze(t, fence, ours.host);
  await talks(t, ours, peer, ['ipv4']);
  await talks(t, ours, stranger);
  matches(t, peer.host.exec('nft', ['list', 'table', 'inet', 'spy']), /counter packets 0 /);
});

t.test('only the fence can add a member', { skip }, async (t) => {
  const { ours, stranger } = await setUp(t, 'accept');
  const order = encodeOrder(7946, ORDER.addMember).toString('hex');
  const adds = (from: Host, address: string, uid: number, mark: number) => {
    const marking = `chain out { type filter hook output priority raw; udp dport 9 meta mark set ${mark}; }`;
    from.exec('nft', [`table inet marks { ${marking}; }`]);
    const send = `dgram.createSocket('udp4').send(Buffer.from('${order}', 'hex'), 9, '${address}', () => process.exit())`;
    from.exec('setpriv', ['--reuid', `${uid}`, process.execPath, '-e', send], { PATH: process.env['PATH'] });
    from.exec('nft', ['delete table inet marks']);
    return lists(ours.host, 'members', address);
  };
  const { ipv4 } = stranger.host;
  t.equal(adds(ours.host, ipv4, 0, MARK_TO_FENCE), false, 'not root with the mark');
  t.equal(adds(ours.host, ipv4, FENCE_UID, 0), false, "not the fence's uid without it");
  t.equal(adds(stranger.host, ours.host.ipv4, FENCE_UID, MARK_TO_FENCE), false, 'not a peer with both');
  t.equal(adds(ours.host, ipv4, FENCE_UID, MARK_TO_FENCE), true);
});

t.test('behind rules without a hold the fence works, and its orders reach nobody', { skip }, async (t) => {
  const lab = createLab({ name: `hold${++labs}` });
  t.teardown(() => lab.close());
  const [ours, peer] = [await startAnswering(lab.addHost('ours')), await startAnswering(lab.addHost('peer'))];
  await (await ours.host.fence(config('accept'), { until: 'ready' })).kill9();
  peer.host.exec('nft', [
    'table inet spy { chain in { type filter hook prerouting priority raw; udp dport 9 counter; }; }',
  ]);
  const fence = await ours.host.fence(config('accept', HOLD), { until: 'ready', intercept: false });
  await peer.tcp(ours.host.ipv4, 0, { prefix: tableOf(peer.host) });
  await peer.gets(new RegExp(`^udp .* ${digest('08', 3)} `), () => ours.udp(peer.host.ipv4, 3));
  await sleep(4_000);
  matches(t, peer.host.exec('nft', ['list', 'table', 'inet', 'spy']), /counter packets 0 /);
  fence.cli('intercept', '-c', fence.configFile);
  await t.resolves(until('new rules are told of the member', () => lists(ours.host, 'members', peer.host.ipv4)));
  matches(t, fence.cli('intercept', '-c', fence.configFile), /were there already/);
});

// In a user namespace newer kernels let the rules send no marks, which an app without the label needs from `label` on.
for (const [stage, hasOwnUsers] of [
  ['enforce', false],
  ['accept', true],
] as const) {
  t.test(`a gateway at ${stage}, ${hasOwnUsers ? 'with' : 'without'} a user namespace`, { skip }, async (t) => {
    const lab = createLab({ name: `hold${++labs}` });
    const dist = copyDist();
    t.teardown(() => lab.close().then(dist.remove));
    const hosts = ['red-0', 'red-1', 'stranger'].map((name) => lab.addHost(name, { hasOwnUsers }));
    const [ours, peer, stranger] = (await Promise.all(hosts.map(startAnswering))) as [Member, Member, Member];
    const gateway = await startGateway(lab.addHost('node'), dist, { stage, transparent: HOLD });
    await gateway.setPods([ours, peer].map(({ host }) => ({ host, name: host.name, release: 'red' })));
    for (const name of ['red-0', 'red-1']) await gateway.process().waitFor(new RegExp(`guards default/${name}`));
    await until('the leases are taken', () => hasLease(ours.host) && hasLease(peer.host));
    await talks(t, ours, peer);
    await gateway.process().kill('SIGKILL');
    await talks(t, ours, peer);
    await isKeptApart(t, ours, stranger);
    gateway.start();
    await gateway.process().waitFor(/guards default\/red-0/);
    await until('the status says that it was away', async () =>
      /WAS AWAY/.test(JSON.stringify(await gateway.get('/api/v1/status'))),
    );
    await gateway.process().waitFor(/2 fences were down, frozen or short of CPU/);
    await talks(t, ours, peer);
  });
}

/** What the kernel passes while a fence is frozen or dead, in both families, with stand-ins for the members. */
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { encodeOrder, ORDER } from '../../src/proxy/transparent/hold/messages.ts';
import { POD_LAYOUT } from '../../src/proxy/transparent/kernel/layout.ts';
import { copyDist, FENCE_UID } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { including, lacks, matches } from '../matches.ts';
import { BRIEFLY, freeze, hasLease, introduce, isKeptApart, lists, setUp, startAnswering, talks } from './hold-kit.ts';
import { config, FAMILIES, type Member, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
t.jobs = 2;

const HOLD = { whenDown: 'hold' };

for (const stage of ['accept', 'enforce']) {
  t.test(`at ${stage}`, { skip }, async (t) => {
    const { ours, peer, outsider, fence } = await setUp(t, config(stage));
    await talks(t, ours, peer);
    t.equal(await fence.metric('away_frames'), 0);

    await t.test('the fence is dead', async (t) => {
      await fence.kill9();
      await talks(t, ours, peer);
      await isKeptApart(t, ours, outsider);
      const dial = `net.connect(7946, '${ours.host.ipv4}', () => process.exit()); setTimeout(process.exit, 5000, 1)`;
      t.equal(
        (await outsider.host.run(process.execPath, ['-e', dial])).ok,
        true,
        "a kubelet's probe of the port succeeds",
      );
      await fence.start('ready');
      await fence.process().waitFor(/the fence was down.* for \d+ s/);
      t.ok((await fence.metric('away_seconds')) >= 2, 'the next process knows for how long');
      t.ok((await fence.metric('away_frames', { outcome: 'passed' })) >= 8, 'and what the kernel passed');
      t.ok((await fence.metric('away_frames', { outcome: 'dropped' })) >= 8, 'and dropped');
      const { fences } = (await fence.status()) as Status;
      matches(t, fences[0]?.notes, including(/^FENCE DOWNTIME: the fence was down.* This ended \d+ s ago/));
    });

    await t.test('it is back, and gossip passes it again', async (t) => {
      await introduce(ours, peer);
      await talks(t, ours, peer);
      const counted = () => fence.metric('frames_total', { direction: 'inbound', kind: 'packet', verdict: 'pass' });
      const before = await counted();
      await ours.gets(/^udp /, () => peer.udp(ours.host.ipv4, 5));
      await until('the fence has counted it', async () => (await counted()) > before);
      t.notOk(
        lists(peer.host, 'away_peers', ours.host.ipv4),
        "the peer's kernel no longer lets its app past its fence",
      );
    });

    await t.test('the fence is frozen', async (t) => {
      const before = await fence.metric('away_frames', { outcome: 'passed' });
      const thaw = await freeze(t, fence, ours.host);
      await talks(t, ours, peer);
      await isKeptApart(t, ours, outsider);
      await thaw();
      const passed = async () => (await fence.metric('away_frames', { outcome: 'passed' })) - before;
      await until('the absence is counted', async () => (await passed()) >= 8);
    });

    lacks(t, fence.lines().join('\n'), /hold_missing/);
  });
}

t.test('a new owner of a known address sends no marks, and is kept out', { skip }, async (t) => {
  const { lab, ours, peer, fence } = await setUp(t, config('accept', HOLD));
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

t.test("a new owner's repeated SYN-ACK completes no connection past the fence", { skip }, async (t) => {
  const { lab, ours, peer, fence } = await setUp(t, config('accept', HOLD));
  await talks(t, ours, peer, ['ipv4']);
  await fence.kill9();
  const { ipv4, ipv6 } = peer.host;
  await peer.host.remove();
  const heir = await startMember(lab.addHost('heir', { ipv4, ipv6 }));
  ours.host.exec('ip', ['neigh', 'flush', 'all']);
  await until('the lease lapses', () => !hasLease(ours.host));
  // No SYN leaves after the first SYN-ACK, because the rules would judge each one anew.
  const syns = 'type filter hook output priority raw; ip daddr @answered tcp flags == syn drop';
  const synAcks =
    'type filter hook prerouting priority raw; tcp sport 7946 tcp flags == syn | ack counter add @answered { ip saddr }';
  const answered = 'set answered { type ipv4_addr; flags dynamic; }';
  ours.host.exec('nft', [`table inet spy { ${answered}; chain out { ${syns}; }; chain in { ${synAcks}; }; }`]);
  const answers = () => Number(/counter packets (\d+)/.exec(ours.host.exec('nft', ['list table inet spy']))?.[1]);
  const lines = await heir.during(async () => {
    const dialled = ours.tcp(ipv4, 9, { timeout: '4000' });
    await until('the first SYN-ACK has come', () => answers() > 0);
    // The rules forget an address's marks like this when the fence is back and the new owner sends a packet.
    ours.host.exec('nft', ['flush set inet ringfence marking4_7946']);
    await dialled;
  });
  t.ok(answers() > 1, 'the new owner has repeated its SYN-ACK');
  t.strictSame(lines, []);
});

t.test('a running fence keeps the marks of a member that is silent for long', { skip }, async (t) => {
  const { ours, peer } = await setUp(t, config('accept', HOLD));
  const set = 'inet ringfence marking4_7946';
  const silence = 'table inet silence { chain in { type filter hook prerouting priority raw; iif != lo drop; }; }';
  ours.host.exec('nft', [`${silence}; flush set ${set}`]);
  ours.host.exec('nft', [`add element ${set} { ${peer.host.ipv4} timeout 15m expires 5m }`]);
  await t.resolves(
    until('the marks are renewed', () => /expires 1\dm/.test(ours.host.exec('nft', [`list set ${set}`]))),
  );
});

t.test('the status names a member whose marks the network wipes', { skip }, async (t) => {
  const { ours, peer, fence } = await setUp(t, config('accept', HOLD));
  const wipe = 'chain in { type filter hook prerouting priority raw; ip dscp set 0; }';
  ours.host.exec('nft', [`table inet wipe { ${wipe}; }; flush set inet ringfence marking4_7946`]);
  await talks(t, ours, peer);
  const note = async () =>
    ((await fence.status()) as Status).fences[0]?.notes.find((one) => one.startsWith('NO DSCP MARKS'));
  await until('the note', async () => (await note()) !== undefined);
  matches(
    t,
    await note(),
    /^NO DSCP MARKS from peer-ipv4 [\d.]+: a pod or host that reuses that member's address could join/,
  );
  await fence.kill9();
  await talks(t, ours, peer);
});

t.test('at observe everybody passes, and no mark leaves', { skip }, async (t) => {
  const { ours, peer, outsider, fence } = await setUp(t, config('observe'));
  peer.host.exec('nft', [
    'table inet spy { chain in { type filter hook prerouting priority raw; ip dscp != 0 counter; }; }',
  ]);
  await talks(t, ours, peer, ['ipv4']);
  await freeze(t, fence, ours.host);
  await talks(t, ours, peer, ['ipv4']);
  await talks(t, ours, outsider);
  matches(t, peer.host.exec('nft', ['list', 'table', 'inet', 'spy']), /counter packets 0 /);
});

t.test('only the fence can add a member', { skip }, async (t) => {
  const { ours, outsider } = await setUp(t, config('accept', HOLD));
  const order = encodeOrder(7946, ORDER.addMember).toString('hex');
  const adds = (from: Host, address: string, uid: number, mark: number) => {
    const marking = `chain out { type filter hook output priority raw; udp dport 9 meta mark set ${mark}; }`;
    from.exec('nft', [`table inet marks { ${marking}; }`]);
    const send = `dgram.createSocket('udp4').send(Buffer.from('${order}', 'hex'), 9, '${address}', () => process.exit())`;
    from.exec('setpriv', ['--reuid', `${uid}`, process.execPath, '-e', send], { PATH: process.env['PATH'] });
    from.exec('nft', ['delete table inet marks']);
    return lists(ours.host, 'members', address);
  };
  const { ipv4 } = outsider.host;
  t.equal(adds(ours.host, ipv4, 0, POD_LAYOUT.marks.toFence), false, 'not root with the mark');
  t.equal(adds(ours.host, ipv4, FENCE_UID, 0), false, "not the fence's uid without it");
  t.equal(adds(outsider.host, ours.host.ipv4, FENCE_UID, POD_LAYOUT.marks.toFence), false, 'not a peer with both');
  t.equal(adds(ours.host, ipv4, FENCE_UID, POD_LAYOUT.marks.toFence), true);
});

// In a user namespace newer kernels let the rules send no marks, which an app without the label needs from `label` on.
for (const [stage, hasOwnUsers] of [
  ['enforce', false],
  ['accept', true],
] as const) {
  t.test(`a gateway at ${stage}, ${hasOwnUsers ? 'with' : 'without'} a user namespace`, { skip }, async (t) => {
    const lab = createLab({ name: `hold-${stage}` });
    const dist = copyDist();
    t.teardown(() => lab.close().then(dist.remove));
    const hosts = ['red-0', 'red-1', 'outsider'].map((name) => lab.addHost(name, { hasOwnUsers }));
    const [ours, peer, outsider] = (await Promise.all(hosts.map(startAnswering))) as [Member, Member, Member];
    const gateway = await startGateway(lab.addHost('node'), dist, { stage, transparent: hasOwnUsers ? HOLD : {} });
    await gateway.setPods([ours, peer].map(({ host }) => ({ host, name: host.name, release: 'red' })));
    for (const name of ['red-0', 'red-1']) await gateway.process().waitFor(new RegExp(`guards default/${name}`));
    await until('the leases are taken', () => hasLease(ours.host) && hasLease(peer.host));
    await talks(t, ours, peer);
    await gateway.process().kill('SIGKILL');
    await talks(t, ours, peer);
    await isKeptApart(t, ours, outsider);
    gateway.start();
    await gateway.process().waitFor(/guards default\/red-0/);
    await until('the status says that it was away', async () =>
      /FENCE DOWNTIME/.test(JSON.stringify(await gateway.get('/api/v1/status'))),
    );
    await gateway.process().waitFor(/2 fences were down/);
    await talks(t, ours, peer);
  });
}

/** The kernel fallback's datagrams are readable for members, and for nobody who takes over a member's address. */
import { chmodSync } from 'node:fs';
import { dirname } from 'node:path';
import t, { type Test } from 'tap';
import type { Lab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { freeze, hasLease, introduce, lists, setUp, startAnswering, talks } from './hold-kit.ts';
import { commandOf, config, digest, FAMILIES, type Member, OWN, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
t.jobs = 2;

/** The larger datagram is fragmented, so the kernel cannot leave its checksum to the network device. */
const SIZES = [21, 3_000];
const USER_MESSAGE = '08';
const SCRAMBLED_USER_MESSAGE = 'e3';

/** Sends datagrams that start with `sent`, and asserts that they arrive and start with `expected`. */
async function assertArrives(t: Test, from: Member, to: Member, sent: string, expected: string): Promise<void> {
  for (const family of FAMILIES) {
    for (const size of SIZES) {
      const pattern = new RegExp(`^udp \\S+ \\d+ ${size + sent.length / 2} `);
      const line = await to.gets(pattern, () => from.udp(to.host[family], size, { prefix: sent }));
      t.equal(line.split(' ').at(-1)?.slice(0, 2), expected, `${family}, ${size} bytes, to ${to.host.name}`);
    }
  }
}

async function replacePeer(lab: Lab, ours: Member, peer: Member): Promise<Member> {
  const { ipv4, ipv6 } = peer.host;
  await peer.host.remove();
  const newOwner = await startAnswering(lab.addHost('new-owner', { ipv4, ipv6 }));
  ours.host.exec('ip', ['neigh', 'flush', 'all']);
  return newOwner;
}

for (const stage of ['accept', 'enforce']) {
  t.test(`at ${stage}, while the sender's fence is down`, { skip }, async (t) => {
    const { lab, ours, peer, fence } = await setUp(t, config(stage));
    await talks(t, ours, peer);
    await freeze(t, fence, ours.host);
    await assertArrives(t, ours, peer, USER_MESSAGE, USER_MESSAGE);

    const newOwner = await replacePeer(lab, ours, peer);
    await assertArrives(t, ours, newOwner, USER_MESSAGE, SCRAMBLED_USER_MESSAGE);
    await assertArrives(t, ours, newOwner, OWN, '1f');

    for (const family of FAMILIES) await newOwner.udp(ours.host[family], 9);
    await t.test('after the new owner has responded', (t) =>
      assertArrives(t, ours, newOwner, USER_MESSAGE, SCRAMBLED_USER_MESSAGE),
    );

    await newOwner.host.fence(config('observe'), { until: 'ready' });
    await t.test("the rules of another ring's fence at observe do not restore it", (t) =>
      assertArrives(t, ours, newOwner, USER_MESSAGE, SCRAMBLED_USER_MESSAGE),
    );
  });
}

t.test("while the receiver's fence is down, and the sender's app bypasses its own", { skip }, async (t) => {
  // A periodic probe would reveal the new owner and end the bypass, so that no datagram would be left to scramble.
  const { lab, ours, peer, peersFence } = await setUp(t, config('enforce', {}, { probeInterval: '1h' }));
  await talks(t, ours, peer);
  await peersFence.kill9();
  await until('the lease expires', () => !hasLease(peer.host));
  await talks(t, ours, peer);
  // The ICMP error that reports a fence as down must not withdraw the announcement.
  for (const family of FAMILIES) {
    const set = `away_peers${family === 'ipv4' ? 4 : 6}_7946`;
    ours.host.exec('nft', [`flush set inet ringfence ${set}`]);
    await until('the sender knows that the fence is down', async () => {
      await ours.udp(peer.host[family], 1);
      return lists(ours.host, 'away_peers', peer.host[family]);
    });
  }
  await assertArrives(t, ours, peer, USER_MESSAGE, USER_MESSAGE);
  await assertArrives(t, ours, await replacePeer(lab, ours, peer), USER_MESSAGE, SCRAMBLED_USER_MESSAGE);
});

t.test('a member that sends from an address that it does not advertise stays readable', { skip }, async (t) => {
  const { ours, peer, fence } = await setUp(t, config('accept'));
  await talks(t, ours, peer);
  await freeze(t, fence, ours.host);
  const second = '10.77.0.200';
  ours.host.exec('ip', ['address', 'add', `${second}/32`, 'dev', 'eth0']);
  ours.host.exec('ip', ['route', 'add', peer.host.ipv4, 'dev', 'eth0', 'src', second]);
  const mark = peer.app.mark();
  const fromSecond = () => peer.app.lines(mark).filter((line) => line.startsWith(`udp ${second} `));
  // The kernel fallback drops this address, so a datagram is lost if a busy machine stalls the peer's fence.
  await until('a datagram arrives', async () => {
    await ours.udp(peer.host.ipv4, 20);
    return fromSecond().length > 0;
  });
  matches(t, fromSecond()[0], new RegExp(` ${digest(USER_MESSAGE, 20)} `));
});

t.test('a member whose nft is too old to restore datagrams gets them unchanged', { skip }, async (t) => {
  const { lab, ours, peer, fence, peersFence } = await setUp(t, config('accept'));
  await talks(t, ours, peer);
  t.ok(lists(ours.host, 'restoring', peer.host.ipv4), 'at first, the member restores them');

  const nft = peer.host.exec('sh', ['-c', 'command -v nft']).trim();
  const oldNft = lab.file('nft', `#!/bin/sh\nsed s/@ih/@unknown/ | exec ${nft} "$@"\n`);
  chmodSync(oldNft, 0o755);
  const [node, entry] = commandOf(peersFence.process().pid);
  const intercept = [`PATH=${dirname(oldNft)}`, node, entry, 'intercept', '-c', peersFence.configFile];
  peer.host.exec('nft', ['delete table inet ringfence']);
  const output = peer.host.exec('env', intercept);
  matches(t, output, /installed table inet ringfence/);
  matches(t, output, /WARNING: a reused address can read UDP gossip .* \(nft: .+\)/);
  await introduce(peer, ours);
  await talks(t, ours, peer);

  await freeze(t, fence, ours.host);
  await assertArrives(t, ours, peer, USER_MESSAGE, USER_MESSAGE);
});

t.test('with whenDown: hold, a member whose rules are removed stays reachable', { skip }, async (t) => {
  const { ours, peer, fence, peersFence } = await setUp(t, config('accept', { whenDown: 'hold' }));
  await talks(t, ours, peer);
  await freeze(t, fence, ours.host);
  await peersFence.kill9();
  peer.host.exec('nft', ['flush ruleset']);
  await assertArrives(t, ours, peer, USER_MESSAGE, USER_MESSAGE);
});

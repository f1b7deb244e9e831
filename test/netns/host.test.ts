/** A transparent fence on a host, beside a firewall, containers and VPNs. Each host is a network namespace of the lab. */
import t, { type Test } from 'tap';
import { DIST } from '../commands/cli/fence-process.ts';
import type { Host } from '../lab/lab.ts';
import { ipBatch } from '../lab/netns.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { hasLease, introduce, isKeptApart, lists, openLab, startAnswering, talks } from './hold-kit.ts';
import { CONTAINER, furnish, PUBLISHED, setupOf } from './host-kit.ts';
import {
  allFinished,
  config,
  digest,
  FAMILIES,
  FOREIGN,
  type Member,
  notReady,
  OWN,
  startMember,
  until,
} from './transparent-kit.ts';

const skip = requireTools(LAB_TOOLS);
t.jobs = 2;

/** The stand-in members run as this user. */
const ON_HOST = { host: { user: 'nobody' } };
const OTHER_UID = 1_234;
const AGAINST_SPOOFING =
  'table inet strict { chain input { type filter hook input priority filter; iif "lo" fib saddr type != local drop; }; }';
const [PLAIN, LABELLED] = [digest('08', 20), digest(`${OWN}08`, 20)];

/** A datagram and a stream from `from` arrive at `to` with the digest `wanted`, and from the address `source`. */
async function arrives(
  t: Test,
  from: Member,
  to: Member,
  way: { address: string; source: string; wanted: string; more?: object },
) {
  const { address, source, wanted, more } = way;
  const options = { port: '7946', ...more };
  const what = `from ${from.host.name} to ${address}`;
  const datagram = await to.gets(/^udp /, () => from.udp(address, 20, options));
  matches(t, datagram, new RegExp(`^udp ${source} \\d+ \\d+ ${wanted} `), `a datagram ${what}`);
  const stream = await to.gets(/^tcp /, async () =>
    t.equal((await from.tcp(address, 20, options)).answer, wanted, `the answer ${what}`),
  );
  matches(t, stream, new RegExp(`^tcp ${source} \\d+ ${wanted} `), `a stream ${what}`);
}

async function isFenced(t: Test, ours: Member, peer: Member): Promise<void> {
  for (const family of FAMILIES) {
    const [us, them] = [ours.host[family], peer.host[family]];
    await arrives(t, ours, peer, { address: them, source: us, wanted: LABELLED });
    await arrives(t, peer, ours, { address: us, source: them, wanted: PLAIN, more: { prefix: `${OWN}08` } });
  }
}

t.test('beside a firewall, a container and VPNs', { skip }, async (t) => {
  const lab = openLab(t);
  const host = lab.addHost('ours');
  const { container, reload } = furnish(lab, host, '7946, 9000');
  host.exec('ip', ['addr', 'add', `${PUBLISHED}/24`, 'dev', 'eth0']);
  const before = setupOf(host);
  const [ours, neighbour, inside, peer, far, foreigner] = await Promise.all([
    startMember(host),
    startMember(host, 9000, 9101, OTHER_UID),
    startMember(container),
    startMember(lab.addHost('peer')),
    startMember(lab.addHost('far')),
    startMember(lab.addHost('foreigner')),
  ]);
  const fence = await host.fence(config('enforce', ON_HOST, { drainGrace: '0s' }), {
    until: 'ready',
    hasNetAdmin: true,
  });

  await t.test("the host's gossip is fenced", async (t) => {
    await isFenced(t, ours, peer);
    const lines = await ours.during(async () => {
      await foreigner.udp(host.ipv4, 20);
      await foreigner.udp(host.ipv4, 20, { prefix: `${FOREIGN}08` });
      matches(t, (await foreigner.tcp(host.ipv4, 20, { prefix: `${FOREIGN}08` })).text, /label/);
      await inside.udp(host.ipv4, 20);
      await inside.tcp(host.ipv4, 20, { timeout: '500' });
    });
    t.strictSame(lines, [], 'nothing foreign arrives, from a container neither');
    await allFinished(ours, peer);
  });

  await t.test('other traffic is untouched', async (t) => {
    const untouched = (from: Member, to: Member, address: string, source: string, more = {}) =>
      arrives(t, from, to, { address, source, wanted: PLAIN, more });
    await untouched(peer, inside, PUBLISHED, peer.host.ipv4);
    await untouched(inside, far, far.host.ipv4, host.ipv4);
    const answer = await inside.gets(/^udp /, () => far.udp(host.ipv4, 20));
    matches(t, answer, containing(PLAIN), "the answer to a masqueraded container, at the host's gossip port");
    peer.host.exec('ip', ['route', 'add', CONTAINER, 'via', host.ipv4]);
    await untouched(peer, inside, CONTAINER, peer.host.ipv4);
    await untouched(neighbour, inside, CONTAINER, '172.17.0.1');
    await untouched(neighbour, peer, peer.host.ipv4, host.ipv4);
    await untouched(peer, neighbour, host.ipv4, peer.host.ipv4, { port: '9000' });
    await allFinished(ours, peer, neighbour);
    const now = setupOf(host).join('\n');
    const gone = before.flatMap((text) => text.split('\n')).filter((line) => !now.includes(line));
    t.strictSame(gone, [], "others' rules and routes are still there");
  });

  const isRestored = async (t: Test, damage: () => void, what: RegExp) => {
    const mark = fence.process().mark();
    damage();
    await fence.process().waitFor(what, undefined, mark);
    await until('the lease is back', () => hasLease(host));
    await isFenced(t, ours, peer);
  };
  await t.test("a firewall's reload", (t) => isRestored(t, reload, /rules_restored.*installed table inet ringfence/));
  await t.test('a VPN whose routing rule gets before ours', async (t) => {
    const rule = 'not fwmark 0xca6d lookup main';
    await isRestored(t, () => ipBatch(host.namespace, [`rule add ${rule}`]), /rules_restored.*routing rule/);
    t.equal(host.exec('ip', ['rule']).match(/lookup 7946/g)?.length, 1, 'ours has moved');
    ipBatch(host.namespace, [`rule del ${rule}`]);
  });
  await t.test('a flushed routing table', (t) =>
    isRestored(t, () => ipBatch(host.namespace, ['route flush table 7946']), /rules_restored.*routing rule/),
  );

  await t.test('removal', async (t) => {
    const remove = () => fence.run('intercept', '-c', fence.configFile, '--remove');
    matches(t, await remove(), { ok: false, output: /the fence is running.*stop it first/ });
    await fence.stop();
    matches(t, await remove(), { ok: true });
    t.strictSame(setupOf(host), before, 'leaves the host as it was');
    await arrives(t, ours, peer, { address: peer.host.ipv4, source: host.ipv4, wanted: PLAIN });
  });
});

t.test('the hold, and a fence without NET_ADMIN', { skip }, async (t) => {
  const lab = openLab(t);
  const hosts = ['ours', 'peer', 'outsider'].map((name) => lab.addHost(name)) as [Host, Host, Host];
  const { container, reload } = furnish(lab, hosts[0], '7946');
  const [ours, peer, outsider, inside] = (await Promise.all([...hosts, container].map(startAnswering))) as [
    Member,
    Member,
    Member,
    Member,
  ];
  const start = ({ host }: Member) => host.fence(config('enforce', ON_HOST), { until: 'ready' });
  const [fence] = await Promise.all([start(ours), start(peer)]);
  await Promise.all([introduce(ours, peer), introduce(peer, ours)]);
  await talks(t, ours, peer);
  t.ok(lists(ours.host, 'marking', peer.host.ipv4), 'DSCP marks arrive');
  await fence.kill9();
  for (const family of FAMILIES) {
    await until(`an ICMP error tells the peer that the fence is away (${family})`, async () => {
      await peer.udp(ours.host[family], 1);
      return lists(peer.host, 'away_peers', ours.host[family]);
    });
  }
  await talks(t, ours, peer);
  await isKeptApart(t, ours, outsider);
  await arrives(t, inside, outsider, { address: outsider.host.ipv4, source: ours.host.ipv4, wanted: PLAIN });
  await fence.start('ready');
  reload();
  await t.resolves(fence.process().waitFor(/rules_at_risk.*lacks CAP_NET_ADMIN/), 'a flush is logged');
});

for (const stage of ['observe', 'enforce']) {
  t.test(`another program keeps gossip from passing the fence at ${stage}`, { skip }, async (t) => {
    const lab = openLab(t);
    const hosts = ['ours', 'peer', 'outsider'].map((name) => lab.addHost(name));
    const [ours, peer, outsider] = (await Promise.all(hosts.map(startAnswering))) as [Member, Member, Member];
    const { host } = ours;
    const filterBridges = (value: number) =>
      host.tryExec('sh', ['-c', `echo ${value} | tee /proc/sys/net/bridge/bridge-nf-call-ip*tables`]).ok;
    const hasBridgeFilter = filterBridges(0);
    ipBatch(host.namespace, [
      'link add br0 up type bridge forward_delay 0',
      'link set eth0 master br0',
      `addr del ${host.ipv4}/24 dev eth0`,
      `addr del ${host.ipv6}/64 dev eth0`,
      `addr add ${host.ipv4}/24 dev br0`,
      `addr add ${host.ipv6}/64 dev br0 nodad`,
    ]);
    const start = (member: Member) => member.host.fence(config(stage, ON_HOST), { until: 'ready' });
    const [fence] = await Promise.all([start(ours), start(peer)]);
    await Promise.all([introduce(ours, peer), introduce(peer, ours)]);
    await talks(t, ours, peer);

    const isHeld = async (why: RegExp, mend: () => void) => {
      await notReady(fence, why);
      await until('the lease lapses', () => !hasLease(host));
      await talks(t, ours, peer);
      if (stage === 'enforce') await isKeptApart(t, ours, outsider);
      mend();
      await fence.waitUntil('ready');
      await until('the lease is back', () => hasLease(host));
      await talks(t, ours, peer);
    };
    host.exec('nft', [AGAINST_SPOOFING]);
    await isHeld(/firewall drops packets on lo that have a member's source address/, () =>
      host.exec('nft', ['delete table inet strict']),
    );
    if (!hasBridgeFilter) return t.comment('NOTE: this kernel has no br_netfilter, so a filtered bridge is not tested');
    filterBridges(1);
    await isHeld(/br0 is a bridge/, () => filterBridges(0));
  });
}

t.test('a firewall rule blocks a fence that knows no members', { skip }, async (t) => {
  const lab = openLab(t);
  const [ours, peer] = await Promise.all([startAnswering(lab.addHost('ours')), startAnswering(lab.addHost('peer'))]);
  const fence = await ours.host.fence(config('observe', ON_HOST), { until: 'ready' });
  ours.host.exec('nft', [AGAINST_SPOOFING]);
  await ours.udp(peer.host.ipv4, 20);
  await notReady(fence, /firewall drops packets on lo/);
  await until('the lease expires', () => !hasLease(ours.host));
  await talks(t, ours, peer);
  t.notOk(lists(ours.host, 'members', peer.host.ipv4), 'the fence has not seen a member table');
});

t.test('a blocked fence does not report its running app as down', { skip }, async (t) => {
  const lab = openLab(t);
  const [ours, peer] = await Promise.all([startAnswering(lab.addHost('ours')), startAnswering(lab.addHost('peer'))]);
  const fence = await ours.host.fence(config('enforce', ON_HOST, { connect: '100ms' }), { until: 'ready' });
  ours.host.exec('nft', [AGAINST_SPOOFING]);
  await ours.udp(peer.host.ipv4, 20);
  await notReady(fence, /firewall drops packets on lo/);
  const connections = 3;
  for (let i = 0; i < connections; i++) {
    await peer.tcp(ours.host.ipv4, 20, { prefix: `${OWN}08` });
    t.equal(await fence.metric('app_up'), 1);
  }
  t.equal(
    await fence.metric('overload_dropped_total', { reason: 'app_unreachable' }),
    connections,
    'no connection reached the app',
  );
});

t.test('refusals', { skip }, async (t) => {
  const lab = openLab(t);
  const host = lab.addHost('ours');
  const intercept = (transparent: object = ON_HOST, stage = 'observe', cidr = '10.77.0.0/24') => {
    const file = lab.file('ringfence.yaml', JSON.stringify(config(stage, transparent)).replace('10.77.0.0/24', cidr));
    // With this file the namespace looks like the initial one.
    const pretend = 'mount -t tmpfs none /proc/sys/net/core && touch /proc/sys/net/core/netdev_max_backlog';
    return host.tryExec('unshare', [
      '-m',
      'sh',
      '-c',
      `${pretend} && exec ${process.execPath} ${DIST} intercept -c ${file} 2>&1`,
    ]);
  };
  const clean = setupOf(host);
  matches(
    t,
    intercept({}),
    { ok: false, output: /set transparent\.host \(docs\/install\/hosts\.md\)/ },
    'without the setting',
  );
  matches(t, intercept({ host: { user: 'no-such-user' } }), {
    ok: false,
    output: /this host has no user no-such-user/,
  });
  const routingRule = ['rule', 'add', 'pref', '7', 'fwmark', '0x10/0x10', 'lookup', '5'];
  host.exec('ip', routingRule);
  matches(t, intercept(), { ok: false, output: /matches fwmark 0x10\/0x10.*preference 7/ });
  host.exec('ip', ['rule', 'del', 'pref', '7']);
  for (const [rule, why] of [
    ['tcp dport 80 meta mark set 0x70', /uses the fence's mark 0x70 \(table ip balancer, chain post: /],
    ['counter ct mark set meta mark', /overwrites the marks of all connections.*table ip balancer, chain post: /],
  ] as const) {
    host.exec('nft', [`table ip balancer { chain post { type filter hook postrouting priority mangle; ${rule}; }; }`]);
    matches(t, intercept(), { ok: false, output: why });
    host.exec('nft', ['delete table ip balancer']);
  }
  if (host.tryExec('sh', ['-c', 'echo 1 > /proc/sys/net/bridge/bridge-nf-call-iptables']).ok) {
    const uplink = ['link add br0 up type bridge', 'addr add 10.78.0.1/24 dev br0', 'route add default via 10.78.0.9'];
    ipBatch(host.namespace, uplink);
    matches(t, intercept(), { ok: false, output: /uplink br0 is a bridge.*bridge-nf-call-iptables=1/ });
    ipBatch(host.namespace, ['link del br0']);
  }
  ipBatch(host.namespace, [
    'link add vpn0 up type veth peer name vpn1',
    'link set vpn1 up',
    'addr add 100.64.0.1/32 dev vpn0',
  ]);
  host.exec('nft', ['table ip vpn { chain ts-input { ip saddr 100.64.0.0/10 iifname != "vpn0" counter drop; }; }']);
  const overVpn = '100.64.0.0/10';
  matches(t, intercept(ON_HOST, 'observe', overVpn), { ok: false, output: /gossip over vpn0 cannot be fenced/ });
  for (const [stage, cidr, output] of [
    ['observe', '10.77.0.0/24', /^(?!.*WARNING)/s],
    // After a reboot no rules are there, and the member needs them all the same.
    ['enforce', overVpn, /WARNING: gossip over vpn0/],
  ] as const) {
    matches(t, intercept(ON_HOST, stage, cidr), { ok: true, output });
    host.exec(process.execPath, [
      DIST,
      'intercept',
      '--remove',
      '-c',
      lab.file('remove.yaml', JSON.stringify(config(stage, ON_HOST))),
    ]);
  }
  host.exec('nft', ['delete table ip vpn']);
  ipBatch(host.namespace, ['link del vpn0']);
  t.strictSame(setupOf(host), clean, 'nothing was installed');

  const first = intercept();
  t.ok(first.ok, first.output);
  lacks(t, first.output, 'WARNING');
  host.exec('ip', routingRule);
  matches(
    t,
    intercept(),
    { ok: true, output: /WARNING: .*matches fwmark/ },
    'a later clash does not keep the fence from restarting',
  );

  await startMember(host, 7946, 9100, OTHER_UID);
  const fence = await host.fence(config('observe', ON_HOST));
  await t.resolves(
    notReady(fence, /has uid 1234.*set transparent\.host\.user to that program's user/),
    'an app of another user',
  );
});

/** At `observe` a gateway takes its rules out of a pod whose gossip does not get through them, and out of no other. */
import { cpSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { TEST_INTERVAL_MS } from '../../src/modes/gateway/guard/rules-watch.ts';
import { copyDist, FENCE_UID } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { fetchIn } from '../lab/http.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { type Member, sleep, startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

/** Long enough for several proofs that fail, and for the removal of the rules. */
const VERDICT_MS = 6_000;

/** Adds a table of another program to the pod. */
const firewall = (hook: string, rule: string) => (host: Host) =>
  host.exec('nft', [`table inet other { chain at_${hook} { type filter hook ${hook} priority 0; ${rule}; }; }`]);
const routing = (rule: string) => (host: Host) => host.exec('ip', rule.split(' '));

/** Each leaves the gossip of a pod without a fence alone. */
const FAULTS: Readonly<Record<string, { readonly cause: string; apply(host: Host): void }>> = {
  'main-first': { apply: routing('rule add pref 50 lookup main'), cause: "IPv4: the app's traffic" },
  'udp-in': {
    apply: firewall('input', 'meta l4proto udp meta mark 0x1 drop'),
    cause: 'IPv4: intercepted traffic does not arrive',
  },
  'tcp-in': {
    apply: firewall('input', 'meta mark 0x1 tcp dport 7946 reject with tcp reset'),
    cause: 'IPv4: TCP connections do not reach the fence',
  },
  'udp-on': {
    apply: firewall('output', 'meta l4proto udp meta mark 0x4 drop'),
    cause: "IPv4: the fence's UDP packets are blocked",
  },
  'tcp-on': {
    apply: firewall('output', 'meta mark 0x4 tcp dport 7946 drop'),
    cause: "IPv4: the fence's TCP connections are blocked",
  },
  // As in a user namespace, where the rules did not know the fence's connections.
  'ct-mark': { apply: firewall('output', 'ct mark set 0'), cause: "IPv4: the app's TCP replies" },
};

async function setUp(t: Test, name: string, settings: object = { stage: 'observe' }) {
  const lab = createLab({ name });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const node = lab.addHost('node');
  // As in the image, the capabilities are only permitted, and the gateway must raise them in each thread.
  const binary = join(dist.root, 'node');
  cpSync(dist.node, binary, { dereference: true });
  node.exec('setcap', ['cap_net_raw,cap_sys_admin+p', binary]);
  const gateway = await startGateway(node, { ...dist, node: binary }, settings);
  const pod = (host: Host, annotations = {}) => ({ host, name: host.name, release: host.name, annotations });
  const whyUnfenced = async ({ name }: Host) => {
    const status = (await gateway.get('/api/v1/status')) as Status;
    return status.gateway?.pods.find((one) => one.name === `default/${name}`)?.why ?? '';
  };
  const log = () => gateway.process().lines().join('\n');
  return { lab, dist, node, gateway, pod, whyUnfenced, log };
}

const hasRules = (host: Host) => host.exec('nft', ['list', 'tables']).includes('ringfence');

async function assertGossip(t: Test, one: Member, other: Member, family: 'ipv4' | 'ipv6' = 'ipv4'): Promise<void> {
  for (const [from, to] of [
    [one, other],
    [other, one],
  ] as const) {
    await to.gets(/^udp /, () => from.udp(to.host[family], 100));
    const { md5, answer } = await from.tcp(to.host[family], 100);
    t.equal(answer, md5, `${from.host.name} reaches ${to.host.name}`);
  }
}

t.test('pods whose own rules clash with those of the gateway', { skip }, async (t) => {
  const { lab, dist, node, gateway, pod, whyUnfenced, log } = await setUp(t, 'gw-proof');
  const peer = await startMember(lab.addHost('peer'));
  const broken = await Promise.all(
    Object.entries(FAULTS).map(async ([name, { apply, cause }]) => {
      const host = lab.addHost(name);
      apply(host);
      return { cause, host, member: await startMember(host) };
    }),
  );
  const [strict, noApp] = [lab.addHost('strict'), lab.addHost('no-app')];
  for (const host of [strict, noApp]) FAULTS['ct-mark']?.apply(host);
  await gateway.setPods([
    ...broken.map(({ host }) => pod(host)),
    pod(noApp),
    pod(strict, { 'ringfence.dev/stage': 'accept' }),
  ]);

  for (const { host, member, cause } of broken) {
    await t.test(host.name, async (t) => {
      await gateway.process().waitFor(new RegExp(`cannot fence default/${host.name}: gossips without a fence`));
      matches(t, await whyUnfenced(host), containing(cause));
      await until('the rules are gone', () => !hasRules(host));
      await assertGossip(t, member, peer);
    });
  }
  await until('a fault is found before the app listens', async () =>
    /app's TCP replies/.test(await whyUnfenced(noApp)),
  );
  t.equal(hasRules(strict), true, 'at accept the rules stay');
  t.equal(await whyUnfenced(strict), '');
  t.equal(await gateway.isReady(), true, 'an update does not wait for these pods');
  const { output } = await node.run(dist.node, [dist.entry, 'status', '--verbose']);
  matches(t, output, /default\/udp-in: gossips without a fence/);
  t.equal(log().match(/cannot fence default\/ct-mark/g)?.length, 1, 'the log names a pod once');
});

t.test('a pod that breaks later is tried again without harm, until it is mended', { skip }, async (t) => {
  const { lab, gateway, pod, whyUnfenced, log } = await setUp(t, 'gw-retry');
  const [member, peer] = await Promise.all([startMember(lab.addHost('pod')), startMember(lab.addHost('peer'))]);
  const { host } = member;
  const swallowed = await startMember(lab.addHost('swallowed'));
  await gateway.setPods([pod(host), pod(swallowed.host)]);
  for (const name of ['pod', 'swallowed']) await gateway.process().waitFor(new RegExp(`guards default/${name},`));
  await assertGossip(t, member, peer);
  await assertGossip(t, swallowed, peer, 'ipv6');
  routing('-6 rule add pref 50 fwmark 0x4 blackhole')(swallowed.host);
  // The two counters see all gossip that the gateway's rules take, in either direction.
  firewall('input', `ip saddr ${peer.host.ipv4} socket transparent 1 counter drop`)(host);
  firewall('input', `ip daddr ${peer.host.ipv4} counter drop`)(host);
  firewall('input', 'meta mark 0x1 drop')(host);
  await gateway.process().waitFor(/cannot fence default\/pod/);
  await gateway.process().waitFor(/cannot fence default\/swallowed: .*IPv6: the fence's traffic/);
  await until('the rules are gone', () => !hasRules(host) && !hasRules(swallowed.host));
  await assertGossip(t, swallowed, peer, 'ipv6');

  const taken = () => host.exec('nft', ['list', 'table', 'inet', 'other']);
  const before = taken();
  const starts = () => log().match(/"default\/pod".*fence started/g)?.length ?? 0;
  const startsBefore = starts();
  await until('two more tries', async () => {
    await Promise.all([member.udp(peer.host.ipv4, 100), peer.udp(host.ipv4, 100)]);
    return starts() >= startsBefore + 2;
  });
  t.equal(taken(), before, 'no gossip went through the rules');

  host.exec('nft', ['delete', 'table', 'inet', 'other']);
  await until('the pod has its fence again', async () => (await whyUnfenced(host)) === '');
  lacks(t, host.exec('nft', ['list', 'ruleset']), /oif != "lo" return/, 'the trial is over');
  await assertGossip(t, member, peer);
  lacks(t, log(), /guards default\/swallowed,.*guards default\/swallowed,/s, 'trials test the family that failed');
});

t.test('later rules that block only the way to or from other members', { skip }, async (t) => {
  const { lab, gateway, pod, log } = await setUp(t, 'gw-way');
  const start = (name: string) => startMember(lab.addHost(name));
  const all = await Promise.all([start('egress'), start('spoofing'), start('peer')]);
  const [egress, spoofing, peer] = all;
  await gateway.setPods(all.map(({ host }) => ({ ...pod(host), release: 'ring' })));
  for (const { host } of all) await gateway.process().waitFor(new RegExp(`guards default/${host.name},`));
  firewall('output', `meta skuid ${FENCE_UID} ip daddr ${egress.host.ipv4} drop`)(peer.host);
  firewall('output', `meta skuid ${FENCE_UID} oif != "lo" drop`)(egress.host);
  firewall('input', 'iif "lo" fib saddr type != local drop')(spoofing.host);
  await gateway.process().waitFor(/cannot fence default\/egress: .*do not leave the pod/);
  await gateway.process().waitFor(/cannot fence default\/spoofing: .*with a member's source address/);
  await until('the rules are gone', () => !hasRules(egress.host) && !hasRules(spoofing.host));
  await assertGossip(t, egress, spoofing);
  await sleep(VERDICT_MS);
  lacks(t, log(), /cannot fence default\/peer/, 'a rule about one member costs no fence');
  t.equal(log().match(/guards default\//g)?.length, all.length, 'trials find the same');
});

t.test('healthy pods keep their rules, and notice nothing', { skip }, async (t) => {
  const { lab, node, gateway, pod, log } = await setUp(t, 'gw-healthy');
  const member = await startMember(lab.addHost('pod', { hasOwnUsers: true }));
  const noApp = lab.addHost('no-app');
  const ipv4Only = lab.addHost('ipv4-only', { ipv6: 'fe80::99' });
  firewall('output', 'meta nfproto ipv6 drop')(ipv4Only);
  const stuck = lab.addHost('stuck');
  const neverAccepts = `
    require('node:net').createServer().listen({ port: 7946, backlog: 1 }, () => {
      for (let i = 0; i < 3; i++) require('node:net').connect(7946, '127.0.0.1');
      process.nextTick(() => { console.log('up'); process.kill(process.pid, 'SIGSTOP'); });
    });`;
  await stuck.spawn(process.execPath, ['-e', neverAccepts], { uid: FENCE_UID + 1 }).waitFor(/^up$/);
  const hosts = [member.host, noApp, ipv4Only, stuck];
  for (const host of hosts) {
    host.exec('ip', ['route', 'add', 'default', 'via', node.ipv4]);
    firewall('postrouting', 'oif != "lo" meta l4proto { tcp, udp } counter')(host);
  }
  await gateway.setPods(hosts.map((host) => pod(host)));
  for (const { name } of hosts) await gateway.process().waitFor(new RegExp(`guards default/${name},`));

  // The gateway gets a twentieth of the time, in slices that are further apart than any of its time-outs.
  const { pid } = gateway.process();
  for (const endMs = Date.now() + TEST_INTERVAL_MS + VERDICT_MS; Date.now() < endMs;) {
    process.kill(pid, 'SIGSTOP');
    await sleep(1_200);
    process.kill(pid, 'SIGCONT');
    await sleep(60);
  }
  await sleep(VERDICT_MS);

  lacks(t, log(), /cannot fence/);
  t.strictSame(log().match(/cannot be tested now: [\w ]+/g), ['cannot be tested now: a listen backlog is full']);
  for (const host of hosts) {
    t.equal(hasRules(host), true, host.name);
    matches(t, host.exec('nft', ['list', 'table', 'inet', 'other']), /counter packets 0 /, 'nothing left the pod');
    lacks(t, host.exec('nft', ['list', 'counters']), /packets [1-9]/, 'nothing bypassed the fence');
  }
  t.strictSame(member.app.lines(), ['up'], 'the app saw nothing');
  const metrics = await fetchIn(node, 'http://127.0.0.1:9746/metrics');
  const counts = metrics
    .split('\n')
    .filter((line) => /^ringfence_\w*(frames|reject|dropped|knocks)\w*_total/.test(line));
  t.not(counts.length, 0);
  t.strictSame(
    counts.filter((line) => !line.endsWith(' 0')),
    [],
    'the fences counted nothing',
  );
});

t.test("during an update, the old gateway's trial leaves the new gateway's rules alone", { skip }, async (t) => {
  const { lab, gateway, pod } = await setUp(t, 'gw-second');
  const host = lab.addHost('pod');
  FAULTS['ct-mark']?.apply(host);
  await gateway.setPods([pod(host)]);
  const old = gateway.process();
  await old.waitFor(/cannot fence default\/pod/);
  // The old gateway logs its reason once, and may do so before the new one has finished.
  const mark = old.mark();
  gateway.start({ stage: 'accept' });
  await gateway.process().waitFor(/guards default\/pod,/);
  await old.waitFor(/another gateway|guards default\/pod,/, undefined, mark);
  t.equal(hasRules(host), true);
  lacks(t, host.exec('nft', ['list', 'ruleset']), /oif != "lo" return/, 'they are the full rules');
});

t.test('a pod keeps its rules in a ring that enforces, and for a family that it does not use', { skip }, async (t) => {
  const { lab, gateway, pod, whyUnfenced, log } = await setUp(t, 'gw-ring', {});
  const [peer, fresh, early, closed] = [
    lab.addHost('peer'),
    lab.addHost('fresh'),
    lab.addHost('early'),
    lab.addHost('closed'),
  ];
  for (const host of [fresh, early]) FAULTS['udp-in']?.apply(host);
  firewall('input', 'meta nfproto ipv6 drop')(closed);
  const inRing = (host: Host) => ({ ...pod(host), release: 'ring' });
  await gateway.setPods([inRing(early), inRing(peer), pod(closed)]);
  await gateway.process().waitFor(/cannot fence default\/early/);
  await gateway.post('/api/v1/stage', { fence: 'default/peer', stage: 'enforce', force: true });
  await gateway.setPods([inRing(early), inRing(peer), pod(closed), inRing(fresh)]);
  await until('the pod without rules has them again', async () => (await whyUnfenced(early)) === '');
  await sleep(VERDICT_MS);
  lacks(t, log(), /cannot fence default\/fresh/);
  lacks(t, log(), /cannot fence default\/closed/);
  for (const host of [fresh, early, closed]) t.equal(hasRules(host), true, host.name);
});

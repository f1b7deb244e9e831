/** A pod's rules know its addresses from a set. Gossip for an address that the set lacks must not reach the app unfenced. */
import t from 'tap';
import type { Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { config, counter, FAMILIES, FOREIGN, grown, OWN, pair, startMember } from './transparent-kit.ts';

const skip = requireTools(LAB_TOOLS);

const NEW_ADDRESSES = { ipv4: '10.77.0.91', ipv6: 'fd77::91' } as const;
const foreign = { prefix: `${FOREIGN}08` };
const labelled = { prefix: `${OWN}08` };

function addAddress(host: Host, address: string, device = 'eth0'): void {
  const [length, options] = address.includes(':') ? [64, ['nodad']] : [24, []];
  host.exec('ip', ['addr', 'add', `${address}/${length}`, 'dev', device, ...options]);
}

function ownAddresses(host: Host): string {
  return ['own4', 'own6'].map((set) => host.exec('nft', ['list', 'set', 'inet', 'ringfence', set])).join('');
}

/** Sends a foreign datagram, also to a broadcast or multicast address. */
function cast(host: Host, to: string): void {
  const type = to.includes(':') ? 'udp6' : 'udp4';
  const prepare = type === 'udp4' ? `s.setBroadcast(true); s.setMulticastInterface('${host.ipv4}');` : '';
  const code = `const s = require('node:dgram').createSocket('${type}'); s.bind(0, () => { ${prepare}
    s.send(Buffer.from('${foreign.prefix}', 'hex'), 7946, '${to}', (error) => { s.close(); if (error) throw error; }); });`;
  host.exec('env', ['-u', 'NODE_OPTIONS', process.execPath, '-e', code]);
}

t.test('no packet is lost for addresses that are older than the rules', { skip }, async (t) => {
  const { ours, bare, fence } = await pair(t, 'seeded', config('enforce'));
  fence.cli('intercept', '-c', fence.configFile, '--remove');
  for (const family of FAMILIES) addAddress(ours.host, NEW_ADDRESSES[family]);
  fence.cli('intercept', '-c', fence.configFile);
  for (const to of FAMILIES.flatMap((family) => [ours.host[family], NEW_ADDRESSES[family]])) {
    matches(t, await ours.gets(/^udp/, () => bare.udp(to, 10, labelled)), / 11 /, `${to}: the label is stripped`);
  }
  t.equal(counter(ours.host, 'bypass_in'), 0);
});

t.test('an address that is added while the fence runs', { skip }, async (t) => {
  const { ours, bare, fence } = await pair(t, 'fresh', config('enforce', { tcpSource: 'pod' }));
  for (const family of FAMILIES) {
    const to = NEW_ADDRESSES[family];
    addAddress(ours.host, to);
    const seen = await ours.during(async () => {
      await bare.udp(to, 10);
      await Promise.all([bare.udp(to, 10), bare.tcp(to, 10)]);
    });
    t.strictSame(seen, [], `${to}: nothing unlabelled gets in`);
    matches(t, await ours.gets(/^udp/, () => bare.udp(to, 10, labelled)), / 11 /, `${to}: a member's datagram does`);
  }
  const rejected = () => fence.metric('rejected_total', { reason: 'label_missing', direction: 'inbound' });
  t.equal(await grown(4, rejected), 4, 'the fence inspects all but the first packet for each address');
  t.equal(counter(ours.host, 'bypass_in'), 2, 'which the kernel drops');
});

t.test('an address that is added while the fence is down', { skip }, async (t) => {
  const { lab, ours, bare, fence } = await pair(t, 'down', config('enforce', { whenDown: 'hold' }));
  const member = await startMember(lab.addHost('member'));
  await fence.process().kill('SIGKILL');
  const facts = ['holding_7946 { 0 }', 'trusting_7946 { 0 }'];
  const members = [`members4_7946 { ${member.host.ipv4} }`, `members6_7946 { ${member.host.ipv6} }`];
  ours.host.exec('nft', [[...facts, ...members].map((element) => `add element inet ringfence ${element}`).join('; ')]);
  // Without its mark, only the check of the address stops a packet.
  const clearMarks = 'table inet other { chain pre { type filter hook prerouting priority 0; meta mark set 0; }; }';

  for (const [suffix, prepare] of [
    ['', () => {}],
    ['0', () => ours.host.exec('nft', [clearMarks])],
  ] as const) {
    prepare();
    for (const family of FAMILIES) {
      const [byUdp, byTcp] = [11, 12].map((last) => `${family === 'ipv4' ? '10.77.0.' : 'fd77::'}${last}${suffix}`) as [
        string,
        string,
      ];
      for (const address of [byUdp, byTcp]) addAddress(ours.host, address);
      const seen = await ours.during(async () => {
        const stream = bare.tcp(byTcp, 10, { timeout: '2500' });
        for (let i = 0; i < 3; i++) await bare.udp(byUdp, 10, foreign);
        await stream;
      });
      t.strictSame(seen, [], `${byUdp}, ${byTcp}: an unknown peer does not reach the app`);
      await t.resolves(
        ours.gets(/^udp/, () => member.udp(byUdp, 10)),
        "a member's datagram does",
      );
      await t.resolves(
        ours.gets(/^tcp/, () => member.tcp(byTcp, 10)),
        'and so does its stream',
      );
    }
  }
});

t.test('at `observe`, the first packet for a new address is not dropped', { skip }, async (t) => {
  const { ours, bare } = await pair(t, 'observe', config('observe'));
  addAddress(ours.host, NEW_ADDRESSES.ipv4);
  addAddress(ours.host, NEW_ADDRESSES.ipv6);
  await t.resolves(ours.gets(/^udp/, () => bare.udp(NEW_ADDRESSES.ipv4, 10)));
  t.equal((await bare.tcp(NEW_ADDRESSES.ipv6, 10)).error, undefined);
  t.equal(counter(ours.host, 'bypass_in'), 0);
});

t.test('broadcast, multicast and anycast', { skip }, async (t) => {
  const { ours, bare, fence } = await pair(t, 'cast', config('enforce'));
  for (const { host } of [ours, bare]) {
    host.exec('ip', ['addr', 'change', `${host.ipv4}/24`, 'broadcast', '10.77.0.255', 'dev', 'eth0']);
    host.exec('ip', ['route', 'add', 'default', 'dev', 'eth0']);
  }
  // This gives the pod the subnet's anycast address.
  ours.host.exec('sh', ['-c', 'echo 1 > /proc/sys/net/ipv6/conf/all/forwarding']);
  const mark = ours.app.mark();
  for (const to of ['10.77.0.255', '255.255.255.255', '224.0.0.1', 'ff02::1%eth0', 'fd77::']) {
    const before = counter(ours.host, 'bypass_in');
    cast(bare.host, to);
    // The owner of an anycast address lets a second pass before it answers neighbour discovery.
    t.equal(await grown(before + 1, () => counter(ours.host, 'bypass_in')), before + 1, `${to}: dropped by the kernel`);
  }
  lacks(t, ownAddresses(ours.host), /\.255|224\.|ff02/, 'none of these counts as an address of the pod');

  // The kernel cannot tell these from a new address: anycast, and a subnet's broadcast in a unicast frame. From the second packet on, the fence gets them.
  const [{ address: mac }] = JSON.parse(ours.host.exec('ip', ['-j', 'link', 'show', 'eth0']));
  bare.host.exec('ip', ['route', 'del', 'broadcast', '10.77.0.255', 'table', 'local']);
  bare.host.exec('ip', ['route', 'flush', 'table', 'local', 'type', 'broadcast']);
  bare.host.exec('ip', ['neigh', 'replace', '10.77.0.255', 'lladdr', mac, 'dev', 'eth0']);
  for (const to of ['10.77.0.255', '10.77.0.255', 'fd77::']) cast(bare.host, to);
  t.equal(await grown(2, () => fence.metric('rejected_total', { direction: 'inbound' })), 2, 'the fence rejects them');
  await fence.process().kill('SIGKILL');
  await ours.during(async () => {
    for (const to of ['10.77.0.255', 'fd77::']) cast(bare.host, to);
  });
  t.strictSame(ours.app.lines(mark), [], 'the app gets none of them, also while the fence is down');
});

t.test('a connection that another program redirects from a virtual address', { skip }, async (t) => {
  const { ours, bare } = await pair(t, 'virtual', config('enforce'));
  const redirect = 'type nat hook prerouting priority dstnat; ip daddr 10.88.0.1 tcp dport 7946 redirect;';
  ours.host.exec('nft', [`table ip other { chain pre { ${redirect} }; }`]);
  bare.host.exec('ip', ['route', 'add', '10.88.0.1', 'via', ours.host.ipv4]);
  t.equal((await bare.tcp('10.88.0.1', 10)).error, undefined, 'is left to that program, as with any mesh');
});

t.test('gossip that the pod forwards for others is left alone', { skip }, async (t) => {
  const { lab, ours, bare, fence } = await pair(t, 'router', config('enforce'));
  const far = await startMember(lab.addHost('far'));
  ours.host.exec('sysctl', ['-qw', 'net.ipv4.ip_forward=1', 'net.ipv6.conf.all.forwarding=1']);
  for (const [family, to] of [
    ['ipv4', '10.88.0.1'],
    ['ipv6', 'fd88::1'],
  ] as const) {
    addAddress(far.host, to, 'lo');
    bare.host.exec('ip', ['route', 'add', to, 'via', ours.host[family]]);
    ours.host.exec('ip', ['route', 'add', to, 'via', far.host[family]]);
    await t.resolves(
      far.gets(/^udp/, () => bare.udp(to, 10, foreign)),
      `${to}: a datagram`,
    );
    t.equal((await bare.tcp(to, 10, foreign)).error, undefined, `${to}: a stream`);
  }
  t.equal(await fence.metric('rejected_total'), 0);
  lacks(t, ownAddresses(ours.host), /10\.88|fd88/);
});

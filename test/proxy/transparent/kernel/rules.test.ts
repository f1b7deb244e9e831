import t from 'tap';
import { parseCounters } from '../../../../src/proxy/transparent/kernel/bypass.ts';
import {
  type IpRule,
  isOwnRoute,
  isOwnRule,
  isRefused,
  localAddressesIn,
  refuseHostNetwork,
  refuseOptions,
  refuseOtherTable,
  refuseRouting,
} from '../../../../src/proxy/transparent/kernel/host-checks.ts';
import {
  type FencePorts,
  type InterceptOptions,
  renderRemoval,
  renderRules,
  renderTables,
  renderWatchOnly,
  signatureOf,
} from '../../../../src/proxy/transparent/kernel/rules.ts';
import { containing, lacks, matches } from '../../../matches.ts';
import { matchesSnapshot } from '../../../snapshot.ts';

const TRACES: FencePorts = { fence: 'traces', port: 7946, peerPorts: [7950, 7946], proxyPort: 17_946 };
const OPTIONS: InterceptOptions = { fences: [TRACES], uid: 7946 };
/** A Consul server's. */
const TWO: InterceptOptions = {
  ...OPTIONS,
  fences: [
    { fence: 'lan', port: 8301, peerPorts: [8311], proxyPort: 17_946 },
    { fence: 'wan', port: 8302, peerPorts: [], proxyPort: 17_947 },
  ],
};

t.test('the whole text', async (t) => {
  matchesSnapshot(t, 'nftables/one-fence', renderRules(OPTIONS));
  matchesSnapshot(t, 'nftables/two-fences-without-fallback', renderTables({ ...TWO, without: 'hold' }));
});

const chainOf = (text: string, name: string) => text.split(`chain ${name} {`)[1]?.split('\n  }')[0] ?? '';

t.test('what the rules must never lose', async (t) => {
  const closed = renderTables(OPTIONS);
  t.ok(closed.startsWith(renderRemoval()), 'replaced in one transaction');
  const chain = (name: string) => chainOf(closed, name);
  lacks(t, chain('out_udp'), /ct mark/, 'UDP has no connection marks: the app and the fence share the connection');
  matches(t, chain('out_udp'), /udp sport 7946/, 'datagrams from the gossip port');
  const reply =
    chain('out_tcp')
      .split('\n')
      .find((line) => line.includes('ct direction reply')) ?? '';
  lacks(t, reply, /skuid/, 'the reply rule must not ask for a uid');
  matches(
    t,
    chain('out_tcp'),
    /ct direction original tcp dport .* ct mark set 0x4/,
    'only what the fence dials is marked',
  );
  matches(t, chain('fence_7946').trim().split('\n').at(-1), /counter name bypass_in drop$/, 'the way in ends closed');
  matches(t, chain('fence_7946'), /iif "lo" counter name bypass_out drop$/m, 'and the way out');
  matches(
    t,
    chain('out_tcp'),
    /tcp sport 7946 meta skuid != 7946 .*@observing_7946 meta mark set 0x1/,
    'nor leaves a segment of the app itself',
  );
  matches(t, chain('pod_post'), /oif "lo" return\s+meta mark 0x1 jump leaked/);
  matches(t, chain('leaked'), /counter name bypass_out drop/);
});

t.test("a pod's rules need neither nft_socket nor a FIB module", async (t) => {
  const variants = [{}, { marksSockets: true }, { isTrial: true }, { without: 'marks' }, { without: 'hold' }] as const;
  const texts = [OPTIONS, TWO].flatMap((options) => [
    ...variants.map((variant) => renderTables({ ...options, ...variant })),
    renderWatchOnly(options.fences, []),
  ]);
  for (const text of texts) lacks(t, text, /\s(fib|socket) /);
});

t.test("a pod's addresses", async (t) => {
  const routes = [
    { type: '2', dst: '10.0.0.7', table: '255' },
    { type: '2', dst: 'fd00::7', table: '255' },
    { type: '2', dst: '127.0.0.0/8', table: '255' },
    { type: '3', dst: '10.0.0.255', table: '255' },
    { type: '4', dst: 'fd00::', table: '255' },
    { type: '2', dst: '10.0.0.8', table: '100' },
    { dst: '10.0.0.1' },
  ];
  const addresses = localAddressesIn(routes);
  t.strictSame(addresses, ['10.0.0.7', 'fd00::7'], 'only unicast addresses of the table `local`');
  const text = renderTables(OPTIONS, addresses);
  matches(t, text, /own4 \{ 10.0.0.7 \}\n.* own6 \{ fd00::7 \}/);
  matches(t, text, containing(signatureOf(OPTIONS)), 'a new address is no reason to reinstall the rules');
});

t.test('numbers stand where they belong', async (t) => {
  const fences = [{ fence: 'traces', port: 1111, peerPorts: [], proxyPort: 2222 }];
  const text = renderTables({ fences, uid: 3333 });
  lacks(t, text, /7946|7950/);
  matches(t, text, /tcp dport 1111 meta mark set 0x1/);
  matches(t, text, /tproxy ip6 to \[::1\]:2222/);
  matches(t, text, /meta skuid 3333 return/);
});

t.test('two fences', async (t) => {
  const text = renderTables(TWO);
  const fromApp = chainOf(text, 'from_app');
  const order = ['sport 8301', 'sport 8302', 'dport { 8301, 8311 }', 'dport 8302'].map((port) => fromApp.indexOf(port));
  t.ok((order[0] as number) > 0);
  t.strictSame(
    order,
    order.toSorted((a, b) => a - b),
    "the app's own port says whose its traffic is, before the peer's",
  );
  for (const [port, proxyPort] of [
    [8301, 17_946],
    [8302, 17_947],
  ]) {
    matches(t, chainOf(text, `fence_${port}`), containing(`tproxy ip to 127.0.0.1:${proxyPort} accept`));
    matches(t, chainOf(text, `fence_${port}`), containing(`counter name bypass_in_${port} drop`));
  }
});

const counter = (name: string, packets: unknown) => ({
  counter: { family: 'inet', table: 'ringfence', name, handle: 1, packets, bytes: 84 },
});

t.test('both counters are read from what nft prints', async (t) => {
  const answer = { nftables: [{ metainfo: {} }, counter('bypass_in', 7), counter('bypass_out', 0)] };
  t.strictSame(parseCounters(JSON.stringify(answer), 7946), { inbound: 7, outbound: 0 });
});

t.test('beside another fence, the own ones', async (t) => {
  const [lan, wan] = [8301, 8302].map((port) => [counter(`bypass_in_${port}`, port), counter(`bypass_out_${port}`, 1)]);
  const answer = JSON.stringify({ nftables: [...(lan ?? []), ...(wan ?? [])] });
  t.strictSame(parseCounters(answer, 8302), { inbound: 8302, outbound: 1 });
});

t.test('half an answer, or none, is no count', async (t) => {
  const answers = [{ nftables: [counter('bypass_in', 7)] }, { nftables: [] }, {}, [], null, 'x'];
  for (const answer of answers) t.equal(parseCounters(JSON.stringify(answer), 1), undefined, JSON.stringify(answer));
  t.equal(parseCounters('', 1), undefined);
  t.equal(
    parseCounters(JSON.stringify({ nftables: [counter('bypass_in', '7'), counter('bypass_out', 1)] }), 1),
    undefined,
  );
});

t.test('options', async (t) => {
  const lan = { ...TRACES, fence: 'lan', port: 8301, peerPorts: [], proxyPort: 17_947 };
  const why = (change: Partial<FencePorts>, more: Partial<InterceptOptions> = {}) =>
    refuseOptions({ ...OPTIONS, fences: [{ ...TRACES, ...change }, lan], ...more });
  t.equal(why({}), undefined);
  matches(t, why({}, { fences: [] }), /no fence/);
  matches(t, why({}, { uid: 1337 }), /Istio/);
  matches(t, why({}, { uid: 0 }), /uid 0 /);
  matches(t, why({ proxyPort: 7950 }), /7950 is also a gossip port/);
  matches(t, why({ port: 70_000 }), /70000 is not a valid port/);
  matches(t, why({ fence: 'a"; flush ruleset' }), /fence name/, 'nothing gets into the rules by a name');
  matches(t, why({ port: 8301 }), /^port of the fence lan: 8301 is already used by the fence traces as port$/);
  matches(t, why({ peerPorts: [8301] }), /^port of the fence lan: 8301 is already used.* as peerPorts$/);
  matches(t, why({ proxyPort: 17_947 }), /^proxyPort of the fence lan: 17947 is already used/);
});

t.test('rights', async (t) => {
  t.ok(isRefused('Operation not permitted (you must be root)\nnetlink: Error: cache initialization failed'));
  t.ok(isRefused('RTNETLINK answers: Operation not permitted\nCommand failed -:1\n'));
  t.notOk(isRefused('RTNETLINK answers: File exists\n'));
});

t.test('the host network', async (t) => {
  const why = (inode: number, initialSysctls: boolean | undefined, ...devices: string[]) =>
    refuseHostNetwork({ netns: `net:[${inode}]`, initialSysctls, devices });
  matches(
    t,
    why(4026531833, undefined),
    /initial network namespace.*transparent\.host \(docs\/install\/hosts\.md\).*hostNetwork/,
  );
  matches(t, why(4026531992, false), /initial network namespace/);
  matches(t, why(4026532177, true), /initial network namespace/, 'whatever its number');
  matches(t, why(4026532177, undefined, 'ens3'), /interface ens3 is a physical device/);
  t.equal(why(4026532177, undefined), undefined);
  t.equal(why(4026532177, false, 'net1'), undefined, 'a pod may have a device of its own');
});

t.test('tables of others', async (t) => {
  const traces = [{ fence: 'traces' }];
  const table = (...names: string[]) => {
    const rules = names.map((name) => `\t\taccept comment "ringfence fence=${name}"\n`).join('');
    return `table ip x {\n}\ntable inet ringfence {\n\tchain out {\n${rules}\t}\n}\ntable ip y {\n}\n`;
  };
  t.equal(refuseOtherTable('table ip x {\n}\n', traces), undefined);
  t.equal(refuseOtherTable(table('traces'), traces), undefined);
  const former = 'table inet ringfence {\n\tcomment "ringfence fence=traces"\n\tchain out {\n\t}\n}\n';
  t.equal(refuseOtherTable(former, traces), undefined, 'releases before several fences named theirs at the table');
  matches(t, refuseOtherTable(table('logs'), traces), /rules for the fence "logs"/);
  matches(t, refuseOtherTable(table('logs', 'metrics'), traces), /rules for the fence "logs" and "metrics"/);
  t.equal(refuseOtherTable(table('logs', 'traces'), traces), undefined, 'a fence was taken out of the file');
  t.equal(refuseOtherTable(table('traces'), [{ fence: 'logs' }, ...traces]), undefined, 'or added to it');
  matches(t, refuseOtherTable(table(), traces), /Ringfence did not create/);
  const elsewhere = `${table()}table ip z {\n\tcomment "ringfence fence=traces"\n}\n`;
  matches(t, refuseOtherTable(elsewhere, traces), /Ringfence did not create/, "another table's comment is no proof");
});

t.test('routing', async (t) => {
  const own: IpRule = { priority: 100, fwmark: '0x1', table: '100', protocol: '146' };
  t.ok(isOwnRule(own));
  t.notOk(isOwnRule({ ...own, protocol: '2' }));
  t.notOk(isOwnRule({ ...own, fwmask: '0xff' }));
  t.ok(isOwnRoute({ type: 'local', dst: 'default', dev: 'lo', protocol: '146' }));
  t.ok(isOwnRoute({ type: '2', dst: 'default', dev: 'lo', protocol: '146' }), 'as `ip -N` writes it');
  const main: IpRule = { priority: 32_766, table: '254' };
  t.equal(refuseRouting('-4', [main, own], []), undefined);
  matches(t, refuseRouting('-4', [{ priority: 9, fwmark: '0x539', fwmask: '0x1', table: '133' }], []), /fwmark 0x539/);
  const ofMesh: IpRule = { priority: 32_764, fwmark: '0x111', fwmask: '0xfff', table: '100' };
  t.equal(refuseRouting('-4', [ofMesh], [{ type: 'local', dst: 'default', dev: 'lo' }]), undefined, 'a shared table');
  matches(t, refuseRouting('-6', [{ priority: 9, table: '100' }], []), /ip -6 rule.*preference 9/);
  matches(t, refuseRouting('-4', [], [{ dst: 'default', dev: 'eth0' }]), /table 100 contains another program's routes/);
});

/** Fences and rules of the last release beside today's, as an upgrade and a rollback leave them. */
import t from 'tap';
import { STAGES } from '../../src/core/policy/stage.ts';
import { buildRelease, copyDist, type Dist, requireRelease } from '../lab/dist.ts';
import { startFence } from '../lab/fence.ts';
import { startGateway } from '../lab/gateway.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { hasLease, introduce, isKeptApart, lists, openLab, setUp, startAnswering, tableOf, talks } from './hold-kit.ts';
import { config, FOREIGN, type Member, sleep, until } from './transparent-kit.ts';

/** The last release whose kernel rules have no hold. */
const BEFORE_THE_HOLD = '7a4247a';
const skip = requireRelease(BEFORE_THE_HOLD) || requireTools([...LAB_TOOLS, 'setcap']);
const READY = { until: 'ready' } as const;
const spyOn = (packets: string) =>
  `table inet spy { chain in { type filter hook prerouting priority raw; ${packets} counter; }; }`;

/** What the app gets of a datagram with a foreign label. */
async function foreignFrames(ours: Member, peer: Member): Promise<readonly string[]> {
  const lines = await ours.during(() => peer.udp(ours.host.ipv4, 3, { prefix: `${FOREIGN}08` }));
  return lines.filter((line) => line.endsWith(FOREIGN.slice(0, 8)));
}

let released: Dist;
t.before(() => {
  if (!skip) released = buildRelease(BEFORE_THE_HOLD);
});
t.teardown(() => released?.remove());
t.jobs = 2;

t.test('a released fence and one of today share a ring at every stage', { skip }, async (t) => {
  const lab = openLab(t);
  const [ours, peer] = [await startAnswering(lab.addHost('ours')), await startAnswering(lab.addHost('peer'))];
  const fences = [
    await ours.host.fence(config('observe'), READY),
    await startFence(peer.host, released, config('observe'), READY),
  ];
  await peer.tcp(ours.host.ipv4, 0, { prefix: tableOf(peer.host) });
  for (const stage of STAGES) {
    for (const fence of fences) fence.setStage(stage, '--force');
    await t.test(stage, (t) => talks(t, ours, peer));
  }
  t.ok(lists(ours.host, 'members', peer.host.ipv4), 'the released fence got marks meanwhile');
});

t.test("behind the released rules today's fence works, and its orders reach nobody", { skip }, async (t) => {
  const lab = openLab(t);
  const [ours, peer] = [await startAnswering(lab.addHost('ours')), await startAnswering(lab.addHost('peer'))];
  await (await startFence(ours.host, released, config('accept', { whenDown: 'open' }), READY)).kill9();
  peer.host.exec('nft', [spyOn('udp dport 9')]);
  const fence = await ours.host.fence(config('accept'), { ...READY, intercept: false });
  await peer.tcp(ours.host.ipv4, 0, { prefix: tableOf(peer.host) });
  await talks(t, ours, peer);
  t.strictSame(await foreignFrames(ours, peer), []);
  await sleep(2_000);
  matches(t, peer.host.exec('nft', ['list', 'table', 'inet', 'spy']), /counter packets 0 /);
  await t.resolves(fence.process().waitFor(/the nftables rules have no kernel fallback/));
  fence.cli('intercept', '-c', fence.configFile);
  await t.resolves(until('new rules are told of the member', () => lists(ours.host, 'members', peer.host.ipv4)));
  lacks(t, ours.host.exec('nft', ['list', 'tables']), /ringfence_open/);
  matches(t, fence.cli('intercept', '-c', fence.configFile), /kept table inet ringfence/);
});

for (const [stage, whenDown] of [
  ['enforce', undefined],
  ['accept', 'open'],
] as const) {
  t.test(`behind today's rules a released fence works as it did, at ${stage}`, { skip }, async (t) => {
    const settings = config(stage, { whenDown });
    const { ours, peer, fence } = await setUp(t, settings);
    await talks(t, ours, peer, ['ipv4']);
    await fence.kill9();
    await talks(t, ours, peer, ['ipv4']);

    const older = await startFence(ours.host, released, settings, { ...READY, intercept: false });
    await sleep(1_000);
    peer.host.exec('nft', [spyOn(`ip saddr ${ours.host.ipv4} ip dscp != 0`)]);
    await talks(t, ours, peer);
    t.strictSame(await foreignFrames(ours, peer), [], 'the released fence reads all gossip');
    matches(t, peer.host.exec('nft', ['list', 'table', 'inet', 'spy']), /counter packets 0 /, 'and sends no marks');
    await older.kill9();
    await (whenDown === 'open' ? talks(t, ours, peer) : isKeptApart(t, ours, peer));

    await fence.start('ready');
    await introduce(ours, peer);
    await talks(t, ours, peer, ['ipv4']);
    await fence.kill9();
    await talks(t, ours, peer, ['ipv4']);
  });
}

t.test('a gateway lays its rules again where a released one has laid its own over them', { skip }, async (t) => {
  const lab = openLab(t);
  const dist = copyDist();
  t.teardown(dist.remove);
  const pod = lab.addHost('pod');
  const gateways = [];
  for (const [i, build] of [dist, released].entries()) {
    const gateway = await startGateway(lab.addHost(`node-${i}`), build, { stage: 'observe' });
    await gateway.setPods([{ host: pod, name: 'pod', release: 'loki' }]);
    await gateway.process().waitFor(/guards default\/pod/);
    gateways.push(gateway);
  }
  const tables = () => pod.exec('nft', ['list', 'tables']);
  matches(t, tables(), /ringfence_open/);
  await gateways[1]?.process().kill('SIGKILL');
  await until('the rules are laid again', () => !tables().includes('ringfence_open'));
  await t.resolves(until('the lease is taken', () => hasLease(pod)));
});

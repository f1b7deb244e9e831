/** Members that predate labels outlive a fence that is dead or frozen, and a foreigner stays out meanwhile. HOLD_SECONDS sets how long it is away. */
import t from 'tap';
import { startDns } from '../lab/dns.ts';
import type { Fence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { sleep, until } from '../netns/transparent-kit.ts';
import { joinRing, LABEL, type MemberOptions, startMember } from './members.ts';
import type { Peer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const NAME = 'ring.test';
const OLD: MemberOptions = { version: 'v0.2.2' };
/** Twice what memberlist takes to give a silent member up. */
const AWAY_MS = 1_000 * Number(process.env['HOLD_SECONDS'] ?? 12);
const AFTER_MS = 4_000;

t.jobs = 2;

for (const stage of ['accept', 'enforce']) {
  t.test(`at ${stage}`, { skip }, async (t) => {
    const lab = createLab({ name: `hold-${stage}` });
    t.teardown(() => lab.close());
    const dns = await startDns(lab);
    t.teardown(() => dns.close());
    const hosts = ['one', 'two', 'three'].map((name) => lab.addHost(name));
    dns.set(
      NAME,
      hosts.map(({ ipv4 }) => ipv4),
    );
    for (const host of hosts) dns.use(host);
    const settings = {
      name: 'ring',
      cluster: LABEL,
      stage,
      admit: { dns: [`${NAME}.`] },
      transparent: {},
    };
    const [fence] = (await Promise.all(hosts.map((host) => host.fence({ fences: [settings] })))) as [Fence];
    const start = (...names: string[]) => Promise.all(names.map((name) => startMember(lab, lab.addHost(name), OLD)));
    const ring = await Promise.all(hosts.map((host) => startMember(lab, host, OLD)));
    const control = await start('control-1', 'control-2', 'control-3');
    const [foreigner] = (await start('foreigner')) as [Peer];
    await Promise.all([joinRing(ring), joinRing(control)]);
    const givenUp = (peers: readonly Peer[]) => peers.flatMap((peer) => peer.events('leave').map(({ name }) => name));
    const { pid } = fence.process();
    const ways = {
      frozen: { go: async () => process.kill(pid, 'SIGSTOP'), come: async () => process.kill(pid, 'SIGCONT') },
      dead: { go: () => fence.kill9(), come: () => fence.start() },
    };

    for (const [name, { go, come }] of Object.entries(ways)) {
      await t.test(`the fence is ${name}`, async (t) => {
        await go();
        const [join] = await Promise.all([foreigner.command(`join ${ring[0]?.endpoint}`), sleep(AWAY_MS)]).finally(
          come,
        );
        await until(
          'the fence tells that it was away',
          async () => (await fence.metric('away_seconds')) >= AWAY_MS / 1_000,
        );
        await sleep(AFTER_MS);
        t.strictSame(givenUp(ring), [], 'no member is given up', { givenUpInTheControlRing: givenUp(control) });
        t.equal(join.ok, false, "the foreigner's join fails");
        for (const peer of ring) t.strictSame(await peer.members(), ['one', 'three', 'two'], `as ${peer.name} sees it`);
      });
    }
  });
}

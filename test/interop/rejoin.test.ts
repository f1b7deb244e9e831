/** Rings of real members that are split 2 + 2 over two nodes: the verdict names the halves, and `ringfence rejoin` joins them unless one has a foreigner. */
import t, { type Test } from 'tap';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';
import { RING_KEY, startKv } from './kv-peers.ts';
import { startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'go']);

interface App {
  join(other: Host): Promise<boolean>;
  alive(): Promise<readonly string[]>;
  /** Writes an instance with this app's address into dskit's ring. */
  register?(id: string): Promise<unknown>;
}

async function serf(lab: Lab, host: Host): Promise<App> {
  const agent = await startAgent(lab, host, 'ipv4');
  return {
    join: async (other) => (await host.run('serf', ['join', other.ipv4])).ok,
    alive: async () => Object.entries(await agent.members()).flatMap(([name, is]) => (is === 'alive' ? name : [])),
  };
}

async function dskit(lab: Lab, host: Host): Promise<App> {
  const peer = await startKv(lab, host, { family: 'ipv4', label: '', skipCheck: false });
  return {
    join: async (other) => (await peer.command(`join ${other.ipv4}:7946`)).ok,
    alive: peer.members,
    register: (id) => peer.command(`cas ${RING_KEY} ${id}`),
  };
}

/** m1 and m2 are one half on the first node, m3 and m4 the other on the second. m5 has a fence there, and no app. */
async function splitRing(t: Test, start: typeof serf, stage: string) {
  const lab = createLab({ name: 'rejoin' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = ['m1', 'm2', 'm3', 'm4', 'm5'].map((name) => lab.addHost(name)) as [Host, Host, Host, Host, Host];
  const nodes = [lab.addHost('one'), lab.addHost('two')] as const;
  const pods = hosts.map((host, i) => ({ host, name: host.name, release: 'red', node: i < 2 ? 'one' : 'two' }));
  const [overview] = await Promise.all(
    nodes.map(async (node) => {
      const gateway = await startGateway(node, dist, { stage });
      const get = async () => (await gateway.get('/api/v1/overview')) as Overview;
      await gateway.setPods(pods);
      const count = pods.filter((pod) => pod.node === node.name).length;
      await until('the fences', async () => (await get()).rings[0]?.fences.length === count);
      return get;
    }),
  );
  const apps = (await Promise.all(hosts.slice(0, 4).map((host) => start(lab, host)))) as [App, App, App, App];
  for (const [i, app] of apps.entries()) await app.register?.(`m${i + 1}`);
  t.ok((await apps[1].join(hosts[0])) && (await apps[3].join(hosts[2])), 'the halves form');
  return {
    lab,
    hosts,
    apps,
    verdict: async () => (await (overview as () => Promise<Overview>)()).verdict,
    views: () => Promise.all(apps.map(async (app) => (await app.alive()).toSorted().join())),
    async rejoin() {
      const { ok, output } = await nodes[0].run(dist.node, [dist.entry, 'rejoin', '--ring', 'red.default']);
      return { ok, output: output.replaceAll(/\s+/g, ' ').trim() };
    },
  };
}

for (const [name, start] of Object.entries({ serf, dskit })) {
  t.test(`${name}: a split is named, and mended without the fences' admin port`, { skip }, async (t) => {
    const { lab, hosts, apps, verdict, views, rejoin } = await splitRing(t, start, 'enforce');
    for (const host of hosts) {
      host.exec('nft', [
        'add table inet netpol; add chain inet netpol in { type filter hook input priority 0; }; add rule inet netpol in tcp dport 9746 drop',
      ]);
    }
    const formedMs = Date.now();
    await until('the split is named', async () => (await verdict()).short === 'Split: 2 + 2');
    t.comment(`named after ${Date.now() - formedMs} ms`);
    matches(
      t,
      (await verdict()).text,
      /^One half of the ring contains m1 and m2\. The following members are running, but are not in that half: \S*m3 .* and \S*m4 /,
    );
    const askedMs = Date.now();
    matches(t, await rejoin(), {
      ok: false,
      output: /^(?=.*m3 \S+ joined m4 \S+ joined)(?=.* failed: it did not respond)/,
    });
    await until('the ring is whole', async () => (await views()).every((view) => view === 'm1,m2,m3,m4'));
    t.comment(`whole after ${Date.now() - askedMs} ms`);
    await until('the verdict follows', async () =>
      /Expected, but not in the ring: \S*m5 \S+\./.test((await verdict()).text),
    );
    apps.push(await start(lab, hosts[4]));
    matches(t, await rejoin(), { ok: true, output: /^m5 \S+ joined$/ }, 'a member that started without a seed');
    await until('all have it', async () => (await views()).every((view) => view === 'm1,m2,m3,m4,m5'));
    matches(t, await rejoin(), { ok: true, output: containing('nothing to do') });
  });
}

t.test('at observe, a half is refused while it has a foreign member, or only its instance', { skip }, async (t) => {
  const { lab, hosts, apps, views, rejoin } = await splitRing(t, dskit, 'observe');
  const foreigner = await startKv(lab, lab.addHost('blue'), { family: 'ipv4', label: '', skipCheck: false });
  await foreigner.command(`cas ${RING_KEY} blue`);
  await foreigner.command(`join ${hosts[2].ipv4}:7946`);
  await until('the foreigner is in', async () => (await views())[3] === 'blue,m3,m4');
  matches(t, await rejoin(), { ok: false, output: /m3 \S+, m4 \S+ refused: the other half has the member blue/ });
  await foreigner.process.kill('SIGTERM');
  await until('the foreigner has left', async () => (await views()).join(' ') === 'm1,m2 m1,m2 m3,m4 m3,m4');
  matches(t, await rejoin(), {
    ok: false,
    output: containing(`refused: the other half has the instance blue in the hash ring ${RING_KEY}`),
  });
  t.strictSame((await apps[0].alive()).toSorted(), ['m1', 'm2']);
});

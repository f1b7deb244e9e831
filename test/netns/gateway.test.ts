/** `ringfence gateway` as on a node: pods come and go, and their rings stay apart. */
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches, startingWith } from '../matches.ts';
import { startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

t.test('two rings on a node', { skip }, async (t) => {
  const lab = createLab({ name: 'gateway' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [a1, a2, b1] = await Promise.all(['a1', 'a2', 'b1'].map((name) => startMember(lab.addHost(name))));
  if (!a1 || !a2 || !b1) throw new Error('three members');
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'accept' });
  const pod = ({ host }: typeof a1, release: string, more = {}) => ({ host, name: host.name, release, ...more });
  const pods = [pod(a1, 'tempo'), pod(a2, 'tempo'), pod(b1, 'loki')];
  await gateway.setPods(pods);
  const guarded = async () => ((await gateway.get('/api/v1/status')) as { fences: { name: string }[] }).fences;
  try {
    await until('three fences', async () => (await guarded()).length === 3);
  } finally {
    t.comment(gateway.process().lines().join('\n'));
  }
  await a2.gets(/^udp /, () => a1.udp(a2.host.ipv4, 100));
  const delivered: string[] = [];
  let seen: Status['gateway'];
  // While a busy machine stalls the gateway, the kernel fallback drops these datagrams and no fence records them.
  await until('a rejection is recorded', async () => {
    delivered.push(...(await b1.during(() => a1.udp(b1.host.ipv4, 100))));
    delivered.push(...(await a1.during(() => b1.udp(a1.host.ipv6, 100))));
    seen = ((await gateway.get('/api/v1/status')) as Status).gateway;
    return (seen?.rings.find(({ name }) => name === 'tempo.default')?.rejected.total ?? 0) > 0;
  });
  t.strictSame(delivered, [], 'another ring, without any label');
  const from = (member: typeof a1, ring: string) => ({
    why: `${member.host.ipv4} is default/${member.host.name} of the ring ${ring}`,
  });
  matches(t, seen?.rings, [
    { name: 'loki.default', pods: { total: 1, fenced: 1 }, stages: { accept: 1 } },
    {
      name: 'tempo.default',
      pods: { total: 2, fenced: 2 },
      rejected: { shown: startingWith([from(b1, 'loki.default')]) },
    },
  ]);

  await t.test('the overview names other rings, which show no label', async (t) => {
    const loki = async () => ((await gateway.get('/api/v1/overview')) as Overview).rings[0];
    matches(t, (await loki())?.knocks.text, containing('Gossip from this ring to tempo.default was blocked.'));
    const c1 = await startMember(lab.addHost('c1'));
    await gateway.setPods([...pods, pod(c1, 'mimir', { node: 'without-a-gateway' })]);
    t.strictSame(await b1.during(() => c1.udp(b1.host.ipv4, 100)), []);
    await until('the knock', async () => / from 1 member of mimir.default /.test((await loki())?.knocks.text ?? ''));
    matches(t, (await loki())?.outsiders.rows, [{ name: 'c1', cluster: 'mimir.default' }]);
  });

  await t.test('starts while the API server is away', async (t) => {
    await gateway.process().kill('SIGTERM');
    lacks(t, gateway.process().lines().join('\n'), /recovered/, 'it kept the pods, and nothing had been wrong');
    await gateway.endApi();
    gateway.start();
    await gateway.process().waitFor(/admin API on/);
    await until('three fences again', async () => (await guarded()).length === 3);
    await gateway.process().waitFor(/using the 4 pods that the previous gateway cached/);
    await a2.gets(/^udp /, () => a1.udp(a2.host.ipv4, 100));
    t.strictSame(await b1.during(() => a1.udp(b1.host.ipv4, 100)), []);
  });

  await t.test('--remove takes away the rules of a gateway that is gone', async (t) => {
    await gateway.process().kill('SIGTERM');
    await gateway.process().waitFor(/leaving the nftables rules in the pods.*kubectl ringfence off/);
    matches(t, await gateway.removeRules(), { ok: true, output: /from 3 of 3 network namespaces/ });
    t.equal(a1.host.exec('nft', ['list', 'ruleset']), '');
    await b1.gets(/^udp /, () => a1.udp(b1.host.ipv4, 100));
  });
});

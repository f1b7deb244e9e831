/** Pods that are faster than their fences at `enforce`: their only join fails, and the fences make up for it. */
import { randomBytes } from 'node:crypto';
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';
import { startKv } from './kv-peers.ts';
import { startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'go']);
const KEY = randomBytes(16).toString('base64');

interface App {
  join(other: Host): Promise<boolean>;
  alive(): Promise<readonly string[]>;
}

const serf = (more: object) => async (lab: Lab, host: Host) => {
  const agent = await startAgent(lab, host, 'ipv4', more);
  return {
    join: async (other: Host) => (await host.run('serf', ['join', other.ipv4])).ok,
    alive: async () => Object.entries(await agent.members()).flatMap(([name, is]) => (is === 'alive' ? name : [])),
  };
};

async function dskit(lab: Lab, host: Host): Promise<App> {
  const peer = await startKv(lab, host, { family: 'ipv4', label: '', skipCheck: false });
  return { join: async (other) => (await peer.command(`join ${other.ipv4}:7946`)).ok, alive: peer.members };
}

/** `fenced` has its fence. `early` and `dialled` run without one, and each has failed to join it. `apart` never asked to. `outsider` did, from an address that the API server wrongly lists. */
async function failJoins(t: Test, start: (lab: Lab, host: Host) => Promise<App>, settings = (_: Lab) => ({})) {
  const lab = createLab({ name: 'late-join' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = ['fenced', 'early', 'dialled', 'apart', 'outsider'].map((name) => lab.addHost(name));
  const [fencedHost, , dialledHost] = hosts as [Host, Host, Host];
  const gateway = await startGateway(lab.addHost('node'), dist, { stage: 'enforce', ...settings(lab) });
  const status = async () => (await gateway.get('/api/v1/status')) as Status;
  const giveFences = async (count: number) => {
    const nodeOf = (i: number) => (i < count ? 'node' : 'elsewhere');
    await gateway.setPods(hosts.map((host, i) => ({ host, name: host.name, release: 'red', node: nodeOf(i) })));
    await until(`${count} fences`, async () => (await status()).fences.length === count);
  };
  await giveFences(1);
  const apps = await Promise.all(hosts.map((host) => start(lab, host)));
  const [fenced, early, dialled, apart, outsider] = apps as [App, App, App, App, App];
  t.equal(await early.join(fencedHost), false, 'the fence refuses the join of a pod without a fence');
  t.equal(await fenced.join(dialledHost), false, 'a pod without a fence refuses a join with the label');
  t.equal(await outsider.join(fencedHost), false, 'the fence refuses the outsider');
  await giveFences(4);
  return { gateway, status, ring: [fenced, early, dialled], apart, outsider };
}

const VARIANTS = {
  serf: [serf({})],
  dskit: [dskit],
  'encrypted serf': [serf({ encrypt_key: KEY }), (lab: Lab) => ({ encryption: { keyFiles: [lab.file('key', KEY)] } })],
} as const;

for (const [name, [start, settings]] of Object.entries(VARIANTS)) {
  t.test(`${name}: the ring becomes whole`, { skip }, async (t) => {
    const { gateway, ring, apart, outsider } = await failJoins(t, start, settings);
    const logged = () => gateway.process().lines().join('\n');
    for (const peer of ['early', 'dialled']) {
      await until(`the join with ${peer} is made up`, () => logged().includes(`retried a join with ${peer}`));
    }
    const views = () => Promise.all(ring.map(async (app) => (await app.alive()).toSorted().join()));
    await until('the ring is whole', async () => (await views()).every((view) => view === 'dialled,early,fenced'));
    t.strictSame(await apart.alive(), ['apart'], 'a pod that tried no join is not joined');
    t.strictSame(await outsider.alive(), ['outsider'], 'a listed address is no proof');
  });
}

t.test('encrypted gossip without the keys: the status names the way out', { skip }, async (t) => {
  const { status } = await failJoins(t, serf({ encrypt_key: KEY }));
  const problems = async () => (await status()).gateway?.pods.flatMap((pod) => pod.problems) ?? [];
  await until('a problem', async () => (await problems()).length > 0);
  matches(t, await problems(), [/^THE RING MAY BE SPLIT: a join with [\d.]+ .* \(encryption\.keyFiles\)/]);
});

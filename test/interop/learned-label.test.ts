/** Apps begin to set a label, change it and drop it, one by one, behind fences that were told nothing of labels. */
import t, { type Test } from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { type Fence, startFence } from '../lab/fence.ts';
import { createLab, type Host, type Lab } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { pause } from '../proxy/sockets.ts';
import { shares, startKv } from './kv-peers.ts';
import { startMember } from './members.ts';
import { eventually, type Peer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const RING = 'logs.prod';
/** Two probes of memberlist in each direction, ms. */
const PROBED_MS = 2_500;

type Start = (lab: Lab, host: Host, label: string) => Promise<Peer>;
const APPS = {
  dskit: (lab, host, label) => startKv(lab, host, { family: 'ipv4', label, skipCheck: false }),
  memberlist: (lab, host, label) => startMember(lab, host, { version: 'v0.6.0', label }),
} satisfies Record<string, Start>;

async function fencedPair(t: Test, name: string, stage: string) {
  const lab = createLab({ name });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = [lab.addHost('one'), lab.addHost('two')] as const;
  const fence = {
    name: 'ring',
    cluster: RING,
    stage,
    transparent: {},
    admit: { cidrs: hosts.map(({ ipv4 }) => `${ipv4}/32`) },
  };
  const fences = await Promise.all(hosts.map((host) => startFence(host, dist, { fences: [fence] })));
  return { lab, hosts, fences: fences as [Fence, Fence] };
}

const statusOf = async (fence: Fence) => ((await fence.status()) as Status).fences[0];

for (const [app, start] of Object.entries(APPS)) {
  for (const stage of ['accept', 'enforce']) {
    t.test(`rolling updates of ${app} at ${stage}`, { skip }, async (t) => {
      const { lab, hosts, fences } = await fencedPair(t, `learn-${app[0]}${stage[0]}`, stage);
      const peers = [await start(lab, hosts[0], ''), await start(lab, hosts[1], '')] as [Peer, Peer];
      matches(t, await peers[1].command(`join ${peers[0].endpoint}`), { ok: true });
      await eventually('the fence has seen that the seed sets no label', PATIENCE_MS, async () =>
        (await statusOf(fences[0]))?.app.label === '' ? undefined : 'it has not',
      );
      // Two labels have the same length, so that no path can tell them apart by that.
      for (const label of [RING, 'logs.next', 'a-much-longer-label', '']) {
        for (const [i, j] of [
          [0, 1],
          [1, 0],
        ] as const) {
          await peers[i].process.kill('SIGKILL');
          peers[i] = await start(lab, hosts[i], label);
          const joined = await peers[i].command(`join ${peers[j].endpoint}`);
          t.equal(joined.error, '', `${peers[i].name} joins with the label "${label}" at its first try`);
          if (app === 'dskit') await shares(t, peers[j], peers[i], `before-${label}-${i}`);
          else await pause(PROBED_MS);
          if (app === 'dskit') await shares(t, peers[i], peers[j], `after-${label}-${i}`);
          else lacks(t, peers[i].process.lines().join('\n'), 'Failed UDP ping');
          lacks(t, peers[i].process.lines().join('\n'), 'Suspect');
        }
        const status = await statusOf(fences[0]);
        const mode = label === '' ? 'none' : 'own';
        matches(t, status, {
          stage,
          app: { sends: mode, takes: mode, label },
          wire: stage === 'accept' ? 'none' : mode,
        });
        t.equal(`${status?.notes}`.includes('the fence replaces it'), label !== '' && label !== RING);
      }
    });
  }
}

t.test('a seed that has sent nothing shows its label by its answers', { skip }, async (t) => {
  const { lab, hosts } = await fencedPair(t, 'learn-seed', 'enforce');
  const [seed, joiner] = await Promise.all([
    APPS.memberlist(lab, hosts[0], RING),
    APPS.memberlist(lab, hosts[1], RING),
  ]);
  const joins = async () => (await joiner.command(`join ${seed.endpoint}`)).error || undefined;
  await t.resolves(eventually('the join succeeds', PATIENCE_MS, joins));
});

t.test('an app that verifies no label is told from one that does', { skip }, async (t) => {
  const { lab, hosts, fences } = await fencedPair(t, 'learn-any', 'enforce');
  const lax = await startKv(lab, hosts[0], { family: 'ipv4', label: RING, skipCheck: true });
  const strict = await APPS.dskit(lab, hosts[1], RING);
  await lax.command(`join ${strict.endpoint}`);
  await strict.command(`join ${lax.endpoint}`);
  const said = await Promise.all(fences.map((fence) => fence.process().waitFor(/the app sets the cluster label/)));
  t.strictSame(
    said.map((line) => `${line}`.includes('accepts any other')),
    [true, false],
  );
});

t.test("another ring's process beside the app teaches nothing, and stays out", { skip }, async (t) => {
  const { lab, hosts, fences } = await fencedPair(t, 'learn-other', 'enforce');
  const [one, two] = await Promise.all([APPS.memberlist(lab, hosts[0], ''), APPS.memberlist(lab, hosts[1], '')]);
  await one.command(`join ${two.endpoint}`);
  const other = await startMember(lab, { ...hosts[0], name: 'other' }, { version: 'v0.6.0', label: 'dev', port: 8946 });
  matches(t, await other.command(`join ${two.endpoint}`), {
    ok: false,
    error: containing('label "dev" is not accepted'),
  });
  t.strictSame(await two.members(), ['one', 'two']);
  matches(t, await statusOf(fences[0]), { app: { sends: 'none', takes: 'none' } });
});

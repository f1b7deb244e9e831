/** A ring with fences of an older build in it, as in every upgrade: each stage without a loss, and the way out. */
import t from 'tap';
import { advance, type Guarded } from '../interop/adoption-kit.ts';
import { buildMember } from '../interop/build.ts';
import { startMember } from '../interop/members.ts';
import { eventually, GOSSIP_PORT, type Peer } from '../interop/peers.ts';
import { buildRelease, requireRelease } from '../lab/dist.ts';
import { startFence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { rejections } from '../lab/rejections.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

/** The last commit whose fences know nothing of introductions, signatures and questions by name. */
const OLDER = 'af20820';
const PATIENCE_MS = 180_000;
const NAMES = ['a1', 'a2', 'a3'] as const;
const TOKEN = 'a-token-of-sixteen-characters';

const skip = requireRelease(OLDER) || requireTools([...LAB_TOOLS, 'go']);

t.setTimeout(8 * PATIENCE_MS);

t.test('one older fence among new ones', { skip }, async (t) => {
  await buildMember('v0.6.0');
  const lab = createLab({ name: 'older' });
  t.teardown(() => lab.close());
  const dist = buildRelease(OLDER);
  t.teardown(() => dist.remove());
  const hosts = NAMES.map((name) => lab.addHost(name));
  const config = {
    admin: { address: '0.0.0.0:9746', writeToken: TOKEN },
    fences: [
      {
        ...{ name: 'ring', cluster: 'ring.prod', stage: 'observe', wire: 'none', transparent: { port: GOSSIP_PORT } },
        ...{ admit: { cidrs: hosts.map(({ ipv4 }) => ipv4) } },
        ...{ memory: { window: '10s' }, limits: { probeInterval: '1s' } },
      },
    ],
  };
  const guarded: Guarded[] = [];
  for (const [i, host] of hosts.entries()) {
    guarded.push({ host, fence: await (i === 0 ? startFence(host, dist, config) : host.fence(config)) });
  }
  const members: Peer[] = [];
  for (const host of hosts) {
    const member = await startMember(lab, host, { version: 'v0.6.0' });
    if (members.length > 0) await member.command(`join ${hosts[0]?.ipv4}:${GOSSIP_PORT}`);
    members.push(member);
  }
  const isWhole = async (when: string) => {
    for (const member of members) {
      const whole = eventually(`${member.name} sees all`, PATIENCE_MS, async () => {
        const seen = await member.members();
        return `${seen}` === `${NAMES}` ? undefined : `${seen}`;
      });
      await t.resolves(whole, `${when}: ${member.name} sees the whole ring`);
    }
    for (const { host, fence } of guarded) {
      t.strictSame(await rejections(fence), {}, `${when}: ${host.name} rejected nobody`);
    }
  };
  await isWhole('observe');
  for (const stage of ['accept', 'label', 'enforce'] as const) {
    for (const each of guarded) await advance(t, each, stage, PATIENCE_MS);
    await isWhole(stage);
  }
  for (const member of members) t.strictSame(member.events('suspect'), [], `${member.name} suspected nobody`);
  const [older, ...others] = guarded as [Guarded, ...Guarded[]];
  const out = await others[0]?.fence.run('stage', 'observe', '--fleet', '--force', '--token', TOKEN);
  matches(t, out, { ok: false, output: /a3 .*: enforce -> observe[\s\S]*FAILED {2}a1 .*\nrun this command on each/ });
  for (const { fence } of others) t.equal(await fence.metric('stage', { stage: 'observe' }), 1);
  older.fence.setStage('observe', '--force');
  t.equal(
    await older.fence.metric('stage', { stage: 'observe' }),
    1,
    'what is to be run this command on each opens it',
  );
});

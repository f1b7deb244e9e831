/** A ring with fences of an older build in it, as in every upgrade: each stage without a loss, and the way out. */

import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import t from 'tap';
import { advance, type Guarded } from '../interop/adoption-kit.ts';
import { buildMember } from '../interop/build.ts';
import { startMember } from '../interop/members.ts';
import { eventually, GOSSIP_PORT, type Peer } from '../interop/peers.ts';
import { copyDist, type Dist } from '../lab/dist.ts';
import { startFence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { rejections } from '../lab/rejections.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';

/** The last commit whose fences know nothing of introductions, signatures and questions by name. */
const OLDER = 'af20820';
const ROOT = join(import.meta.dirname, '..', '..');
const PATIENCE_MS = 180_000;
const NAMES = ['a1', 'a2', 'a3'] as const;
const TOKEN = 'a-token-of-sixteen-characters';

const isThere = spawnSync('git', ['-C', ROOT, 'cat-file', '-e', `${OLDER}^{commit}`]).status === 0;
const skip = isThere ? requireTools([...LAB_TOOLS, 'go']) : `this clone does not go back to ${OLDER}`;

t.setTimeout(8 * PATIENCE_MS);

/** Builds the older commit beside this one, with the packages of this one. */
function olderDist(): Dist {
  const dir = mkdtempSync(join(tmpdir(), 'ringfence-older-'));
  try {
    const source = execFileSync('git', ['-C', ROOT, 'archive', OLDER], { maxBuffer: 256 * 1024 * 1024 });
    execFileSync('tar', ['-x', '-C', dir], { input: source });
    symlinkSync(join(ROOT, 'node_modules'), join(dir, 'node_modules'));
    execFileSync(process.execPath, ['scripts/build.mjs'], { cwd: dir });
    return copyDist(join(dir, 'dist'));
  } finally {
    rmSync(dir, { recursive: true, force: true });
  }
}

t.test('one older fence among new ones', { skip }, async (t) => {
  await buildMember('v0.6.0');
  const lab = createLab({ name: 'older' });
  t.teardown(() => lab.close());
  const dist = olderDist();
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
  matches(t, out, { ok: false, output: /a3 .*: enforce -> observe[\s\S]*NOT OPENED {2}a1 .*\nrun there/ });
  for (const { fence } of others) t.equal(await fence.metric('stage', { stage: 'observe' }), 1);
  older.fence.setStage('observe', '--force');
  t.equal(await older.fence.metric('stage', { stage: 'observe' }), 1, 'what is to be run there opens it');
});

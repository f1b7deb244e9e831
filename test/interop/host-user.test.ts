/** Real Serf agents on two hosts. One fence's `transparent.host.user` names the wrong user. */
import { readFileSync, writeFileSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import t from 'tap';
import type { Fence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { notReady, until } from '../netns/transparent-kit.ts';
import { allAlive, assertRing, SERF_PORT, startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'serf']);
const NOBODY_UID = 65_534;
const SAMPLES = 15;
const TOKEN = 'a-token-for-this-test';

function configOf(user: string): object {
  const transparent = { port: SERF_PORT, host: { user } };
  const fence = { name: 'ring', cluster: 'agents.prod', transparent, admit: { cidrs: ['10.77.0.0/24'] } };
  return {
    fences: [{ ...fence, stage: 'auto', limits: { settle: '5s', drainGrace: '0s' } }],
    admin: { address: '0.0.0.0:9746', writeToken: TOKEN },
  };
}

async function stageOf(fence: Fence): Promise<string | undefined> {
  const { fences } = (await fence.status()) as { fences: readonly { stage: string }[] };
  return fences[0]?.stage;
}

function isReady(fence: Fence): Promise<boolean> {
  return fence.waitUntil('ready', 0).then(
    () => true,
    () => false,
  );
}

t.test('a ring does not advance while an app bypasses its fence', { skip }, async (t) => {
  const lab = createLab({ name: 'user' });
  t.teardown(() => lab.close());
  const [one, two] = [lab.addHost('one'), lab.addHost('two')];
  const [right, wrong] = await Promise.all([
    one.fence(configOf('nobody'), { hasNetAdmin: true }),
    two.fence(configOf('daemon'), { hasNetAdmin: true }),
  ]);
  const ring = await Promise.all([
    startAgent(lab, one, 'ipv4', {}, NOBODY_UID),
    startAgent(lab, two, 'ipv4', {}, NOBODY_UID),
  ]);
  matches(t, await ring[0].join(ring[1]), { ok: true });
  await Promise.all(ring.map((agent) => agent.waitForMembers(allAlive(ring))));
  await notReady(wrong, /has uid 65534 \(nobody\)/);

  let readySamples = 0;
  for (let i = 0; i < SAMPLES; i++) {
    if (await isReady(wrong)) readySamples++;
    await sleep(2_000);
  }
  t.equal(readySamples, 0, 'the bypassed fence is never ready');
  t.ok(await isReady(right), 'the other fence is ready');
  t.strictSame([await stageOf(right), await stageOf(wrong)], ['observe', 'observe'], 'auto waits on both fences');
  matches(t, await wrong.run('status', '--exit-code'), { ok: false, output: /bypasses the fence.*\(nobody\)/s });
  const refused = { ok: false, output: /bypasses\s+(the|its)\s+fence/ };
  matches(t, await wrong.run('stage', 'accept'), refused);
  matches(t, await right.run('stage', 'accept'), refused);
  matches(t, await right.run('stage', 'accept', '--fleet', '--token', TOKEN), refused);
  await assertRing(t, ring, 'gossip is still forwarded');

  await wrong.stop();
  writeFileSync(wrong.configFile, readFileSync(wrong.configFile, 'utf8').replace('daemon', 'nobody'));
  wrong.cli('intercept', '-c', wrong.configFile);
  await wrong.start('ready');
  await t.resolves(
    until('auto advances', async () => (await stageOf(right)) !== 'observe'),
    'with the right user, the ring advances',
  );
  await Promise.all(ring.map((agent) => agent.waitForMembers(allAlive(ring))));
});

/** What the kernel passes after `ringfence intercept` has replaced the rules, before a fence has started. */
import { writeFileSync } from 'node:fs';
import t from 'tap';
import type { Fence } from '../lab/fence.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { isKeptApart, lists, setUp, talks } from './hold-kit.ts';
import { config, FAMILIES, LABEL } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);
t.jobs = 2;

const OTHER_PORTS = { peerPorts: [7951] };

async function replaceRules(fence: Fence, settings: string): Promise<string> {
  await fence.kill9();
  writeFileSync(fence.configFile, settings);
  return fence.cli('intercept', '-c', fence.configFile);
}

t.test("the ring's new rules keep forwarding for members, and for nobody else", { skip }, async (t) => {
  const { ours, peer, outsider, fence } = await setUp(t, config('enforce'));
  await talks(t, ours, peer);
  matches(t, await replaceRules(fence, JSON.stringify(config('enforce', OTHER_PORTS))), /installed table/);
  for (const set of ['members', 'marking', 'restoring'])
    for (const family of FAMILIES) t.ok(lists(ours.host, set, peer.host[family]), `${set}, ${family}`);
  await talks(t, ours, peer);
  await isKeptApart(t, ours, outsider);
});

for (const [change, settings] of [
  ['another cluster label', JSON.stringify(config('enforce')).replace(LABEL, 'another-ring')],
  ['whenDown: closed', JSON.stringify(config('enforce', { whenDown: 'closed' }))],
] as const) {
  t.test(`with ${change}, the new rules forward for no former member`, { skip }, async (t) => {
    const { ours, peer, fence } = await setUp(t, config('enforce'));
    await talks(t, ours, peer);
    matches(t, await replaceRules(fence, settings), /installed table/);
    await isKeptApart(t, ours, peer);
  });
}

/** An app at enforce joins an unlabelled foreigner on another port. The fence names it, and the setting that it gives keeps the foreigner out. */
import t from 'tap';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { buildMember } from './build.ts';
import { LABEL, startMember } from './members.ts';
import { startPeer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);

t.test('a foreigner on another port', { skip }, async (t) => {
  const lab = createLab({ name: 'otherports' });
  t.teardown(() => lab.close());
  const theirs = lab.addHost('foreigner');
  const endpoint = `${theirs.ipv4}:7947`;
  await startPeer(lab, theirs, await buildMember('v0.6.0'), ['-bind', theirs.ipv4, '-port', '7947'], endpoint);
  const join = async (name: string, cidr: string, peerPorts: readonly number[]) => {
    const host = lab.addHost(name);
    const settings = { name, cluster: LABEL, stage: 'enforce', admit: { cidrs: [cidr] }, transparent: { peerPorts } };
    const fence = await host.fence({ fences: [settings] });
    const app = await startMember(lab, host, { version: 'v0.6.0' });
    await app.command(`join ${endpoint}`);
    return { fence, app };
  };
  const [admitting, narrow, mended] = await Promise.all([
    join('admitting', '10.77.0.0/24', []),
    join('narrow', '10.78.0.0/24', []),
    join('mended', '10.77.0.0/24', [7947]),
  ]);
  const named = new RegExp(`PORT NOT FENCED: .* foreigner ${endpoint} .*transparent.peerPorts: \\[7947\\]`);
  for (const { fence, app } of [admitting, narrow]) {
    await fence.process().waitFor(named);
    const { output } = await fence.run('status', '--verbose');
    matches(t, output.replace(/\s+/g, ' '), named, app.name);
    lacks(t, output, new RegExp(`UNLABELLED GOSSIP REJECTED.*${theirs.ipv4}`));
  }
  t.strictSame(await mended.app.members(), ['mended']);
  lacks(t, JSON.stringify(await mended.fence.status()), /PORT NOT FENCED/);
});

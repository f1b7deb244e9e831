/** A fence gets no CPU while a member joins, and the app stops waiting for the answer. Many apps join only once. */
import t from 'tap';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import type { Peer } from './peers.ts';
import { holdEach, startOurs } from './recycled.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);

t.test('a join that times out at a stalled fence still brings the member in', { skip }, async (t) => {
  const { lab, peers, list, start, fence } = await startOurs(t, 'stalled', { stage: 'enforce', transport: 'dskit' });
  const host = lab.addHost('a4');
  list([...peers.map((peer) => peer.host), host]);
  const { pid } = (await fence(host)).process();
  const joiner = await start(host, 'plain', []);
  process.kill(pid, 'SIGSTOP');
  const answer = await joiner.command(`join ${(peers[0] as Peer).endpoint}`);
  process.kill(pid, 'SIGCONT');
  matches(t, answer, { ok: false, error: /i\/o timeout/ });
  await t.resolves(holdEach([...peers, joiner]));
});

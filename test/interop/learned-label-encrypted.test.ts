/** Apps that encrypt their gossip begin to set a label, change it and drop it, one by one, behind fences that have the key. */
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startFence } from '../lab/fence.ts';
import { createLab } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { pause } from '../proxy/sockets.ts';
import { startMember } from './members.ts';
import { eventually, type Peer } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'go']);
const KEY = Buffer.alloc(32, 7).toString('base64');
/** Two probes of memberlist in each direction, ms. */
const PROBED_MS = 2_500;

for (const stage of ['accept', 'enforce']) {
  t.test(`rolling updates at ${stage}`, { skip }, async (t) => {
    const lab = createLab({ name: `learn-k${stage[0]}` });
    const dist = copyDist();
    t.teardown(() => lab.close().then(dist.remove));
    const hosts = [lab.addHost('one'), lab.addHost('two')] as const;
    const fence = {
      ...{ name: 'ring', cluster: 'logs.prod', stage, transparent: {} },
      admit: { cidrs: hosts.map(({ ipv4 }) => `${ipv4}/32`) },
      encryption: { keyFiles: [lab.file('keys', KEY)] },
    };
    const fences = await Promise.all(hosts.map((host) => startFence(host, dist, { fences: [fence] })));
    const start = (i: 0 | 1, label: string) => startMember(lab, hosts[i], { version: 'v0.6.0', label, keys: [KEY] });
    const peers = [await start(0, ''), await start(1, '')] as [Peer, Peer];
    matches(t, await peers[1].command(`join ${peers[0].endpoint}`), { ok: true });
    for (const one of fences) {
      await eventually('the fence has seen that its app sets no label', PATIENCE_MS, async () =>
        ((await one.status()) as Status).fences[0]?.app.label === '' ? undefined : 'it has not',
      );
    }
    for (const label of ['logs.next', 'a-much-longer-label', '']) {
      for (const [i, j] of [
        [0, 1],
        [1, 0],
      ] as const) {
        await peers[i].process.kill('SIGKILL');
        peers[i] = await start(i, label);
        const joined = await peers[i].command(`join ${peers[j].endpoint}`);
        t.equal(joined.error, '', `${peers[i].name} joins with the label "${label}" at its first try`);
        await pause(PROBED_MS);
        lacks(t, peers[i].process.lines().join('\n'), 'Failed UDP ping');
        lacks(t, peers[i].process.lines().join('\n'), 'Suspect');
      }
    }
  });
}

/** A pod with `hostUsers: false` gossips through its fence like any other, although the kernel rules there cannot see the gateway's uid. */
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { until } from '../netns/transparent-kit.ts';
import { assertRing, startAgent } from './serf-agents.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf']);

for (const stage of ['observe', 'enforce']) {
  t.test(`at ${stage}`, { skip }, async (t) => {
    const lab = createLab({ name: 'gw-users' });
    const dist = copyDist();
    t.teardown(() => lab.close().then(dist.remove));
    const start = (name: string, hasOwnUsers = false) => startAgent(lab, lab.addHost(name, { hasOwnUsers }), 'ipv4');
    const [plain, mapped, outsider] = await Promise.all([start('plain'), start('mapped', true), start('outsider')]);
    const gateway = await startGateway(lab.addHost('node'), dist, { stage });
    await gateway.setPods([plain, mapped].map(({ host, name }) => ({ host, name, release: 'red' })));
    const fences = async () => ((await gateway.get('/api/v1/status')) as Status).fences;
    await until('two fences', async () => (await fences()).filter(({ ready }) => ready).length === 2);
    t.equal((await mapped.join(plain)).ok, true, 'it dials');
    t.equal((await plain.join(mapped)).ok, true, 'it is dialled');
    await assertRing(t, [plain, mapped], 'the ring is whole');
    t.equal((await outsider.join(mapped)).ok, stage === 'observe', 'its fence judges an outsider');
  });
}

import t, { type Test } from 'tap';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { setOf } from './hold-kit.ts';
import { startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

async function guardedPod(t: Test, settings: object) {
  const lab = createLab({ name: 'gw-rules' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [pod, node] = [lab.addHost('pod'), lab.addHost('node')];
  const gateway = await startGateway(node, dist, settings);
  await gateway.setPods([{ host: pod, name: 'pod', release: 'loki' }]);
  await gateway.process().waitFor(/guards default\/pod/);
  return { lab, pod, node, gateway };
}

for (const whenDown of ['open', 'closed']) {
  t.test(`a gateway is killed at accept, with whenDown: ${whenDown}`, { skip }, async (t) => {
    const { lab, pod, gateway } = await guardedPod(t, { stage: 'accept', transparent: { whenDown } });
    const [member, outsider] = await Promise.all([startMember(pod), startMember(lab.addHost('outsider'))]);
    const knock = () => outsider.udp(pod.ipv4, 100);
    await knock();
    await until('the rejection', async () =>
      JSON.stringify(await gateway.get('/api/v1/rejections')).includes(outsider.host.ipv4),
    );
    await gateway.process().kill('SIGKILL');
    if (whenDown === 'open') matches(t, await member.gets(/^udp /, knock), containing(outsider.host.ipv4));
    else t.strictSame(await member.during(knock), []);
  });
}

t.test('a step from observe leaves the rules as they are, and ends their openness', { skip }, async (t) => {
  const { lab, pod, gateway } = await guardedPod(t, { stage: 'observe', transparent: { whenDown: 'closed' } });
  const [member, outsider] = await Promise.all([startMember(pod), startMember(lab.addHost('outsider'))]);
  const knock = () => outsider.udp(pod.ipv4, 100);
  const handle = () => pod.exec('nft', ['--handle', 'list', 'table', 'inet', 'ringfence']).split('\n', 1)[0];
  const before = handle();
  await gateway.process().kill('SIGKILL');
  matches(t, await member.gets(/^udp /, knock), containing(outsider.host.ipv4));
  gateway.start();
  await gateway.process().waitFor(/guards default\/pod/);
  await gateway.post('/api/v1/stage', { stage: 'accept', force: true });
  await until('the kernel is told', () => !setOf(pod, 'observing').includes('elements'));
  await gateway.process().kill('SIGKILL');
  t.strictSame(await member.during(knock), []);
  t.equal(handle(), before);
});

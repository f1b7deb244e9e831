/** A real gateway, and mock apps that gossip on another port than their pods declare. */
import t from 'tap';
import { copyDist } from '../lab/dist.ts';
import { type LabPod, startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { lacks, matches } from '../matches.ts';
import { until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

interface Overview {
  readonly rings: readonly {
    readonly id: string;
    readonly verdict: { readonly code: string; readonly text: string };
  }[];
}

/** Like dskit, listens only on TCP, and sends each packet on a new connection. Prints the first byte of each packet. */
async function startApp(host: Host, peer?: Host) {
  const listen = `net.createServer((s) => s.on('error', () => {}).once('data', (b) => console.log('got', b[0])).resume())
    .listen(7947, () => console.log('up'));`;
  const dial = `setInterval(() => net.connect(7947, '${peer?.ipv4}').on('error', () => {}).resume().end('\\x08gossip'), 5000);`;
  const app = host.spawn(process.execPath, ['-e', peer === undefined ? listen : listen + dial], { uid: 65_534 });
  await app.waitFor(/^up$/);
  return app;
}

t.test('the status names the port, and the annotation that it gives moves the fence', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-moved' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [a, far, quiet, node] = [lab.addHost('a'), lab.addHost('far'), lab.addHost('quiet'), lab.addHost('node')];
  const [, farApp] = await Promise.all([startApp(a, far), startApp(far), startApp(quiet)]);
  const gateway = await startGateway(node, dist, { stage: 'label' });
  const podsWith = (annotations: Record<string, string>): LabPod[] => [
    { host: a, name: 'a', release: 'loki', annotations },
    { host: far, name: 'far', release: 'loki', node: 'another', annotations },
    { host: quiet, name: 'quiet', release: 'quiet' },
  ];
  const verdictOf = async (ring: string) =>
    ((await gateway.get('/api/v1/overview')) as Overview).rings.find(({ id }) => id === ring)?.verdict;

  await gateway.setPods(podsWith({}));
  await until('the port is found', async () => (await verdictOf('loki.default'))?.code === 'gossip_port_differs');
  const { text = '' } = (await verdictOf('loki.default')) ?? {};
  matches(t, text, /default\/a gossips on port 7947, but Ringfence expects port 7946.*lower the ring to observe/);
  matches(
    t,
    await verdictOf('quiet.default'),
    { code: 'idle', text: /do not declare: 7947\./ },
    'a port without gossip',
  );
  lacks(t, farApp.lines().join('\n'), 'got 244', 'the gossip has no cluster label');

  const [, name = '', value = ''] = /(ringfence\.dev\/port): "(\d+)"/.exec(text) ?? [];
  await gateway.setPods(podsWith({ [name]: value }));
  await t.resolves(farApp.waitFor(/^got 244$/), 'the fence adds the cluster label');
  // The gateway caches the overview for at least a second.
  await until('the verdict changes', async () => (await verdictOf('loki.default'))?.code !== 'gossip_port_differs');
  const overview = JSON.stringify(await gateway.get('/api/v1/overview'));
  for (const code of ['gossip_port_differs', 'second_port_unfenced']) lacks(t, overview, code);
});

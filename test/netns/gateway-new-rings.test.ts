/** A second gossip port and a newly known app behind a real gateway. */
import t from 'tap';
import { copyDist } from '../lab/dist.ts';
import { type LabPod, startGateway } from '../lab/gateway.ts';
import { createLab, type Host } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, matches } from '../matches.ts';
import { startMember, until } from './transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap']);

const rulesIn = (host: Host): string => host.exec('nft', ['list', 'ruleset']);

t.test('a second port is reported and fenced', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-new' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [cortex, single, node] = [lab.addHost('cortex'), lab.addHost('single'), lab.addHost('node')];
  await Promise.all([startMember(cortex, 7946), startMember(cortex, 9094, 9101), startMember(single, 9094)]);
  const pods = (annotations: Record<string, string>): LabPod[] => [
    {
      host: cortex,
      name: 'cortex',
      release: 'metrics',
      labels: { 'app.kubernetes.io/component': 'alertmanager' },
      annotations,
    },
    {
      host: single,
      name: 'single',
      release: 'am',
      labels: { 'app.kubernetes.io/name': 'alertmanager', 'app.kubernetes.io/part-of': 'monitoring' },
    },
  ];
  const gateway = await startGateway(node, dist, { stage: 'accept' });
  const fences = async () => {
    const status = (await gateway.get('/api/v1/status')) as { fences: { name: string; stage: string }[] };
    return status.fences.map(({ name, stage }) => `${name} ${stage}`).sort();
  };
  const printed = async () => (await node.run(dist.node, [dist.entry, 'status'])).output;

  await gateway.setPods(pods({}));
  await gateway.process().waitFor(/Gossip port 9094 of default\/cortex has no fence/, 120_000);
  matches(t, (await printed()).replace(/\s+/g, ' '), containing('ringfence.dev/extra-ports=9094'));
  matches(
    t,
    JSON.stringify(await gateway.get('/api/v1/overview')),
    containing('extra-ports=9094'),
    'the web UI has it',
  );

  await gateway.setPods(pods({ 'ringfence.dev/extra-ports': '9094' }));
  await until('the port has a fence', async () => (await fences()).length === 3);
  t.strictSame(await fences(), ['default/cortex accept', 'default/cortex:9094 observe', 'default/single observe']);
  await until('the port has its rules', async () => rulesIn(cortex).includes('9094'));
  matches(t, rulesIn(single), containing('9094'));
});

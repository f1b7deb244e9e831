/** The rings of a node share one gateway. While one of them is flooded, the other gossips on and takes a new member. */
import { setPriority } from 'node:os';
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import { addFlooder, flood } from '../interop/flood-stand.ts';
import { type Agent, allAlive, assertQuiet, SERF_PORT, startAgent, startRing } from '../interop/serf-agents.ts';
import { marksOf } from '../interop/serf-stand.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'gcc']);

const PER_SECOND = 50_000;
const FLOOD_S = 15;
const CONNECTIONS = 900;
const HOLD_CONNECTIONS = `for (let i = 0; i < ${CONNECTIONS}; i++)
  require('net').connect(${SERF_PORT}, process.argv[1]).on('error', () => {}).resume()`;

// The rings inherit it: a starved agent suspects others without any flood.
if (skip === false) setPriority(-10);

t.test('one ring is flooded', { skip }, async (t) => {
  const lab = createLab({ name: 'gwflood' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const hosts = (...names: string[]) => names.map((name) => lab.addHost(name));
  const loud = await startRing(lab, hosts('loud-1', 'loud-2'), 'ipv4');
  const calm = await startRing(lab, hosts('calm-1', 'calm-2'), 'ipv4');
  const newcomer = await startAgent(lab, lab.addHost('calm-3'), 'ipv4');
  const all = [...loud, ...calm, newcomer];
  // Without the kernel's filter, every datagram of the flood takes the time of the thread that both rings share.
  const settings = { stage: 'accept', limits: { floodPacketsPerSecond: 0 } };
  const gateway = await startGateway(lab.addHost('node'), dist, settings);
  await gateway.setPods(all.map(({ host, name }) => ({ host, name, release: name.slice(0, 4) })));
  const fences = async () => ((await gateway.get('/api/v1/status')) as Status).fences;
  await until('all pods are fenced', async () => (await fences()).filter(({ ready }) => ready).length === all.length);

  const marks = marksOf(all);
  const target = loud[0] as Agent;
  const flooder = addFlooder(lab);
  const sending = flood({ flooder }, target, 'mixed', PER_SECOND, FLOOD_S);
  flooder.spawn('node', ['-e', HOLD_CONNECTIONS, target.address]);
  const flooded = async () => (await fences()).find(({ name }) => name.includes(target.name));
  await until('connections are turned away', async () => ((await flooded())?.rejected.peer_streams_limit ?? 0) > 0);
  matches(t, await newcomer.join(calm[0] as Agent), { ok: true }, 'a member joins the other ring meanwhile');
  const sent = await sending;

  const grown = [...calm, newcomer];
  for (const agent of grown) await agent.waitForMembers(allAlive(grown));
  assertQuiet(t, grown, marks, 'nobody was suspected');
  t.ok(((await flooded())?.rejected.label_foreign ?? 0) > PER_SECOND, `the gateway read the flood of ${sent}`);
  t.strictSame(
    (await fences())
      .filter(({ cluster }) => cluster === 'calm.default')
      .map(({ rejected, dropped, inspectionSkipped }) => ({ ...rejected, ...dropped, ...inspectionSkipped })),
    [{}, {}, {}],
    'nothing of the other ring was rejected, dropped or left unread',
    {
      log: gateway
        .process()
        .lines()
        .filter((line) => line.includes('default/calm')),
    },
  );
});

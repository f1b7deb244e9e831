/** Tempo's chart sets a cluster label, and a gateway learns that. Against written settings it must not advance: the apps would drop each other's gossip. */
import t from 'tap';
import type { Status } from '../../src/control/api/status.ts';
import type { Overview } from '../../src/report/admin/overview/model.ts';
import { copyDist } from '../lab/dist.ts';
import { startGateway } from '../lab/gateway.ts';
import { createLab } from '../lab/lab.ts';
import { PATIENCE_MS } from '../lab/process.ts';
import { LAB_TOOLS, requireTools } from '../lab/tools.ts';
import { containing, lacks, matches } from '../matches.ts';
import { until } from '../netns/transparent-kit.ts';
import { instances, startKv } from './kv-peers.ts';
import { eventually } from './peers.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'go']);

t.test('apps that set a label themselves', { skip }, async (t) => {
  const lab = createLab({ name: 'gw-label' });
  const dist = copyDist();
  t.teardown(() => lab.close().then(dist.remove));
  const [one, two, node] = [lab.addHost('one'), lab.addHost('two'), lab.addHost('node')];
  const labelled = { family: 'ipv4', label: 'tempo.default', skipCheck: false } as const;
  const [first, second] = [await startKv(lab, one, labelled), await startKv(lab, two, labelled)];
  const gateway = await startGateway(node, dist, { stage: 'observe' });
  const fences = async () => ((await gateway.get('/api/v1/status')) as Status).fences;
  const annotate = async (annotations: Record<string, string>, cluster: string, sends: string) => {
    await gateway.setPods([one, two].map((host) => ({ host, name: host.name, release: 'tempo', annotations })));
    await until('both pods are fenced', async () => {
      await first.command(`join ${second.endpoint}`);
      await second.command(`join ${first.endpoint}`);
      return (await fences()).filter((fence) => fence.cluster === cluster && fence.app.sends === sends).length === 2;
    });
    await first.command(`join ${second.endpoint}`);
    await second.command(`join ${first.endpoint}`);
  };
  const climbSays = (ring: string, words: RegExp) =>
    eventually(`${words}`, PATIENCE_MS, async () => {
      const { output } = await node.run(dist.node, [dist.entry, 'stage', 'accept', '--ring', ring]);
      return words.test(output.replace(/\s+/g, ' ')) ? undefined : output;
    });

  await annotate({ 'ringfence.dev/sends': 'none' }, 'tempo.default', 'none');
  await climbSays('tempo.default', /2 of 2 fences did not change.*the app sends the cluster label itself/);
  const { rings } = (await gateway.get('/api/v1/overview')) as Overview;
  matches(t, JSON.stringify(rings[0]?.ladder), containing('Advancing would cut off the app behind the fence.'));

  await annotate({ 'ringfence.dev/cluster': 'traces' }, 'traces', 'own');
  await climbSays('traces', /2 of 2 fences did not change.*the app sends the cluster label "tempo.default"/);

  await annotate({}, 'tempo.default', 'own');
  await climbSays('tempo.default', /accept, 2 of 2 fences/);
  await first.command('cas news one');
  await t.resolves(
    until('news arrives', async () => (await instances(second, 'news')).length > 0),
    'without any setting, the ring gossips at accept',
  );

  const notes = async () => (await fences()).flatMap((fence) => fence.notes).join('\n');
  lacks(t, await notes(), 'WRONG SETTINGS');
  await annotate({ 'ringfence.dev/stage': 'accept', 'ringfence.dev/sends': 'none' }, 'tempo.default', 'none');
  await t.resolves(
    until('the note', async () => (await notes()).includes('WRONG SETTINGS: the app sends the cluster label itself')),
    'a configured stage passes no guard, so the status says what is wrong',
  );
});

/** Two real gateways elect a leader and keep the GossipRing objects on a real API server, with the chart's CRD and rights. The nodes with members are played. */
import t from 'tap';
import { RING_KIND, ringsPath } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { periodOf } from '../../../src/modes/leader/status/confirmation.ts';
import type { Overview } from '../../../src/report/admin/overview/model.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { matches, rejects } from '../../matches.ts';
import { problemsAfterWaiting, sleep, waitUntil } from './nodes/cluster.ts';
import { LEASE_PATH, NAMESPACE, PATHS, type RealGateway, startPlayedCluster } from './played-cluster.ts';
import type { KubernetesObject } from './tools.ts';

const skip = requireTools([...LAB_TOOLS, 'go', 'k8s.io modules']);
const TEMPO = `${ringsPath(NAMESPACE)}/tempo.rings`;
/** More than two rounds of the leader. */
const QUIET_MS = 11_000;
/** Less than the two minutes after which a gateway stops expecting the CRD. */
const READY_WITHIN_MS = 60_000;

/** Whether nobody writes the GossipRing for QUIET_MS. It waits out a renewal of `confirmedAt` that is about to be due. */
async function staysUnwritten(read: () => Promise<KubernetesObject>): Promise<boolean> {
  const { uid } = (await read()).metadata;
  while (periodOf(uid, Date.now() - QUIET_MS) !== periodOf(uid, Date.now() + 2 * QUIET_MS)) await sleep(1_000);
  const before = (await read()).metadata.resourceVersion;
  await sleep(QUIET_MS);
  return (await read()).metadata.resourceVersion === before;
}
const HOSTILE = '<b>\\x1b[2J$(id) {{.}} %s</b>';

t.test('the elected gateway', { skip }, async (t) => {
  const cluster = await startPlayedCluster(t, ['CustomResourceDefinition']);
  const { call } = cluster.server;
  const get = (path: string) => call('GET', path) as Promise<KubernetesObject>;
  const nodes = [await cluster.addNode(['tempo', 'tempo', 'loki']), await cluster.addNode(['tempo'])] as const;
  const gateways = [await cluster.startGateway(), await cluster.startGateway()] as const;
  const overviewOf = async ({ url }: RealGateway) => (await (await fetch(`${url}/api/v1/overview`)).json()) as Overview;
  const until = (what: string, read: () => Promise<unknown>, wanted: RegExp) =>
    waitUntil(what, async () => [JSON.stringify(await read())].filter((found) => !wanted.test(found ?? '')));
  const ready = async () => {
    const { status, metadata } = await get(TEMPO);
    const { reason, message, observedGeneration } = status.conditions[0];
    return observedGeneration === metadata.generation && `${reason}: ${message}`;
  };
  const setSpec = (spec: object) => call('PATCH', TEMPO, { spec });
  const stages = () => nodes.map((node) => node.stages.get('tempo.rings')?.stage);
  const events = async () =>
    (await get(`/api/v1/namespaces/${NAMESPACE}/events?fieldSelector=involvedObject.name=tempo.rings`)).items.map(
      ({ reason, message }: KubernetesObject) => `${reason}: ${message}`,
    );

  await t.test('without the CRD, gateways work and say so', async (t) => {
    await until(
      'the gateway says so',
      () => overviewOf(gateways[0]),
      /the CRD gossiprings.ringfence.dev is not installed/,
    );
    // The API server may say that the CRD is missing before it has listed the pods.
    const whyUnready = async () => {
      const answer = await fetch(`${gateways[0].url}/readyz`);
      const text = await answer.text();
      return answer.status === 200 ? [] : [text];
    };
    t.strictSame(await problemsAfterWaiting(whyUnready, READY_WITHIN_MS), []);
  });

  await t.test('it makes an object for each ring, and writes only on change', async (t) => {
    await cluster.install('CustomResourceDefinition');
    await until('the ring is ready', ready, /AtStage: The ring is at observe/);
    const { status, spec } = await get(TEMPO);
    matches(t, status, { app: 'app', members: 3, fenced: 3, foreign: 0, stage: 'observe', verdict: 'Isolated' });
    t.equal(spec, undefined);
    t.ok(await staysUnwritten(() => get(TEMPO)));
    for (const gateway of gateways)
      await until(
        'every gateway speaks of both rings',
        async () => (await overviewOf(gateway)).verdict,
        /Gossip in both rings is healthy/,
      );
  });

  await t.test('a wrong spec is refused by the schema, or reported while the ring keeps its settings', async (t) => {
    await rejects(t, setSpec({ stage: 'on' }), { message: /Unsupported value: \\"on\\"/ });
    await rejects(t, call('PATCH', `${TEMPO}?fieldValidation=Strict`, { spec: { stag: 'accept' } }), {
      message: /unknown field/,
    });
    await setSpec({ quarantine: true });
    await until('it is accepted', ready, /AtStage/);
    await setSpec({ stage: 'accept', admit: { cidrs: ['10.0.0.0/99'] } });
    await until('it is refused', ready, /InvalidSpec: .*spec.admit.cidrs\[0\]/);
    t.strictSame((await get(TEMPO)).status.settings, { quarantine: true });
    t.strictSame(stages(), ['observe', 'observe']);
  });

  await t.test(
    'no step goes up while a node is silent, and a merge on one node is the verdict everywhere',
    async (t) => {
      nodes[1].isSilent = true;
      nodes[0].says = {
        verdict: { kind: 'merged', head: `tempo.rings has merged with ${HOSTILE}`, text: '', short: 'Merged' },
        foreigners: [HOSTILE],
      };
      await setSpec({ admit: null });
      await until(
        'the node is named',
        ready,
        /Waiting: Advancing to accept is not known to be safe: No response from n2/,
      );
      t.strictSame(stages(), ['observe', 'observe']);
      matches(t, (await get(TEMPO)).status, { verdict: 'Merged', foreign: 1, silentNodes: ['n2'] });
      t.ok((await events()).includes(`Merged: tempo.rings has merged with ${HOSTILE}.`), 'names stay text');
      for (const gateway of gateways)
        await until('every gateway names the node', () => overviewOf(gateway), /No response from n2/);
      Object.assign(nodes[0], { says: {} });
      nodes[1].isSilent = false;
      await until('the step is taken', ready, /AtStage: The ring is at accept/);
      t.strictSame([...stages(), nodes[0].stages.get('loki.rings')?.stage], ['accept', 'accept', 'observe']);
    },
  );

  await t.test('the objects say which app of a release has which ring', async (t) => {
    const addPod = (namespace: string, name: string, labels: object) =>
      call('POST', `/api/v1/namespaces/${namespace}/pods`, {
        metadata: { name, labels: { 'app.kubernetes.io/name': name, ...labels } },
        spec: { containers: [{ name: 'app', image: 'none' }] },
      });
    const namings = async () =>
      (await get(ringsPath(NAMESPACE))).items.flatMap(({ metadata, status }: KubernetesObject) =>
        metadata.name.includes('lgtm') && status?.namings ? [metadata.name, status.namings] : [],
      );
    const member = { 'app.kubernetes.io/instance': 'lgtm', 'app.kubernetes.io/part-of': 'memberlist' };
    await addPod(NAMESPACE, 'loki', member);
    await until('the first app has its ring', namings, /"rings\/lgtm\/loki":"release"/);
    await addPod(NAMESPACE, 'tempo', member);
    await until('the second app has its own', namings, /"rings\/lgtm\/tempo":"app"/);
    t.strictSame(await namings(), [
      ...['lgtm.rings', { 'rings/lgtm/loki': 'release' }],
      ...['tempo.lgtm.rings', { 'rings/lgtm/tempo': 'app' }],
    ]);
  });

  await t.test('another gateway leads when the first is killed', async (t) => {
    const { holderIdentity } = (await get(LEASE_PATH)).spec;
    await gateways.find(({ name }) => name === holderIdentity)?.end('SIGKILL');
    await setSpec({ stage: 'enforce' });
    await until('the ring advances', ready, /AtStage: The ring is at enforce/);
    t.strictSame((await events()).filter((event: string) => event.startsWith('Step')).sort(), [
      'Step: The ring is changing from accept to label.',
      'Step: The ring is changing from label to enforce.',
      'Step: The ring is changing from observe to accept.',
    ]);
    t.strictSame((await get(TEMPO)).spec, { quarantine: true, stage: 'enforce' }, 'the spec is as people wrote it');
  });

  await t.test('an object without pods says so', async (t) => {
    await call('POST', ringsPath('ringfence'), {
      ...RING_KIND,
      metadata: { name: 'tempo.rings' },
      spec: { stage: 'observe' },
    });
    await until('it has a status', () => get(`${ringsPath('ringfence')}/tempo.rings`), /NoPods/);
    t.strictSame(stages(), ['enforce', 'enforce'], "another namespace's object does not move the ring");
    t.ok(await staysUnwritten(() => get(`${ringsPath('ringfence')}/tempo.rings`)), 'and is written once');
  });

  await t.test('without the right to write, gateways say so, and a leader that ends frees the Lease', async (t) => {
    const { holderIdentity } = (await get(LEASE_PATH)).spec;
    const leader = gateways.find(({ name }) => name === holderIdentity) as RealGateway;
    const { rules } = await get(`${PATHS.ClusterRole}/ringfence`);
    await call('PATCH', `${PATHS.ClusterRole}/ringfence`, {
      rules: rules.filter((rule: KubernetesObject) => rule.verbs[0] !== 'update'),
    });
    await setSpec({ quarantine: false });
    await until('it says so', () => overviewOf(leader), /reports: .*cannot update resource/);
    await leader.end('SIGTERM');
    t.equal((await get(LEASE_PATH)).spec.holderIdentity, '');
  });
});

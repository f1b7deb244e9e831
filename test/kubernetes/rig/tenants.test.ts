/** What the neighbours cannot do to a ring of serf at `enforce`: other namespaces of a real API server, and a ring of the same name in another cluster. */
import { readFileSync } from 'node:fs';
import t from 'tap';
import { BRIEF_ADOPTION_PATH } from '../../../src/control/api/peer-fence.ts';
import { STRANGER_WAIT_MS } from '../../../src/inputs/config/lookup-times.ts';
import { RING_KIND, ringsPath } from '../../../src/inputs/kubernetes/gossip-ring.ts';
import { ASK_AGAIN_MS } from '../../../src/proxy/pending-frames.ts';
import { copyDist } from '../../lab/dist.ts';
import { ADMIN_PORT, installGateway, podManifest, runningStatus, startGateway } from '../../lab/gateway.ts';
import { fetchIn } from '../../lab/http.ts';
import { createLab, type Host, takePriorityOfHosts } from '../../lab/lab.ts';
import { LAB_TOOLS, requireTools } from '../../lab/tools.ts';
import { matches } from '../../matches.ts';
import { sleep, waitUntil } from './nodes/cluster.ts';
import { LEASE_PATH, startPlayedCluster } from './played-cluster.ts';
import { APPS } from './rings/apps.ts';
import { forwardPort } from './rings/cluster.ts';
import type { KubernetesObject } from './tools.ts';

const skip = requireTools([...LAB_TOOLS, 'setcap', 'serf', 'go', 'k8s.io modules']);
const RING = 'loki.default';
const NAMES_RING = { 'ringfence.dev/cluster': RING };
const GATEWAY_LABELS = {
  'app.kubernetes.io/name': 'ringfence',
  'pod-template-generation': '1',
  'ringfence.dev/finds-members': 'true',
};
/** More than a round of the leader. */
const ROUND_MS = 6_000;
/** Responds to every request on the admin port with its first argument. */
const MOCK_FENCE = `require('node:http')
  .createServer((_, response) => response.end(process.argv[1]))
  .listen(${ADMIN_PORT}, () => console.log('up'))`;

t.test('a ring among neighbours', { skip }, async (t) => {
  takePriorityOfHosts();
  const { server, accountToken } = await startPlayedCluster(t);
  const [lab, dist] = [createLab({ name: 'tenants' }), copyDist()];
  t.teardown(() => lab.close().then(dist.remove));
  const call = (...what: Parameters<typeof server.call>) => server.call(...what) as Promise<KubernetesObject>;
  const until = (what: string, read: () => unknown, wanted: RegExp) =>
    waitUntil(what, async () => [JSON.stringify(await read()) ?? ''].filter((found) => !wanted.test(found)));
  const statusOf = async (namespace = 'default', ring = RING) =>
    (await call('GET', `${ringsPath(namespace)}/${ring}`)).status;
  const setSpec = (namespace: string, spec: object) => call('PATCH', `${ringsPath(namespace)}/${RING}`, { spec });
  const podsOf = (namespace: string) => `/api/v1/namespaces/${namespace}/pods`;
  const addPod = async (namespace: string, name: string, metadata: object, status?: object, spec?: object) => {
    const pod = podManifest(name, 'loki', 'node');
    await call('POST', podsOf(namespace), {
      metadata: { ...pod.metadata, ...metadata },
      spec: { ...pod.spec, ...spec },
    });
    if (status !== undefined) await call('PATCH', `${podsOf(namespace)}/${name}/status`, { status });
  };
  const runningAt = (podIP: string) => ({ phase: 'Running', podIP, podIPs: [{ ip: podIP }] });

  const node = lab.addHost('node');
  const forward = await forwardPort(t, node, Number(new URL(server.settings.server).port));
  const caFile = lab.file('ca.crt', readFileSync(server.settings.caFile ?? '', 'utf8'));
  const api = { server: server.settings.server, caFile, tokenFile: lab.file('token', accountToken) };
  const gateway = installGateway(node, dist, { api, stage: 'enforce' }, undefined, true);
  const startNext = async (run: number) => {
    const labels = { ...GATEWAY_LABELS, 'app.kubernetes.io/instance': 'ringfence' };
    await addPod('ringfence', `gateway-${run}`, { labels }, runningAt(`127.0.0.${run}`));
    gateway.start();
    await until('the gateway is ready', gateway.isReady, /true/);
  };
  const hosts: Host[] = [];
  const addMember = async (name: string, metadata = {}, namespace = 'default') => {
    const host = lab.addHost(name);
    hosts.push(host);
    await addPod(namespace, name, metadata, runningStatus(host));
    const { items } = await call('GET', '/api/v1/pods?fieldSelector=status.phase=Running');
    const uidOf = (one: Host) => items.find((pod: KubernetesObject) => pod.metadata.name === one.name).metadata.uid;
    gateway.setSandboxes(hosts.map((one) => ({ host: one, uid: uidOf(one) })));
    await gateway.process().waitFor(RegExp(`guards ${namespace}/${name},`));
    return APPS.serf(lab, host, 'ipv4');
  };

  await startNext(1);
  await addPod('rings', 'trial', { annotations: NAMES_RING });
  await until('a trial in another namespace has the object', () => statusOf('rings'), /"ring":/);
  const [first, second] = [await addMember('loki-0'), await addMember('loki-1')];
  await until('the members meet', () => second.join(first), /true/);
  await until('the ring is at enforce', statusOf, /"needsListing":true.*"stages":\["enforce"\]/);

  await t.test("a deleted pod's address is rejected", async (t) => {
    const labels = { 'app.kubernetes.io/part-of': 'memberlist', 'app.kubernetes.io/instance': 'mimir' };
    const metadata = { labels, annotations: { 'ringfence.dev/stage': 'accept' } };
    const [survivor, crashed] = [await addMember('mimir-0', metadata), await addMember('mimir-1', metadata)];
    await until('the members meet', () => crashed.join(survivor), /true/);
    const mimir = () => statusOf('default', 'mimir.default');
    await until('the ring is at accept', mimir, /"fenced":2.*"needsListing":true.*"stages":\["accept"\]/);
    // One round collects the fences, and the next one hands out the roster.
    await sleep(2 * ROUND_MS);

    const host = hosts.pop() as Host;
    const response = JSON.parse(await fetchIn(node, `http://${host.ipv4}:${ADMIN_PORT}${BRIEF_ADOPTION_PATH}`));
    await crashed.process.kill('SIGKILL');
    await call('DELETE', `${podsOf('default')}/mimir-1?gracePeriodSeconds=0`);
    // Poll quickly, so that the join arrives right after the gateway has seen the deletion.
    const hasFence = () => host.exec('ss', ['-Hltn']).trim() !== '';
    for (let i = 0; i < 5_000 && hasFence(); i++) await sleep(1);
    t.equal(hasFence(), false, 'the fence has stopped');
    host.exec('nft', ['flush ruleset']);
    const nextOwner = await APPS.serf(lab, host, 'ipv4');
    t.equal(await nextOwner.join(survivor), false, "immediately, although the leader's roster still has its fence");

    const joinWhileFenceResponds = async (body: object) => {
      const fence = host.spawn('node', ['-e', MOCK_FENCE, JSON.stringify(body)]);
      await fence.waitFor(/^up$/);
      // The survivor's fence must be able to look the address up again.
      await sleep(STRANGER_WAIT_MS + ASK_AGAIN_MS);
      return nextOwner.join(survivor).finally(() => fence.kill('SIGKILL'));
    };
    t.equal(await joinWhileFenceResponds(response), false, 'while a slower gateway still runs its fence');
    const ofPod = (podUid: string, podName: string) => ({
      ...response,
      fences: [{ ...response.fences[0], podUid, podName }],
    });
    t.equal(await joinWhileFenceResponds(ofPod('never-watched', 'mimir-2')), false, 'also if the watch missed the pod');
    // This pod has no address yet, and its labels keep it out of the gateway's watch.
    await addPod('default', 'mimir-2', { labels: {} });
    const { uid } = (await call('GET', `${podsOf('default')}/mimir-2`)).metadata;
    t.equal(await joinWhileFenceResponds(ofPod(uid, 'mimir-2')), true, 'until the fence of an existing pod responds');
    await nextOwner.process.kill('SIGKILL');
  });

  await t.test('an older object and a Pending pod in another namespace do not count', async (t) => {
    await setSpec('rings', { stage: 'observe' });
    await until('the leader has seen the spec', () => statusOf('rings'), /"observedGeneration":2/);
    matches(t, await statusOf('rings'), { verdict: 'NoPods', settings: undefined });
    // The pod's annotation would make the name a written one, and so change the label and end needsListing.
    matches(t, await statusOf(), {
      stage: 'enforce',
      goal: 'enforce',
      members: 2,
      needsListing: true,
      startUnfenced: 2,
    });
    t.strictSame((await statusOf()).namespaces, ['default']);
  });

  await t.test("a wide admit.cidrs and a pod with a gateway's labels take no fence away", async (t) => {
    await addMember(
      'tempo-0',
      {
        labels: { 'app.kubernetes.io/name': 'tempo', 'app.kubernetes.io/instance': 't' },
        annotations: { 'ringfence.dev/stage': 'observe' },
      },
      'rings',
    );
    const tempo = () => statusOf('rings', 'tempo.t.rings');
    await until('the known app is fenced', tempo, /"fenced":1/);
    await addPod(
      'default',
      'fake',
      { labels: { ...GATEWAY_LABELS, 'app.kubernetes.io/instance': 'x' } },
      runningAt('192.0.2.1'),
    );
    await setSpec('default', { admit: { cidrs: ['10.0.0.0/8'] } });
    await until('the spec counts', statusOf, /10.0.0.0\/8/);
    await sleep(ROUND_MS);
    t.equal((await tempo()).fenced, 1);
    await setSpec('default', { admit: null });
  });

  await t.test('a namespace that refuses writes leaves the leader in office', async (t) => {
    const [path, metadata] = ['/apis/admissionregistration.k8s.io/v1/validatingadmissionpolic', { name: 'frozen' }];
    const resourceRules = [
      { apiGroups: ['ringfence.dev'], apiVersions: ['*'], operations: ['UPDATE'], resources: ['gossiprings/status'] },
    ];
    const validations = [{ expression: "request.namespace != 'rings'", reason: 'Forbidden' }];
    await call('POST', `${path}ies`, { metadata, spec: { matchConstraints: { resourceRules }, validations } });
    await call('POST', `${path}ybindings`, { metadata, spec: { policyName: 'frozen', validationActions: ['Deny'] } });
    const refusals = async () => {
      await call('POST', ringsPath('rings'), { ...RING_KIND, metadata: { generateName: 'any-' } });
      return gateway
        .process()
        .lines()
        .filter((line) => line.includes('cannot update the GossipRing rings/'));
    };
    await until('a write is refused', refusals, /returned HTTP 403/);
    await sleep(ROUND_MS);
    t.equal((await call('GET', LEASE_PATH)).metadata.annotations?.['ringfence.dev/problem'], undefined);
  });

  await t.test('thousands of ports and large pods keep no gateway from starting', async (t) => {
    const ports = Array.from({ length: 6_000 }, (_, i) => ({ name: `memberlist${i}`, containerPort: 1_000 + i }));
    await addPod('rings', 'ports', { annotations: { 'ringfence.dev/cluster': 'r{port}' } }, runningAt('192.0.2.2'), {
      containers: [{ name: 'app', image: 'app', ports }],
    });
    for (let i = 0; i < 140; i++)
      await addPod('rings', `large-${i}`, { annotations: { note: 'x'.repeat(250_000) } }, undefined, { nodeName: '' });
    const former = gateway.process();
    await startNext(2);
    await former.kill('SIGTERM');
    matches(
      t,
      JSON.stringify(await gateway.get('/api/v1/status')),
      /gets no fence for the new ring r1000 on port 1000 and 5999 more: a pod can have at most 16 gossip ports/,
    );
    const third = await addMember('loki-2');
    await until('a new member joins', () => third.join(first), /true/);
    await until('the leader counts it', statusOf, /"fenced":3/);
  });

  const staging = await startGateway(lab.addHost('staging'), dist, { stage: 'enforce' });
  const [namesake, late, outage] = ['namesake', 'late', 'outage'].map((name) => lab.addHost(name)) as [
    Host,
    Host,
    Host,
  ];
  await staging.setPods([namesake, late, outage].map((host) => ({ host, name: host.name, release: 'loki' })));
  for (const { name } of [namesake, late, outage]) await staging.process().waitFor(RegExp(`guards default/${name},`));
  const stranger = await APPS.serf(lab, namesake, 'ipv4');

  await t.test('a ring of the same name in another cluster stays out, and is named', async (t) => {
    t.equal(await stranger.join(first), false);
    await until('the object names it', statusOf, RegExp(`Rejected gossip from ${namesake.ipv4}: .* spec.admit.cidrs`));
    t.strictSame((await first.known()).toSorted(), ['loki-0', 'loki-1', 'loki-2']);
    t.not((await statusOf()).verdict, 'CutOff');
  });

  await t.test('the join of a sender is made up for once it is listed', async (t) => {
    t.equal(await (await APPS.serf(lab, late, 'ipv4')).join(first), false);
    await addPod('default', 'late', {}, runningStatus(late), { nodeName: 'other' });
    await until('it is in the ring', second.alive, /"late"/);
  });

  await t.test('a written name admits by the label, and an outside member from that time keeps the rule', async (t) => {
    const writeName = (name: string | null) =>
      call('PATCH', `${podsOf('default')}/loki-0`, { metadata: { annotations: { 'ringfence.dev/cluster': name } } });
    await writeName(RING);
    await until('it joins', () => stranger.join(first), /true/);
    // From here on the gateways know as little as after an upgrade.
    await call('DELETE', `${podsOf('default')}/late?gracePeriodSeconds=0`);
    await writeName(null);
    await until('the ring is told', statusOf, RegExp(`have been seen at ${namesake.ipv4}\\. `));
    const former = gateway.process();
    await startNext(3);
    await former.kill('SIGTERM');
    await gateway.process().waitFor(/this gateway is now the leader/);
    await sleep(ROUND_MS);
    t.strictSame(
      [(await statusOf()).needsListing, await stranger.join(second)],
      [undefined, true],
      'also after a restart',
    );
    await setSpec('default', { admit: { cidrs: [namesake.ipv4, late.ipv4] } });
    await until('named members need no label', statusOf, /"needsListing":true/);
    t.equal(await stranger.join(second), true);
  });

  await t.test('without the API server the label admits', async (t) => {
    forward.reset(false);
    const app = await APPS.serf(lab, outage, 'ipv4');
    await until('it joins', () => app.join(first), /true/);
    t.strictSame(
      first.process.lines().filter((line) => line.includes('EventMemberFailed: loki')),
      [],
      'no member was lost in any scene',
    );
  });
});

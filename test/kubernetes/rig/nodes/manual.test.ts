/** docs/install/kubernetes.md on real nodes beside running rings, and then the upgrade from the last release and back. */
import { readdirSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import { RELEASED } from '../../../lab/dist.ts';
import { requireNodes } from '../../../lab/tools.ts';
import { containing, lacks, matches } from '../../../matches.ts';
import type { KubernetesObject } from '../tools.ts';
import { type Cluster, NODES, type Pod, sleep, startCluster, waitUntil } from './cluster.ts';
import * as gateways from './gateways.ts';
import * as objects from './ring-objects.ts';
import * as rings from './rings.ts';
import { resizeRings, scene, startRings } from './scene.ts';

const skip = requireNodes();
const SIZE = 4;
/** One pod of each ring has crashed. */
const SMALLER = SIZE - 1;
/** Longer than serf needs to give up a silent member, and than dskit needs to suspect one. */
const WATCH_MS = 10_000;
const OLD_POD = 'serf-0';
const EVENT_PAUSE_MS = 1_000;
/** The last byte of an address that no pod has had by the end of the recycled addresses. */
const FIRST_UNUSED_HOST = 100;

t.test('two fenced rings and two control rings on real nodes', { skip }, async (t) => {
  const cluster = await startCluster(t);
  await rings.prepareRings(cluster);
  const today = await gateways.loadVersion(t, cluster);
  await startRings(cluster, SIZE);
  await gateways.createNamespace(cluster);
  await t.test('the manual', (t) =>
    inTurn(t, {
      'a dry run': (t) => install(t, cluster, today),
      'climb to enforce': (t) => climb(t, cluster),
      'pods that never gossip': (t) => startWithoutGossip(t, cluster),
      'recycled addresses': (t) => recycleAddresses(t, cluster),
      'joins through a ClusterIP': (t) => joinThroughClusterIps(t, cluster),
      uninstall: (t) => uninstall(t, cluster),
      'with default values, a new installation starts at observe and advances': (t) => installAgain(t, cluster, today),
    }),
  );
  if (!t.passing()) return;
  await t.test('the last release', async (t) => {
    const released = await gateways.loadVersion(t, cluster, RELEASED);
    await inTurn(t, {
      'the last release climbs to enforce': (t) => installReleased(t, cluster, released),
      "the changelog's upgrade keeps every ring where it is": (t) =>
        changeVersion(t, cluster, today, () => upgradeAsInChangelog(cluster, today)),
      "a pod with the last release's init container starts": (t) => startCopy(t, cluster),
      'back to the last release': (t) => changeVersion(t, cluster, released, () => rollBack(cluster)),
    });
  });
});

/** Each scene builds on the one before, so the first failure ends them. */
async function inTurn(t: Test, scenes: Readonly<Record<string, (t: Test) => Promise<unknown>>>): Promise<void> {
  for (const [name, play] of Object.entries(scenes)) if (t.passing()) await t.test(name, play);
}

async function install(t: Test, cluster: Cluster, version: gateways.Version): Promise<void> {
  const containers = 'jsonpath={.items[*].status.containerStatuses[*].containerID}';
  const running = () => cluster.run('kubectl', 'get', 'pods', '-n', rings.NAMESPACE, '-o', containers);
  const before = await running();
  await scene(t, cluster, { size: SIZE }, async () => {
    await gateways.install(cluster, version, 'gateway.stage=observe', ...gateways.QUICK_CLIMB);
    const plan = await gateways.ringfence(cluster, 'gateway', '--dry-run', '-c', '/etc/ringfence/ringfence.yaml');
    const status = await gateways.ringfence(cluster, 'status');
    for (const { name } of rings.FENCED) {
      const ring = `${name}.${rings.NAMESPACE}`;
      t.ok(plan.includes(ring), `the dry run names ${ring}`, { plan });
      t.ok(status.includes(ring), `the status names ${ring}`, { status });
    }
    await gateways.reachStage(cluster, 'observe');
    await sleep(WATCH_MS);
    for (const ring of rings.FENCED) await objects.waitFor(cluster, ring, 'condition=Isolated');
  });
  t.strictSame(await objects.table(cluster), [
    'NAMESPACE NAME APP MEMBERS FENCED STAGE FOREIGN VERDICT',
    'rings dskit.rings member 4 4 observe 0 Isolated',
    'rings serf.rings member 4 4 observe 0 Isolated',
  ]);
  t.equal(await running(), before, 'no member was restarted');
}

function climb(t: Test, cluster: Cluster): Promise<unknown> {
  return scene(t, cluster, { size: SIZE }, async () => {
    for (const ring of rings.FENCED) await objects.setSpec(cluster, ring, { stage: 'enforce' });
    for (const ring of rings.FENCED) await objects.waitFor(cluster, ring, 'condition=Ready');
    const stages = (await gateways.fences(cluster)).map(({ stage }) => stage);
    t.strictSame(stages, Array(SIZE * rings.FENCED.length).fill('enforce'), 'Ready means that every fence is there');
  });
}

/** By default, new pods of a filtering ring wait. The gateway must end the wait of those that turn out not to gossip. */
async function startWithoutGossip(t: Test, cluster: Cluster): Promise<void> {
  const kubectl = (...args: readonly string[]) => cluster.run('kubectl', '-n', rings.NAMESPACE, ...args);
  const cache = { name: 'cache', image: 'localhost/pause:1', ports: [{ containerPort: 7946 }] };
  const podOf = (name: string, labels: object, spec: object) => ({
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: { name, namespace: rings.NAMESPACE, labels },
    spec: { ...spec, terminationGracePeriodSeconds: 0 },
  });
  const release = { 'app.kubernetes.io/instance': 'dskit' };
  await scene(t, cluster, { size: SIZE }, async () => {
    await cluster.apply([podOf('sibling', release, { containers: [cache] })]);
    const {
      initContainers = [],
      containers,
      volumes,
    } = JSON.parse(await kubectl('get', 'pod/sibling', '-o=json')).spec;
    t.equal(initContainers[0]?.name, 'ringfence-await', 'a sibling gets the init container');
    // `kubectl debug --copy-to` makes such a copy, which no selector matches.
    await cluster.apply([podOf('copy', {}, { initContainers, containers, volumes })]);
    await kubectl('wait', '--for=condition=Ready', 'pod/sibling', 'pod/copy', '--timeout=120s');
    for (const pod of ['sibling', 'copy'])
      matches(
        t,
        await kubectl('logs', pod, '-c', 'ringfence-await'),
        /^Waiting for .*\n(Ringfence is installed.*\n)?$/,
        `${pod} is released`,
      );
    await kubectl('delete', 'pod/sibling', 'pod/copy');
  });
}

/** A pod of each ring crashes. A foreign member of the same app gets its address, which the ring still dials, and dials the ring too. */
async function recycleAddresses(t: Test, cluster: Cluster): Promise<void> {
  const podOf = async (name: string) => (await rings.memberPods(cluster)).find((pod) => pod.name === name);
  const { heirOf } = rings;
  const before = await rings.memberPods(cluster);
  await scene(t, cluster, { size: SMALLER }, async () => {
    await resizeRings(cluster, SMALLER);
    await rings.untilPods(cluster, SMALLER * rings.RINGS.length);
    for (const ring of rings.RINGS) {
      const crashed = before.find(({ name }) => name === `${ring.name}-${SMALLER}`) as Pod;
      const heir = await rings.startHeir(cluster, ring, crashed);
      t.equal(heir.address, crashed.address, `${heir.name} has the address of the crashed pod`);
    }
    await sleep(WATCH_MS);
    for (const ring of rings.RINGS) {
      const heir = (await podOf(`${heirOf(ring).name}-0`)) as Pod;
      const met = async () =>
        (await rings.viewOf(cluster, ring, heir)).known.filter((one) => rings.isOfRing(ring, one));
      if (ring.isFenced) t.strictSame(await met(), [], `${heir.name} has learned nothing of ${ring.name}`);
      else await waitUntil(`without fences ${heir.name} merges`, async () => ((await met()).length > 0 ? [] : ['no']));
    }
  });
  for (const ring of rings.RINGS) await rings.applyRing(cluster, heirOf(ring), 0);
  await rings.untilPods(cluster, SMALLER * rings.RINGS.length);
  await refuseAtFormerAddresses(cluster, before);
  // Serf dials a crashed member for a day. Later scenes run without fences, so another ring's pod at such an address would merge with it.
  for (const node of NODES) await cluster.chooseNextAddress(`10.77.${node}.${FIRST_UNUSED_HOST}`);
}

/**
 * Lets the nodes refuse connections to those of the pods that are gone. Otherwise dskit's dials to them hang and occupy all its writers, and a ring
 * without fences drops so much gossip that it can give up a living member.
 */
async function refuseAtFormerAddresses(cluster: Cluster, pods: readonly Pod[]): Promise<void> {
  const used = new Set((await rings.memberPods(cluster)).map(({ address }) => address));
  for (const { node, address } of pods.filter((pod) => !used.has(pod.address)))
    await cluster.onNode(node, 'ip', 'address', 'replace', `${address}/32`, 'dev', 'lo', 'scope', 'host');
}

/** A new pod mostly dials before it has its fence, so a member of serf that has one dials too. */
async function joinThroughClusterIps(t: Test, cluster: Cluster): Promise<void> {
  await scene(t, cluster, { size: SIZE }, async () => {
    const services = await Promise.all(rings.RINGS.map((ring) => rings.applyClusterIp(cluster, ring)));
    const [ofSerf, , ofControl] = services.map(({ address }) => address) as [string, string, string];
    const pod = (await rings.memberPods(cluster)).find(({ name }) => name === 'serf-1') as Pod;
    const join = (address: string) => rings.serf(cluster, pod, 'join', address);
    await waitUntil("serf-1 joins through its ring's ClusterIP", () => join(ofSerf).then(() => []));
    const toControl = await join(ofControl).then(
      () => 'joined',
      () => 'refused',
    );
    t.equal(toControl, 'refused', 'but not through that of another ring of serf');
    await Promise.all(rings.RINGS.map((ring, i) => rings.applyRing(cluster, ring, SIZE, { joins: services[i]?.name })));
    await rings.untilPods(cluster, SIZE * rings.RINGS.length);
    await gateways.reachStage(cluster, 'enforce');
  });
}

function installAgain(t: Test, cluster: Cluster, version: gateways.Version): Promise<unknown> {
  return scene(t, cluster, { size: SIZE }, async () => {
    const specs = await cluster.run('kubectl', 'get', 'gossiprings', '-A', '-o=jsonpath={.items[*].spec.stage}');
    t.equal(specs, 'enforce enforce', 'the specs have outlived the uninstall');
    await cluster.run('kubectl', 'delete', 'gossiprings', '-A', '--all');
    await gateways.install(cluster, version, ...gateways.QUICK_CLIMB);
    await gateways.reachStage(cluster, 'enforce');
    const steps = (await gateways.logLines(cluster)).filter(({ to }) => to === 'accept').map(({ fence }) => fence);
    t.equal(new Set(steps).size, SIZE * rings.FENCED.length, 'every fence has advanced from observe');
    await gateways.helm(cluster, 'uninstall');
    // The last release must install its own CRD.
    await cluster.run('kubectl', 'delete', 'crd', 'gossiprings.ringfence.dev');
  });
}

async function uninstall(t: Test, cluster: Cluster): Promise<void> {
  t.ok((await gateways.podsWithRules(cluster)) >= SIZE * rings.FENCED.length, 'the fenced pods have kernel rules');
  await scene(t, cluster, { size: SIZE }, async () => {
    await gateways.helm(cluster, 'uninstall');
    await sleep(WATCH_MS);
  });
  t.equal(await gateways.podsWithRules(cluster), 0, 'no pod has kernel rules any more');
  for (const node of NODES)
    t.equal(await cluster.onNode(node, 'ls', '/var/lib/ringfence'), '', 'no stored file is left');
}

function installReleased(t: Test, cluster: Cluster, released: gateways.Version): Promise<unknown> {
  return scene(t, cluster, { size: SMALLER }, async () => {
    const before = await rings.memberPods(cluster);
    await resizeRings(cluster, SMALLER);
    await rings.untilPods(cluster, SMALLER * rings.RINGS.length);
    await refuseAtFormerAddresses(cluster, before);
    // A ring with a dead instance is not Ready.
    const { address } = before.find(({ name }) => name === 'dskit-0') as Pod;
    await cluster.run(
      'curl',
      '-fsS',
      '--noproxy',
      '*',
      '-d',
      `forget=dskit-${SMALLER}`,
      `http://${address}:3200/ingester/ring`,
    );
    // The release must write the stored state itself, as on a cluster that never had a newer one.
    for (const node of NODES) await cluster.onNode(node, 'rm', '-rf', '/var/lib/ringfence');
    await gateways.install(cluster, released, ...gateways.QUICK_CLIMB);
    await gateways.reachStage(cluster, 'observe');
    const [bySpec, byCommand] = rings.FENCED as [rings.Ring, rings.Ring];
    await objects.setSpec(cluster, bySpec, { stage: 'enforce', quarantine: true });
    await gateways.ringfence(cluster, 'stage', 'enforce', '--fleet', '--wait', '--ring', objects.ringName(byCommand));
    await gateways.reachStage(cluster, 'enforce');
    await objects.waitFor(cluster, byCommand, 'jsonpath={.status.raisedTo}=enforce');
    // This pod gets the init container of the last release.
    await rings.deletePods(cluster, [OLD_POD]);
    await rings.untilPods(cluster, SMALLER * rings.RINGS.length);
    await refuseAtFormerAddresses(cluster, before);
  });
}

function upgradeAsInChangelog(cluster: Cluster, { image }: gateways.Version): Promise<string> {
  const command = /^helm upgrade .*/m.exec(readFileSync('CHANGELOG.md', 'utf8'))?.[0];
  return cluster.run('bash', '-c', `${command} ${gateways.set(gateways.imageValues(image)).join(' ')}`);
}

const rollBack = (cluster: Cluster): Promise<string> => gateways.helm(cluster, 'rollback', '--wait');

/** A pod keeps its init container, and runs it again after a reboot. A copy of the pod that does not gossip shows the same. */
async function startCopy(t: Test, cluster: Cluster): Promise<void> {
  const kubectl = (...args: readonly string[]) => cluster.run('kubectl', '-n', rings.NAMESPACE, ...args);
  const { metadata, spec } = JSON.parse(await kubectl('get', `pod/${OLD_POD}`, '-o=json'));
  const { initContainers, volumes } = spec;
  matches(t, initContainers, [{ name: 'ringfence-await', image: containing(RELEASED) }]);
  const containers = [{ name: 'idle', image: 'localhost/pause:1', ports: [{ containerPort: 7946 }] }];
  const labels = { ...metadata.labels, 'app.kubernetes.io/instance': 'copy' };
  await cluster.apply([
    {
      apiVersion: 'v1',
      kind: 'Pod',
      metadata: { name: 'copy', namespace: rings.NAMESPACE, labels },
      spec: { initContainers, volumes, containers, terminationGracePeriodSeconds: 0 },
    },
  ]);
  await kubectl('wait', '--for=condition=Ready', 'pod/copy', '--timeout=120s');
  lacks(t, await kubectl('logs', 'copy', '-c', 'ringfence-await'), /without a fence/);
  await kubectl('delete', 'pod/copy');
  await kubectl('delete', 'gossipring', `copy.${rings.NAMESPACE}`, '--ignore-not-found');
}

/** Meanwhile dskit's members write heartbeats, and serf's members send events. */
async function changeVersion(
  t: Test,
  cluster: Cluster,
  version: gateways.Version,
  act: () => Promise<unknown>,
): Promise<void> {
  const pods = await rings.memberPods(cluster);
  await waitUntil('the newest fence has stored its members', async () =>
    storedState(cluster, pods).flatMap(({ name, addresses }) => (addresses.length === 0 ? name : [])),
  );
  const [stored, objectsBefore] = [storedState(cluster, pods), await storedObjects(cluster)];
  t.equal(stored.length, SMALLER * rings.FENCED.length, 'the state of every fence is stored');
  const senders = (await rings.memberPods(cluster)).filter(({ name }) => name.startsWith('serf-'));
  const events: string[] = [];
  let isOver = false;
  const sendEvents = async () => {
    while (!isOver) {
      const event = `event-${Date.now()}`;
      await rings.serf(cluster, senders[events.length % senders.length] as Pod, 'event', '-coalesce=false', event);
      events.push(event);
      await sleep(EVENT_PAUSE_MS);
    }
  };
  const change = async () => {
    await act();
    await gateways.untilReplaced(cluster);
    await gateways.hurryValues(cluster);
    await sleep(WATCH_MS);
  };
  await scene(t, cluster, { size: SMALLER }, async () => {
    await Promise.all([sendEvents(), change().finally(() => (isOver = true))]);
  });
  await waitUntil('every member of serf has every event', async () => {
    const lines = [...rings.memberLogs(cluster).values()].flat();
    const has = (pod: Pod, event: string) => lines.some((one) => one.startsWith(`${pod.name}:`) && one.endsWith(event));
    return senders.flatMap((pod) => events.filter((one) => !has(pod, one)).map((one) => `${pod.name} lacks ${one}`));
  });

  const images = 'jsonpath={.items[*].spec.containers[0].image}';
  const running = (await cluster.run('kubectl', 'get', 'pods', ...gateways.GATEWAY_PODS, '-o', images)).split(' ');
  t.strictSame(
    running,
    NODES.map(() => version.image),
    'the gateways run the other version',
  );
  t.strictSame(
    (await gateways.fences(cluster)).map(({ stage, adoption, notes }) => ({
      stage,
      origin: adoption.origin,
      problems: notes.filter((note) => note.includes('state.json')),
    })),
    stored.map(() => ({ stage: 'enforce', origin: 'state_file', problems: [] })),
    'every fence took its stage from the stored state, and found nothing wrong with it',
  );
  t.strictSame(await storedObjects(cluster), objectsBefore, 'the objects are whole, and of the same installation');
  const aboutPodFile = (await gateways.logLines(cluster)).filter((line) =>
    JSON.stringify(line).includes('pod cache file'),
  );
  t.strictSame(aboutPodFile, [], 'no gateway found anything wrong with the pod file');
  const now = storedState(cluster, pods);
  const kept = (name: string) => now.find((fence) => fence.name === name)?.addresses ?? [];
  const peers = new Set((await rings.memberPods(cluster)).map(({ address }) => address));
  for (const { name, addresses } of stored) {
    const living = addresses.filter((address) => peers.has(address));
    t.ok(living.length > 0, `${name} had members in the stored state`);
    t.strictSame(
      living.filter((address) => !kept(name).includes(address)),
      [],
      `${name} still remembers them`,
    );
  }
  for (const node of NODES) {
    const unread = readdirSync(stateFolder(cluster, node)).filter((file) => file.endsWith('.unread'));
    t.strictSame(unread, [], `no file was set aside on node ${node}`);
  }
}

/** What must outlive a change of version in the rings' objects, once they are ready. */
async function storedObjects(cluster: Cluster): Promise<readonly unknown[]> {
  for (const ring of rings.FENCED) await objects.waitFor(cluster, ring, 'condition=Ready');
  const { items } = JSON.parse(await cluster.run('kubectl', 'get', 'gossiprings', '-A', '-o=json'));
  return items.map(({ metadata: { uid }, spec, status }: KubernetesObject) => {
    const { installation, settings, namings, stages, goal } = status;
    return { uid, spec, installation, settings, namings, stages, goal };
  });
}

const stateFolder = (cluster: Cluster, node: Pod['node']): string => join(cluster.folder(node, 'lib'), 'ringfence');

/**
 * The fences of `pods` in the state files of their nodes, with the addresses that each remembers. A replaced pod may
 * have moved, and its former node keeps the old entry.
 */
function storedState(
  cluster: Cluster,
  pods: readonly Pod[],
): readonly { name: string; addresses: readonly string[] }[] {
  return NODES.flatMap((node) => {
    const { fences } = JSON.parse(readFileSync(join(stateFolder(cluster, node), 'state.json'), 'utf8')) as {
      fences: Record<string, { ring?: { addresses: { address: string }[] } }>;
    };
    const here = pods.filter((pod) => pod.node === node).map(({ name }) => `${rings.NAMESPACE}/${name}`);
    const current = Object.entries(fences).filter(([name]) => here.includes(name));
    return current.map(([name, { ring }]) => ({
      name,
      addresses: ring?.addresses.map(({ address }) => address) ?? [],
    }));
  });
}

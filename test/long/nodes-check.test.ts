/** `ringfence check` with the real kubectl and API server: beside real rings on real nodes, and beside 500 pods whose pages are played. */

import { join } from 'node:path';
import t from 'tap';
import type { CheckReport } from '../../src/commands/check/check.ts';
import { encodeLabelHeader } from '../../src/core/protocol/label.ts';
import { encodePushPull } from '../../src/core/protocol/messages.ts';
import { DSKIT_STREAM } from '../../src/core/protocol/stream-header.ts';
import { createStreamReader } from '../../src/core/protocol/stream-message.ts';
import { finish } from '../../src/core/protocol/work.ts';
import { DIST } from '../commands/cli/fence-process.ts';
import { type Cluster, type Pod, startCluster, waitUntil } from '../kubernetes/rig/nodes/cluster.ts';
import * as gateways from '../kubernetes/rig/nodes/gateways.ts';
import { setSpec, waitFor } from '../kubernetes/rig/nodes/ring-objects.ts';
import {
  applyRing,
  isOfRing,
  memberPods,
  prepareRings,
  type Ring,
  untilPods,
  viewOf,
} from '../kubernetes/rig/nodes/rings.ts';
import { installPackage } from '../lab/package.ts';
import { requireNodes } from '../lab/tools.ts';
import { matches } from '../matches.ts';

const skip = requireNodes();

const dskit = (name: string): Ring => ({ name, app: 'dskit', isFenced: true });
const [HEALTHY, SPLIT, TRACES, LOGS, BARE] = [
  dskit('healthy'),
  dskit('split'),
  dskit('traces'),
  dskit('logs'),
  dskit('bare'),
];
const ALERTS: Ring = { name: 'alerts', app: 'alertmanager', isFenced: true };

/** Prints the peak of the process's resident memory, in kB. */
const PRINT_PEAK =
  "data:text/javascript,process.on('exit', () => console.error('peak ' + process.resourceUsage().maxRSS))";

/** Both streams are in `output`. */
async function check(cluster: Cluster, ...flags: string[]) {
  const startMs = Date.now();
  const text = await cluster.run(
    'sh',
    '-c',
    '"$@" 2>&1; echo $?',
    'sh',
    process.execPath,
    '--import',
    PRINT_PEAK,
    DIST,
    'check',
    ...flags,
  );
  const [, output = '', code] = /^(.*\n)(\d+)\n$/s.exec(text) ?? [];
  const report = (): CheckReport => JSON.parse(output.slice(output.indexOf('{'), output.lastIndexOf('}') + 1));
  return { output, code: Number(code), seconds: (Date.now() - startMs) / 1_000, report };
}

/** Waits until every pod of the ring lists one of these numbers of members. */
function untilListed(cluster: Cluster, ring: Ring, ...sizes: number[]): Promise<void> {
  return waitUntil(`${ring.name} lists ${sizes}`, async () => {
    const pods = (await memberPods(cluster)).filter(({ name }) => isOfRing(ring, name));
    const views = await Promise.all(pods.map((pod) => viewOf(cluster, ring, pod)));
    return views.filter(({ alive }) => !sizes.includes(alive.length)).map(({ name, alive }) => `${name}: ${alive}`);
  });
}

t.test('ringfence check', { skip }, async (t) => {
  const cluster = await startCluster(t);
  const rings = [HEALTHY, SPLIT, TRACES, LOGS, BARE, ALERTS];
  await prepareRings(cluster, rings);
  const labelOf = (ring: Ring) => ({ label: [HEALTHY, SPLIT].includes(ring) ? ring.name : '' });
  // One pod comes first, because pods that start together may each find only themselves.
  for (const ring of rings) await applyRing(cluster, ring, 1, labelOf(ring));
  await untilPods(cluster, rings.length);
  for (const ring of rings)
    await applyRing(cluster, ring, 2, { ...labelOf(ring), ...(ring === LOGS && { alsoJoins: TRACES.name }) });
  await applyRing(cluster, HEALTHY, 1, { ...labelOf(HEALTHY), isSibling: true });
  await untilPods(cluster, 2 * rings.length + 1);
  await applyRing(cluster, SPLIT, 3, { ...labelOf(SPLIT), joins: 'nowhere' });
  await untilPods(cluster, 2 * rings.length + 2);
  await untilListed(cluster, HEALTHY, 3);
  await untilListed(cluster, SPLIT, 1, 2);
  for (const ring of [TRACES, LOGS]) await untilListed(cluster, ring, 4);
  for (const ring of [BARE, ALERTS]) await untilListed(cluster, ring, 2);

  await t.test('a merged, a split and a healthy ring are each called so', async (t) => {
    t.comment((await check(cluster)).output);
    const { code, seconds, report } = await check(cluster, '--json');
    t.equal(code, 2);
    t.ok(seconds < 10, `within 10 s: ${seconds} s`);
    matches(t, report(), {
      rings: [
        { ring: 'logs.rings', verdict: 'merged', mergedWith: ['traces.rings'] },
        { ring: 'traces.rings', verdict: 'merged', mergedWith: ['logs.rings'] },
        { ring: 'split.rings', verdict: 'split', parts: [['split-0', 'split-1'], ['split-2']] },
        { ring: 'bare.rings', verdict: 'no_label', read: 2 },
        // Its pods start Alertmanager by a script, so its flags are not known.
        {
          ring: 'alertmanager.alerts.rings',
          verdict: 'unknown',
          read: 2,
          findings: [{ text: /label .* could not be read/ }],
        },
        { ring: 'healthy.rings', verdict: 'well', members: 3, labels: ['healthy'] },
      ],
      unread: [],
      // The nodes have this machine's kernel, which the table of platforms may not know.
      gateway: { fit: /^(yes|unknown)$/, obstacles: [], install: /helm .*install ringfence/ },
    });
  });

  await t.test('a role that may only list pods is told what it lacks', async (t) => {
    const kubectl = (...args: string[]) => cluster.run('kubectl', '-n', 'rings', ...args);
    await kubectl('create', 'serviceaccount', 'viewer');
    await kubectl('create', 'role', 'viewer', '--verb=get,list', '--resource=pods');
    await kubectl('create', 'rolebinding', 'viewer', '--role=viewer', '--serviceaccount=rings:viewer');
    await kubectl(
      'config',
      'set-credentials',
      'viewer',
      `--token=${(await kubectl('create', 'token', 'viewer')).trim()}`,
    );
    const name = await kubectl('config', 'view', '-o=jsonpath={.clusters[0].name}');
    await cluster.run('kubectl', 'config', 'set-context', 'viewer', '--user=viewer', `--cluster=${name}`);
    matches(t, await check(cluster, '--context', 'viewer'), { code: 1, output: /--namespace/ });
    const { code, output } = await check(cluster, '--context', 'viewer', '-n', 'rings');
    t.comment(output);
    t.equal(code, 4);
    matches(t, output, /^6 of 6 rings in viewer need attention.*pods\/proxy.*Could not list the nodes/ms);
  });

  await t.test('with port-forwards in place of pods/proxy, it reads the same', async (t) => {
    const kubectl = (...args: string[]) => cluster.run('kubectl', '-n', 'rings', ...args);
    await kubectl('create', 'role', 'forwarder', '--verb=get,create', '--resource=pods/portforward');
    await kubectl('create', 'rolebinding', 'forwarder', '--role=forwarder', '--serviceaccount=rings:viewer');
    const ringsOf = async (...flags: string[]) =>
      (await check(cluster, '--json', '-n', 'rings', ...flags))
        .report()
        .rings.map(({ ring, verdict, read }) => `${ring} ${verdict} ${read}`);
    t.strictSame(await ringsOf('--context', 'viewer'), await ringsOf());
  });

  const ringOf = async () =>
    (await check(cluster, '-A', '-o', 'json')).report().rings.find(({ ring }) => ring === 'healthy.rings');
  const untilVerdict = (wanted: string) =>
    waitUntil(`the verdict is ${wanted}`, async () =>
      [await ringOf()].flatMap((ring) => (ring?.verdict === wanted ? [] : JSON.stringify(ring))),
    );

  await t.test("another ring's instances are a merge without any of its members", async (t) => {
    await leakInstances(cluster, BARE, HEALTHY);
    await untilVerdict('merged');
    t.comment(`NOTE: ${(await ringOf())?.findings[0]?.text}`);
    await untilListed(cluster, HEALTHY, 3);
    const { mergedWith, findings = [] } = (await ringOf()) ?? {};
    matches(t, [mergedWith, findings], [['bare.rings'], [{ text: /2 instances from .*bare.*bare-0 at .*bare-1 at / }]]);
    t.equal(await cluster.run('sh', '-ec', findings[0]?.commands?.join('\n') ?? ''), 'forgotten\nforgotten\n');
    await untilVerdict('well');
  });

  await t.test('a dead instance is named, and the printed request forgets it', async (t) => {
    const { node, address } = (await memberPods(cluster)).find(({ name }) => name === 'healthy-1') as Pod;
    await applyRing(cluster, HEALTHY, 1, labelOf(HEALTHY));
    // The node refuses connections to the dead address. Dials that time out would block dskit's three writers of packets, which can split this unfenced ring.
    const route = (verb: string) => cluster.onNode(node, 'ip', 'route', verb, 'local', address, 'dev', 'lo');
    await route('add');
    t.teardown(() => route('delete'));
    await untilVerdict('dead_instance');
    t.comment((await check(cluster)).output);
    const { text, commands = [] } = (await ringOf())?.findings[0] ?? {};
    matches(t, [text, commands.length], [/healthy-1 at /, 1]);
    t.equal(await cluster.run('sh', '-ec', commands.join('\n')), 'forgotten\n');
    await untilVerdict('well');
  });

  await t.test('its command installs the gateways, and a ring that they guard needs no label', async (t) => {
    const { image } = await gateways.loadVersion(t, cluster);
    const [repository, tag] = image.split(':');
    const printed = await cluster.run('sh', '-c', '"$0" check --json || true', join(installPackage(t), 'ringfence'));
    const values = gateways.set([`image.tag=${tag}`, ...gateways.QUICK_CLIMB]).join(' ');
    const command = `${(JSON.parse(printed) as CheckReport).gateway.install} ${values}`;
    await cluster.run('env', '-C', '/', `IMAGE=${repository}`, 'sh', '-c', command);
    await waitFor(cluster, BARE, 'jsonpath={.status.fenced}=2');
    await setSpec(cluster, BARE, { stage: 'enforce' });
    await waitFor(cluster, BARE, 'jsonpath={.status.stage}=enforce');
    const { rings, gateway } = (await check(cluster, '--json')).report();
    matches(
      t,
      rings.find(({ ring }) => ring === 'bare.rings'),
      { verdict: 'well', stage: 'enforce' },
    );
    t.equal(gateway.fit, 'installed');
  });

  await t.test('500 pods with 512 tokens each, a fifth of which never answer', async (t) => {
    // The mock node has no gateway, so the leader would report these rings as unhealthy.
    await gateways.helm(cluster, 'uninstall');
    await playPods(cluster);
    const { output, seconds, report } = await check(cluster, '--json', '-n', 'many');
    const peakMb = Number(/^peak (\d+)$/m.exec(output)?.[1]) / 1_000;
    t.comment(`NOTE: 500 pods took ${seconds} s and ${Math.round(peakMb)} MB`);
    t.ok(peakMb < 300, `within 300 MB: ${peakMb} MB`);
    t.ok(seconds < 60, `within a minute: ${seconds} s`);
    matches(t, output, /^Queried \d+ of 500 pods$/m);
    t.notOk(JSON.stringify(report()).includes('SPDY'), 'no proxy is blamed for a node without a kubelet');
    matches(t, report().rings, [
      { ring: 'ring-2.many', verdict: 'unknown', members: 100, read: 0 },
      { ring: 'ring-1.many', verdict: 'well', members: 400, read: 400 },
    ]);
  });
});

/** Sends its second argument to the gossip port at its first, and prints the answer. Both are in hex. */
const EXCHANGE = `const socket = net.connect(7946, process.argv[1]);
  socket.setEncoding('hex').pipe(process.stdout);
  socket.write(process.argv[2], 'hex');`;

/** Gives the hash ring of a ring without a label to one that has its name as label, and no member with it. Broadcasts to a recycled address do the same. */
async function leakInstances(cluster: Cluster, from: Ring, to: Ring): Promise<void> {
  const pushPull = async (ring: Ring, header: Uint8Array, userState: Uint8Array) => {
    const { address = '' } = (await memberPods(cluster)).find(({ name }) => name === `${ring.name}-0`) ?? {};
    const request = Buffer.concat([
      Buffer.of(DSKIT_STREAM),
      header,
      encodePushPull({ join: false, nodes: [], userState }),
    ]);
    return Buffer.from(await cluster.run(process.execPath, '-e', EXCHANGE, address, request.toString('hex')), 'hex');
  };
  const state: Buffer[] = [];
  const limits = { nodes: 10, userBytes: 2 ** 20, expandedBytes: 2 ** 20 };
  const reader = createStreamReader({ userData: (piece) => void state.push(Buffer.from(piece)) }, limits);
  finish(reader.push(await pushPull(from, Buffer.of(), Buffer.of())));
  await pushPull(to, encodeLabelHeader(Buffer.from(to.name)), Buffer.concat(state));
}

const addressOf = (ring: number, i: number) => `10.${77 + ring}.${i >> 7}.${1 + (i & 127)}`;

/** Answers for every pod of ring-1 after 200 ms, as over a slow link. It ends by itself. */
const PAGES = `
  const addressOf = ${addressOf};
  const SortedMembers = Array.from({ length: 400 }, (_, i) => ({ Name: 'ring-1-' + i, Addr: addressOf(1, i), Port: 7946 }));
  const list = JSON.stringify({ Now: new Date(), SortedMembers, Store: { ring: { CodecID: 'ringDesc' } } });
  const tokens = Array.from({ length: 512 }, (_, i) => 4e9 + i);
  const ring = JSON.stringify({ ingesters: Object.fromEntries(SortedMembers.map(({ Name, Addr }) => [Name, { addr: Addr, tokens }])) });
  require('node:http').createServer(({ url, socket }, response) => {
    if (socket.localAddress.startsWith('10.78.'))
      setTimeout(() => response.end(url === '/memberlist' ? list : url.includes('viewKey') ? ring : 'memberlist:\\n  cluster_label: one\\n'), 200);
  }).listen(3200, '0.0.0.0');
  setTimeout(process.exit, 65_000);`;

/** The pods are on a node without a kubelet, and their addresses are those of the control plane's network namespace. */
async function playPods(cluster: Cluster): Promise<void> {
  await cluster.run('kubectl', 'create', 'namespace', 'many');
  await waitUntil('the namespace has its account', () =>
    cluster.run('kubectl', 'get', 'serviceaccount', '-n', 'many', 'default').then(() => []),
  );
  await cluster.apply([{ apiVersion: 'v1', kind: 'Node', metadata: { name: 'played' } }]);
  const pod = (ring: number, i: number) => ({
    apiVersion: 'v1',
    kind: 'Pod',
    metadata: {
      name: `ring-${ring}-${i}`,
      namespace: 'many',
      labels: { 'app.kubernetes.io/part-of': 'memberlist', 'app.kubernetes.io/instance': `ring-${ring}` },
    },
    spec: {
      nodeName: 'played',
      containers: [{ name: 'app', image: 'none', ports: [{ name: 'http', containerPort: 3200 }] }],
    },
    status: { phase: 'Running', podIP: addressOf(ring, i) },
  });
  const pods = Array.from({ length: 500 }, (_, i) => (i < 400 ? pod(1, i) : pod(2, i - 400)));
  await cluster.apply(pods);
  await cluster.apply(pods, '--server-side', '--subresource=status', '--force-conflicts');
  await cluster.run('ip', 'route', 'add', 'local', '10.78.0.0/15', 'dev', 'lo');
  void cluster.run(process.execPath, '-e', PAGES).catch(() => {});
  await waitUntil('the pages are served', () =>
    cluster.getJson(`http://${addressOf(1, 0)}:3200/memberlist`).then(() => []),
  );
}

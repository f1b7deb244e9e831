import { existsSync, mkdirSync, readFileSync, truncateSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import t, { type Test } from 'tap';
import {
  type ClusterSnapshot,
  openPodFile,
  type PodFile,
  WRITE_DELAY_MS,
  WRITE_INTERVAL_MS,
} from '../../../../src/modes/gateway/cache/pod-file.ts';
import { REWRITE_BYTES_PER_SECOND } from '../../../../src/modes/gateway/cache/pod-file-store.ts';
import { createFakeClock } from '../../../base/process/fake-clock.ts';
import { matches } from '../../../matches.ts';
import { until } from '../../../proxy/sockets.ts';
import { alertmanagerPod, podOf, tempoPod } from '../pods.ts';

const DAY_MS = 24 * 60 * 60 * 1_000;
const NAME = 'state.json.pods';
const cluster: ClusterSnapshot = {
  pods: [podOf(tempoPod())],
  annotations: new Map([['default', { stage: 'accept' }]]),
};

function setUp(t: Test, text?: string) {
  const file = join(t.testdir(text === undefined ? {} : { [NAME]: text }), NAME);
  const clock = createFakeClock();
  const world = { known: undefined as ClusterSnapshot | undefined };
  const problems: (string | undefined)[] = [];
  const open = () =>
    openPodFile({
      file,
      clock,
      snapshot: () => world.known,
      onProblem: (why) => problems.push(why),
    });
  return { file, clock, world, problems, open };
}

t.test('what was known is there after a restart', async (t) => {
  const { clock, world, problems, open, file } = setUp(t);
  const first = await open();
  t.equal(first.atStart, undefined);
  first.scheduleWrite();
  await clock.pass(10_000);
  t.strictSame(problems, [], 'nothing is known: nothing is written');
  world.known = cluster;
  first.scheduleWrite();
  first.scheduleWrite();
  await first.stop();
  t.strictSame(problems, [undefined], 'written once, and before the end');
  t.strictSame((await open()).atStart, cluster);
  t.equal(JSON.parse(readFileSync(file, 'utf8')).version, 1);
  clock.stepWall(DAY_MS + 1);
  t.equal((await open()).atStart, undefined, 'but not for ever');
});

t.test('a change is written soon, but further changes wait for the minimum interval', async (t) => {
  const { clock, world, problems, open } = setUp(t);
  const file = await open();
  file.scheduleWrite();
  await clock.pass(WRITE_DELAY_MS);
  world.known = cluster;
  file.scheduleWrite();
  await clock.pass(WRITE_DELAY_MS);
  await until('the first write', () => problems.length === 1);
  t.strictSame((await open()).atStart, cluster, 'it survives a power cut');

  world.known = { ...cluster, pods: [] };
  file.scheduleWrite();
  await clock.pass(WRITE_INTERVAL_MS - 1);
  t.strictSame((await open()).atStart, cluster);
  await clock.pass(1);
  await until('the second write', () => problems.length === 2);
  t.strictSame((await open()).atStart, world.known);
});

t.test('Services are kept in a file of version 1, and one that cannot be read costs no pod', async (t) => {
  const { world, open, file } = setUp(t);
  const ports = [{ port: 7946, target: 'memberlist' }];
  const service = {
    uid: 's',
    namespace: 'default',
    name: 'join',
    addresses: ['10.96.0.5'],
    selector: { a: 'b' },
    ports,
  };
  world.known = { ...cluster, services: [service] };
  const memory = await open();
  memory.scheduleWrite();
  await memory.stop();
  t.strictSame((await open()).atStart, world.known);
  const written = JSON.parse(readFileSync(file, 'utf8'));
  t.equal(written.version, 1, 'so that a rollback opens it');
  const broken = [null, { ...service, addresses: [1] }, { ...service, ports: [null] }, { ...service, selector: {} }];
  writeFileSync(file, JSON.stringify({ ...written, services: [...broken, service] }));
  t.strictSame((await open()).atStart, world.known);
});

t.test("the pods' previous addresses are kept, without entries that cannot be read", async (t) => {
  const { world, open, file } = setUp(t);
  const previous = [{ namespace: 'default', name: 'loki-0', addresses: ['10.0.0.3'] }];
  world.known = { ...cluster, previous };
  const memory = await open();
  memory.scheduleWrite();
  await memory.stop();
  const written = JSON.parse(readFileSync(file, 'utf8'));
  writeFileSync(file, JSON.stringify({ ...written, previous: [null, { name: 'x' }, ...written.previous] }));
  t.strictSame((await open()).atStart, world.known);
});

t.test("the rings' accepted specs are kept too", async (t) => {
  const { world, open } = setUp(t);
  world.known = { ...cluster, specs: { 'tempo.default': { wire: 'own' } } };
  const memory = await open();
  memory.scheduleWrite();
  await memory.stop();
  t.strictSame((await open()).atStart, world.known);
});

t.test('the pods behind Services are kept too', async (t) => {
  const { world, open } = setUp(t);
  const pods = [{ namespace: 'logs', name: 'loki-0', addresses: ['10.0.0.3'] }];
  world.known = { ...cluster, slices: [{ uid: 's', service: 'logs/loki', pods }] };
  const first = await open();
  first.scheduleWrite();
  await first.stop();
  t.strictSame((await open()).atStart, world.known);
});

t.test('a file that is not ours says so and stops nothing', async (t) => {
  for (const text of ['', '{', '[]', '{"version":2,"pods":[]}', '{"version":1,"pods":[{"uid":1}]}', '{"version":1}']) {
    const { problems, open } = setUp(t, text);
    t.equal((await open()).atStart, undefined, text);
    matches(t, problems, [/ignoring .*state\.json\.pods: /]);
  }
  const { file, world, problems, open } = setUp(t);
  writeFileSync(file, 'x');
  world.known = cluster;
  const memory = await open();
  memory.scheduleWrite();
  await memory.stop();
  matches(t, problems, [/ignoring/, undefined], 'and it is replaced');
});

t.test('the file of a cluster in which nothing changes does not get too old', async (t) => {
  const { clock, world, open } = setUp(t);
  world.known = cluster;
  const memory = await open();
  clock.stepWall(DAY_MS);
  await clock.pass(3_600_000);
  await memory.stop();
  t.strictSame((await open()).atStart, cluster);
});

t.test('discovered pods are stored as they are, with their apps and the other gateways', async (t) => {
  const { world, open, file } = setUp(t);
  const pods = [tempoPod(), alertmanagerPod({ annotations: { 'ringfence.dev/stage': 'accept' } })].map(podOf);
  const kept = [{ id: 'default/main/alertmanager', naming: 'table', isAdvanced: true }] as const;
  world.known = { ...cluster, pods, kept, otherGateways: { ofEarlierRevision: 'ringfence/old' } };
  const first = await open();
  first.scheduleWrite();
  await first.stop();
  t.strictSame(
    JSON.parse(readFileSync(file, 'utf8')).pods.map(({ annotations }: { annotations: object }) => annotations),
    [{}, { stage: 'accept' }],
  );
  t.strictSame((await open()).atStart, world.known);
});

t.test('a file with one malformed pod is ignored, and other malformed entries are dropped', async (t) => {
  const pod = podOf(tempoPod());
  const load = async (change: object) => {
    const stored = { version: 1, atMs: createFakeClock().wallNow(), pods: [pod], annotations: {}, ...change };
    return (await setUp(t, JSON.stringify(stored)).open()).atStart;
  };
  t.equal(await load({ version: 2 }), undefined);
  for (const key of ['uid', 'addresses', 'containers', 'labels'])
    t.equal(await load({ pods: [pod, { ...pod, [key]: 1 }] }), undefined, key);
  const record = { id: 'a', naming: 'release', isAdvanced: true, ofSiblings: { siblingOf: [{ entries: [] }] } };
  const changes = [
    { id: 1 },
    { naming: 'x' },
    { isAdvanced: 1 },
    { ofSiblings: { siblingOf: 1 } },
    { ofSiblings: { siblingOf: [{}] } },
  ];
  const slice = { service: 'default/gossip', pods: [] };
  matches(
    t,
    await load({
      kept: [record, ...changes.map((change) => ({ ...record, ...change }))],
      slices: [slice, { ...slice, service: 1 }, { ...slice, pods: 1 }, { ...slice, pods: [{}] }],
    }),
    { kept: [record], slices: [slice] },
  );
});

t.test('a discarded file stays deleted, and a failed write is reported', async (t) => {
  const { clock, world, open, file, problems } = setUp(t);
  world.known = cluster;
  const discarded = await open();
  discarded.scheduleWrite();
  await clock.pass(WRITE_DELAY_MS);
  await discarded.discard();
  discarded.scheduleWrite();
  await discarded.stop();
  t.strictSame([existsSync(file), clock.planned()], [false, 0]);

  const unwritable = await open();
  mkdirSync(file);
  unwritable.scheduleWrite();
  await unwritable.stop();
  matches(t, problems.at(-1), /cannot be written/);
});

/** A cluster whose pod file is too large to be rewritten every WRITE_INTERVAL_MS. */
async function setUpLarge(t: Test) {
  const kit = setUp(t);
  const pods = Array.from({ length: 1_000 }, (_, i) => podOf(tempoPod({ name: `tempo-${i}` })));
  const endpoints = pods.slice(0, 100).map(({ namespace, name, addresses }) => ({ namespace, name, addresses }));
  const slice = { uid: 'slice', service: 'default/ring', pods: endpoints };
  const first: ClusterSnapshot = { ...cluster, pods, services: [], slices: [slice], previous: [], isOff: true };
  const added = podOf(alertmanagerPod());
  const second: ClusterSnapshot = {
    pods: [...pods.slice(1), added],
    annotations: new Map([['default', { stage: 'label' }]]),
    services: [],
    slices: [{ ...slice, pods: endpoints.slice(1) }],
    previous: endpoints.slice(0, 1),
  };
  const write = async (podFile: PodFile, snapshot: ClusterSnapshot) => {
    const writes = kit.problems.length;
    kit.world.known = snapshot;
    podFile.scheduleWrite();
    await kit.clock.pass(WRITE_INTERVAL_MS);
    await until('the write', () => kit.problems.length > writes);
  };
  const podFile = await kit.open();
  t.teardown(() => podFile.stop());
  await write(podFile, first);
  return { ...kit, podFile, write, first, second, changesFile: `${kit.file}.changes` };
}

t.test('a large file gets only its changes appended, and they survive a power cut', async (t) => {
  const { podFile, write, open, file, changesFile, first, second, problems } = await setUpLarge(t);
  const before = readFileSync(file, 'utf8');
  await write(podFile, second);
  t.equal(readFileSync(file, 'utf8'), before);
  t.ok(readFileSync(changesFile).length < 2_000, 'one endpoint of the slice is written, not all');
  t.strictSame((await open()).atStart, second);

  await write(podFile, first);
  t.equal((await open()).atStart?.isOff, true);
  truncateSync(changesFile, readFileSync(changesFile).length - 20);
  t.strictSame((await open()).atStart, second, 'an incomplete change is ignored');
  t.strictSame(problems.filter(Boolean), []);
});

t.test(
  'a large file is whole again after a while, and when the gateway stops, because 0.4.0 reads nothing else',
  async (t) => {
    const { podFile, write, clock, file, changesFile, first, second } = await setUpLarge(t);
    const isOffInFile = () => JSON.parse(readFileSync(file, 'utf8')).isOff === true;
    await write(podFile, second);
    await clock.pass((readFileSync(file).length / REWRITE_BYTES_PER_SECOND) * 1_000);
    await write(podFile, second);
    t.strictSame([isOffInFile(), existsSync(changesFile)], [false, false]);
    await write(podFile, first);
    t.strictSame([isOffInFile(), existsSync(changesFile)], [false, true]);
    await podFile.stop();
    t.strictSame([isOffInFile(), existsSync(changesFile)], [true, false]);
  },
);

t.test("changes are neither applied to another gateway's file, nor lost because of it", async (t) => {
  const { podFile, write, open, clock, file, changesFile, first, second } = await setUpLarge(t);
  await write(podFile, second);
  writeFileSync(file, JSON.stringify({ version: 1, atMs: clock.wallNow(), pods: [], annotations: {} }));
  t.strictSame((await open()).atStart?.pods, []);
  await write(podFile, first);
  t.strictSame((await open()).atStart, first);
  await write(podFile, second);
  await podFile.discard();
  t.strictSame([existsSync(file), existsSync(changesFile)], [false, false]);
});

t.test('while the node has a second gateway, a large file is always whole', async (t) => {
  const { podFile, write, file, changesFile, first, second } = await setUpLarge(t);
  const isOffInFile = () => JSON.parse(readFileSync(file, 'utf8')).isOff === true;
  await write(podFile, second);
  podFile.setShared(true);
  await until('the rewrite', () => !isOffInFile() && !existsSync(changesFile));
  await write(podFile, first);
  await until('the next rewrite', isOffInFile);
  t.notOk(existsSync(changesFile));
});

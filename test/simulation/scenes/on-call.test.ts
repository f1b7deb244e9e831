/** What the status and the GossipRings tell someone who is on call: whether Ringfence is the cause, and past merges. */

import t from 'tap';
import { type RingStatus, readStatus } from '../../../src/modes/leader/status/status.ts';
import { matches } from '../../matches.ts';
import { AppPod } from '../model/pod.ts';
import { World } from '../model/world.ts';

const MINUTE_MS = 60_000;
const NOT_THE_CAUSE = /Ringfence is not the cause/;

class Cluster {
  readonly world = new World();

  async play<Seen>(stage: string, scene: () => Promise<Seen>): Promise<Seen> {
    const { world } = this;
    let seen: Seen | undefined;
    await world.run(process.env['SEED'] ?? '1', async () => {
      for (const name of ['red', 'blue']) world.api.create('namespaces', { metadata: { name } });
      Object.assign(world, { values: { stage }, hasWebhook: true });
      for (const gateway of world.gateways) gateway.createPod();
      await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
      await world.sleep(30_000);
      seen = await scene();
    });
    return seen as Seen;
  }

  /** Starts the ring `logs.NAMESPACE` with four pods, which also join `peers`. */
  async start(namespace: string, peers: readonly AppPod[] = [], annotations = {}): Promise<AppPod[]> {
    const pods: AppPod[] = [];
    const labels = { 'app.kubernetes.io/part-of': 'memberlist', 'app.kubernetes.io/instance': 'logs' };
    const resolvePeers = () => [...pods, ...peers].flatMap(({ sandbox }) => sandbox?.address ?? []);
    const app = { label: '', resolvePeers, onMemberEvent() {} };
    for (const node of [...this.world.nodes, ...this.world.nodes]) {
      pods.push(new AppPod(node, { namespace, name: `${namespace}-${pods.length}`, annotations, app, labels }));
      await pods.at(-1)?.start();
    }
    return pods;
  }

  status(namespace: string): RingStatus | undefined {
    const object = this.world.api.get({ resource: 'gossiprings', namespace, name: `logs.${namespace}` });
    return readStatus(object?.status);
  }

  async verdictsAtGateways(namespace: string) {
    const overviews = await Promise.all(this.world.gateways.map((gateway) => gateway.overview()));
    return overviews.map((overview) => overview?.rings.find(({ id }) => id === `logs.${namespace}`)?.verdict);
  }
}

t.test('if an app freezes, Ringfence says that it is not the cause', async (t) => {
  const cluster = new Cluster();
  const { before, during, atGateways, after } = await cluster.play('enforce', async () => {
    const [, frozen] = await cluster.start('red');
    await cluster.world.sleep(5 * MINUTE_MS);
    const before = cluster.status('red');
    const pause = frozen?.pauseApp(3 * MINUTE_MS);
    const during: (RingStatus | undefined)[] = [];
    for (let i = 0; i < 4; i++) {
      await cluster.world.sleep(40_000);
      during.push(cluster.status('red'));
    }
    const atGateways = await cluster.verdictsAtGateways('red');
    await pause;
    await cluster.world.sleep(5 * MINUTE_MS);
    return { before, during, atGateways, after: cluster.status('red') };
  });
  for (const status of during) {
    matches(t, status?.findings, { isRingfenceRuledOut: true, text: NOT_THE_CAUSE });
    matches(t, status?.conditions[0], { type: 'Ready', message: NOT_THE_CAUSE });
  }
  matches(t, atGateways, [{ text: NOT_THE_CAUSE }, { text: NOT_THE_CAUSE }]);
  for (const status of [before, after]) {
    matches(t, status?.findings, { health: 'healthy', protection: 'full', seen: { members: 4, of: 4 } });
    t.notOk(NOT_THE_CAUSE.test(JSON.stringify(status)));
  }
});

t.test('it does not say so if a gateway was down when the problem began', async (t) => {
  const cluster = new Cluster();
  const statuses = await cluster.play('enforce', async () => {
    const [, frozen] = await cluster.start('red');
    await cluster.world.sleep(5 * MINUTE_MS);
    const gateway = cluster.world.gateway('2');
    gateway.kill();
    const pause = frozen?.pauseApp(4 * MINUTE_MS);
    const statuses: (RingStatus | undefined)[] = [];
    for (let i = 0; i < 18; i++) {
      await cluster.world.sleep(10_000);
      if (i === 5) await gateway.startContainer();
      statuses.push(cluster.status('red'));
    }
    await pause;
    return statuses;
  });
  t.equal(statuses.at(-1)?.findings?.health, 'unhealthy');
  t.notOk(NOT_THE_CAUSE.test(JSON.stringify(statuses)));
});

for (const [side, annotations] of Object.entries({ fenced: {}, unfenced: { 'ringfence.dev/fence': 'off' } })) {
  t.test(`both rings remember a merge after it has healed and the leader has changed: ${side} blue`, async (t) => {
    const cluster = new Cluster();
    const { world } = cluster;
    const seen = await cluster.play('observe', async () => {
      const red = await cluster.start('red');
      await world.sleep(5 * MINUTE_MS);
      const before = cluster.status('red')?.merges;
      const mergedMs = world.gateway('1').process?.clock.wallNow() ?? 0;
      const blue = await cluster.start('blue', red, annotations);
      await world.sleep(side === 'fenced' ? 5_000 : 45_000);
      // Replacing its pods takes blue out of red. Red then forgets the members that it has declared dead.
      for (const pod of blue) await pod.delete();
      await cluster.start('blue', [], annotations);
      await world.sleep(10 * MINUTE_MS);
      for (const gateway of world.gateways) gateway.kill();
      await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
      await world.sleep(5 * MINUTE_MS);
      const atGateways = await cluster.verdictsAtGateways('red');
      return { before, mergedMs, red: cluster.status('red'), blue: cluster.status('blue'), atGateways };
    });
    t.equal(seen.before, undefined);
    const head = /^After a merge with logs\.blue, gossip in logs\.red is healthy/;
    matches(t, seen.red, { merges: [{ ring: 'logs.blue' }], findings: { head } });
    matches(t, seen.atGateways, [{ head, text: /merged with logs\.blue from .* UTC to .* UTC/ }, { head }]);
    matches(t, seen.blue, { merges: [{ ring: 'logs.red' }], findings: { text: /was merged with logs\.red from/ } });
    const { from = '', until = '' } = seen.red?.merges?.[0] ?? {};
    const [startMs = 0, endMs = 0] = [from, until].map((time) => Date.parse(time) - seen.mergedMs);
    t.ok(startMs > -2_000 && startMs < 35_000, `the merge is dated ${startMs} ms after its start`);
    t.ok(endMs > startMs && endMs < (side === 'fenced' ? 1 : 2) * MINUTE_MS, `and its end ${endMs} ms after its start`);
  });
}

t.test('renaming a ring pod by pod is not remembered as a merge', async (t) => {
  const cluster = new Cluster();
  const { world } = cluster;
  const overviews = await cluster.play('observe', async () => {
    const pods = await cluster.start('red');
    await world.sleep(5 * MINUTE_MS);
    for (const { key } of pods) {
      world.api.patch(key, { metadata: { annotations: { 'ringfence.dev/cluster': 'renamed' } } });
      await world.sleep(40_000);
    }
    await world.sleep(5 * MINUTE_MS);
    return Promise.all(world.gateways.map((gateway) => gateway.overview()));
  });
  const renamed = { rings: [{ verdict: { head: /^Gossip in renamed is healthy/, lastMerge: undefined } }] };
  matches(t, overviews, [renamed, renamed]);
});

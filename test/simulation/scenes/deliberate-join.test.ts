/** A new ring rejects a deliberate join like a merge. Its status names the peer, and its advice makes the join work. */

import t from 'tap';
import { reportedProblems } from '../../../src/commands/check/reported-problems.ts';
import { readStatus } from '../../../src/modes/leader/status/status.ts';
import { matches } from '../../matches.ts';
import { AppPod } from '../model/pod.ts';
import { World } from '../model/world.ts';

const RING = { resource: 'gossiprings', namespace: 'logs', name: 'new.logs' };

class Releases {
  readonly world = new World();
  #count = 0;

  async install(): Promise<void> {
    const { world } = this;
    Object.assign(world, { values: { stage: 'auto' }, hasWebhook: true });
    for (const gateway of world.gateways) gateway.createPod();
    await Promise.all(world.gateways.map((gateway) => gateway.startContainer()));
    await world.sleep(30_000);
  }

  /** Starts two pods, which join each other and `peers`. Gateways do not select the release `legacy`. */
  async start(release: string, peers: readonly string[] = [], annotations = {}): Promise<AppPod[]> {
    const pods: AppPod[] = [];
    const isSelected = release !== 'legacy';
    const labels = { 'app.kubernetes.io/part-of': 'memberlist', 'app.kubernetes.io/instance': release };
    const app = { label: '', resolvePeers: () => [...addressesOf(pods), ...peers], onMemberEvent() {} };
    for (const node of this.world.nodes) {
      const spec = { namespace: isSelected ? 'logs' : 'legacy', name: `${release}-${this.#count++}`, annotations, app };
      pods.push(new AppPod(node, { ...spec, labels: isSelected ? labels : {} }));
      await pods.at(-1)?.start();
    }
    await this.world.sleep(180_000);
    return pods;
  }

  /** What `ringfence check` makes of the new release's GossipRing. */
  problems(): string[] {
    const status = readStatus((this.world.api.get(RING)?.status ?? {}) as Record<string, unknown>);
    return status === undefined ? ['no status'] : reportedProblems(status).map(({ text }) => text);
  }
}

const addressesOf = (pods: readonly AppPod[]) => pods.flatMap(({ sandbox }) => sandbox?.address ?? []);
const sizesOf = (pods: readonly AppPod[]) =>
  pods.map(({ member }) => member?.members().filter(({ state }) => state === 'alive').length);

/** Plays `scene`, which records what it sees. */
async function play(scene: (releases: Releases, seen: Record<string, unknown>) => Promise<void>): Promise<object> {
  const releases = new Releases();
  const seen = {};
  await releases.world.run(process.env['SEED'] ?? '1', async () => {
    for (const name of ['logs', 'legacy']) releases.world.api.create('namespaces', { metadata: { name } });
    await scene(releases, seen);
  });
  return seen;
}

t.test('a migration from a fenced release', async (t) => {
  const seen = await play(async (releases, seen) => {
    await releases.install();
    const old = await releases.start('old');
    const first = await releases.start('new', addressesOf(old));
    seen['before'] = sizesOf([...old, ...first]);
    seen['problems'] = releases.problems();
    seen['status'] = releases.world.api.get(RING)?.status;

    for (const pod of first) await pod.delete();
    const second = await releases.start('new', addressesOf(old), { 'ringfence.dev/cluster': 'old.logs' });
    seen['after'] = sizesOf([...old, ...second]);
  });
  matches(t, seen, {
    before: [2, 2, 2, 2],
    problems: [/blocks new.logs from joining old.logs.* ringfence.dev\/cluster=old.logs .* remove/],
    status: { verdict: 'Unsure' },
    after: [4, 4, 4, 4],
  });
});

t.test('a migration from a release that no gateway selects', async (t) => {
  const seen = await play(async (releases, seen) => {
    await releases.install();
    const old = await releases.start('legacy');
    const pods = await releases.start('new', addressesOf(old));
    seen['problems'] = releases.problems();

    releases.world.api.patch(RING, { spec: { stage: 'observe' } });
    await releases.world.sleep(20_000);
    await pods[0]?.restartApp();
    await releases.world.sleep(120_000);
    seen['after'] = sizesOf([...old, ...pods]);
  });
  matches(t, seen, {
    problems: [/from joining the pods of the Service legacy\/legacy.* spec.stage to observe/],
    after: [4, 4, 4, 4],
  });
});

t.test('members outside the cluster', async (t) => {
  const seen = await play(async (releases, seen) => {
    const { world } = releases;
    const outside = await releases.start('legacy');
    // Without its Pod object, a running app is like a virtual machine.
    for (const { key } of outside) world.api.delete(key);
    await world.sleep(5_000);
    await releases.install();
    const pods = await releases.start('new', addressesOf(outside));
    seen['problems'] = releases.problems();

    const cidrs = addressesOf(outside).map((address) => `${address}/32`);
    world.api.patch(RING, { spec: { stage: 'accept', admit: { cidrs } } });
    await world.sleep(20_000);
    await pods[0]?.restartApp();
    await world.sleep(120_000);
    seen['after'] = sizesOf([...outside, ...pods]);
    seen['problemsAfter'] = releases.problems().length;
  });
  matches(t, seen, {
    problems: [/not one of its pods.* spec.admit.cidrs.* spec.stage to accept/],
    after: [4, 4, 4, 4],
    problemsAfter: 0,
  });
});
